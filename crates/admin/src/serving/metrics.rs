//! `/metrics`: the numbers of the status document, in the formats of Prometheus and OpenMetrics.
//!
//! A scrape calls [`render`]. It takes the status, and encodes the metric
//! families that the submodules define for the process, cores, services, instances and so on.
//!
//! This module counts nothing itself, so the metrics and the status always agree.
//!
//! A label value is a fixed word, or names a service, instance, core, port, backend or listener. So
//! the configuration bounds the number of label values. No label names a client's circuit, a relay
//! or an onion address.
//!
//! `docs/reference/metrics.md` has a table of all metrics, which a test keeps up to date.

mod answers;
mod backends;
mod cluster;
mod cores;
mod family;
mod instances;
mod pow;
mod process;
mod services;

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, prometheus_text, text};
use prometheus_client::registry::Registry;
use rustbalance_status::FullStatus;

use self::family::Family;

/// The prefix of every metric's name.
const PREFIX: &str = "rustbalance";

/// `Content-Type` of OpenMetrics.
const OPEN_METRICS_CONTENT_TYPE: &str =
    "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// All metrics, in the order in which they are written.
fn families() -> impl Iterator<Item = &'static Family> {
    [
        process::FAMILIES,
        cores::FAMILIES,
        services::FAMILIES,
        pow::FAMILIES,
        instances::FAMILIES,
        backends::FAMILIES,
        answers::FAMILIES,
        cluster::FAMILIES,
    ]
    .into_iter()
    .flatten()
}

/// The status document of one scrape.
#[derive(Debug)]
struct Snapshot(FullStatus);

impl Collector for Snapshot {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        families().try_for_each(|family| family.encode(&self.0, &mut encoder))
    }
}

/// Returns the content type and the body of the answer to a scrape. The format is OpenMetrics if
/// `open_metrics` is set, and otherwise Prometheus' text format 0.0.4.
pub fn render(status: FullStatus, open_metrics: bool) -> (String, String) {
    let mut registry = Registry::with_prefix(PREFIX);
    registry.register_collector(Box::new(Snapshot(status)));
    let mut body = String::new();
    let (content_type, written) = if open_metrics {
        (OPEN_METRICS_CONTENT_TYPE, text::encode(&mut body, &registry))
    } else {
        (prometheus_text::CONTENT_TYPE, prometheus_text::encode(&mut body, &registry))
    };
    written.expect("writing to a string cannot fail");
    (content_type.to_owned(), body)
}

#[cfg(test)]
mod tests;
