//! One metric (a *family*, in Prometheus' terms): its name, its help text, and the function that
//! reads its samples from the status document. The sibling modules list their metrics as
//! [`Family`] values, and the parent module encodes them at each scrape.

use std::fmt::{self, Display};

use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Unit;
use rustbalance_status::view::instances_of;
use rustbalance_status::{FullStatus, InstanceStatus, ServiceStatus};
use rustbalance_types::histogram::Durations;

/// The extra labels that `encode_info` takes: none, since `encode_family` has written all labels.
const NO_LABELS: [(&str, &str); 0] = [];

/// Reads a metric's samples from the status document.
type ReadSamples = fn(&FullStatus, &mut Samples);

/// One metric. Made by [`counter`], [`gauge`], [`histogram`] and [`info`].
pub(super) struct Family {
    /// The name, without the common prefix and `_total`. If the metric has a unit, the name ends
    /// with `_seconds` or `_bytes`.
    name: &'static str,
    kind: MetricType,
    /// The label names.
    labels: &'static [&'static str],
    /// The help text, one sentence.
    help: &'static str,
    read: ReadSamples,
}

/// Defines the constructor for one type of metric.
macro_rules! constructor {
    ($(#[$doc:meta])* $name:ident, $kind:ident) => {
        $(#[$doc])*
        pub(super) const fn $name(
            name: &'static str,
            labels: &'static [&'static str],
            help: &'static str,
            read: ReadSamples,
        ) -> Family {
            Family { name, kind: MetricType::$kind, labels, help, read }
        }
    };
}

constructor!(
    /// A number that only grows while the process runs.
    counter,
    Counter
);
constructor!(
    /// A number that grows and shrinks.
    gauge,
    Gauge
);
constructor!(
    /// A histogram of durations.
    histogram,
    Histogram
);
constructor!(
    /// An info metric: the labels carry the information, and the value is 1.
    info,
    Info
);

/// The value of one sample.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum MetricValue {
    Integer(u64),
    Float(f64),
    Durations(Durations),
}

impl From<u64> for MetricValue {
    fn from(value: u64) -> MetricValue {
        MetricValue::Integer(value)
    }
}

impl From<f64> for MetricValue {
    fn from(value: f64) -> MetricValue {
        MetricValue::Float(value)
    }
}

impl From<bool> for MetricValue {
    fn from(value: bool) -> MetricValue {
        MetricValue::Integer(value.into())
    }
}

impl From<Durations> for MetricValue {
    fn from(value: Durations) -> MetricValue {
        MetricValue::Durations(value)
    }
}

/// Converts milliseconds to seconds.
pub(super) fn seconds(ms: u64) -> f64 {
    // The conversion to `f64` is exact up to 285,000 years.
    ms as f64 / 1000.0
}

/// The samples of one metric, each with its label values.
#[derive(Debug, Default)]
pub(super) struct Samples(Vec<(Vec<String>, MetricValue)>);

impl Samples {
    /// Add a sample. `labels` are the label values, in the order of the metric's label names.
    pub(super) fn add(&mut self, labels: &[&dyn Display], value: impl Into<MetricValue>) {
        self.0.push((labels.iter().map(|label| label.to_string()).collect(), value.into()));
    }

    /// As [`Samples::add`], but adds nothing if `value` is `None`.
    pub(super) fn add_if_known(
        &mut self,
        labels: &[&dyn Display],
        value: Option<impl Into<MetricValue>>,
    ) {
        if let Some(value) = value {
            self.add(labels, value);
        }
    }

    /// Add a sample for each of `states`: 1 for `current`, 0 for the rest. `states` pairs each
    /// state with its name, which becomes the value of the last label.
    pub(super) fn add_states<S: PartialEq>(
        &mut self,
        labels: &[&dyn Display],
        states: &[(S, &str)],
        current: &S,
    ) {
        for (state, name) in states {
            let labels = [labels, &[name as &dyn Display]].concat();
            self.add(&labels, state == current);
        }
    }

    /// Add a sample for each service for which `value` returns `Some`.
    pub(super) fn add_per_service<V: Into<MetricValue>>(
        &mut self,
        status: &FullStatus,
        value: impl Fn(&ServiceStatus) -> Option<V>,
    ) {
        for service in &status.services {
            self.add_if_known(&[&service.name], value(service));
        }
    }

    /// Call [`Samples::add_states`] for each service; `current` returns the service's state.
    pub(super) fn add_service_states<S: PartialEq>(
        &mut self,
        status: &FullStatus,
        states: &[(S, &str)],
        current: impl Fn(&ServiceStatus) -> &S,
    ) {
        for service in &status.services {
            self.add_states(&[&service.name], states, current(service));
        }
    }

    /// Add a sample for each instance of each service for which `value` returns `Some`.
    pub(super) fn add_per_instance<V: Into<MetricValue>>(
        &mut self,
        status: &FullStatus,
        value: impl Fn(&InstanceStatus) -> Option<V>,
    ) {
        for (service, instance) in instances_of(status) {
            self.add_if_known(&[&service.name, &instance.id], value(instance));
        }
    }
}

impl Family {
    /// Read the metric's samples from `status`, and encode them. A metric without samples is
    /// omitted.
    pub(super) fn encode(
        &self,
        status: &FullStatus,
        encoder: &mut DescriptorEncoder<'_>,
    ) -> Result<(), fmt::Error> {
        let mut samples = Samples::default();
        (self.read)(status, &mut samples);
        if samples.0.is_empty() {
            return Ok(());
        }
        // The encoder takes the unit separately, and appends it to the name again.
        let (name, unit) = match self.name.rsplit_once('_') {
            Some((name, "seconds")) => (name, Some(Unit::Seconds)),
            Some((name, "bytes")) => (name, Some(Unit::Bytes)),
            _ => (self.name, None),
        };
        let mut metric = encoder.encode_descriptor(name, self.help, unit.as_ref(), self.kind)?;
        for (label_values, value) in &samples.0 {
            debug_assert_eq!(label_values.len(), self.labels.len(), "{}", self.name);
            let values = label_values.iter().map(String::as_str);
            let labels: Vec<(&str, &str)> = self.labels.iter().copied().zip(values).collect();
            self.encode_value(value, metric.encode_family(&labels)?)?;
        }
        Ok(())
    }

    fn encode_value(
        &self,
        value: &MetricValue,
        mut encoder: MetricEncoder<'_>,
    ) -> Result<(), fmt::Error> {
        match (self.kind, value) {
            (MetricType::Info, _) => encoder.encode_info(&NO_LABELS),
            (MetricType::Counter, MetricValue::Integer(value)) => {
                encoder.encode_counter::<NoLabelSet, _, u64>(value, None)
            }
            (MetricType::Counter, MetricValue::Float(value)) => {
                encoder.encode_counter::<NoLabelSet, _, u64>(value, None)
            }
            (_, MetricValue::Integer(value)) => encoder.encode_gauge(value),
            (_, MetricValue::Float(value)) => encoder.encode_gauge(value),
            (_, MetricValue::Durations(value)) => {
                let bounds = value.bounds_ms.iter().map(|bound| seconds(*bound));
                let bounds = bounds.chain([f64::INFINITY]);
                let buckets: Vec<_> = bounds.zip(value.counts.iter().copied()).collect();
                let sum = seconds(value.sum_ms);
                let count = value.count();
                encoder.encode_histogram::<NoLabelSet>(sum, count, &buckets, None)
            }
        }
    }

    /// Returns the metric's full name, as Prometheus shows it.
    #[cfg(test)]
    pub(super) fn full_name(&self) -> String {
        let suffix = match self.kind {
            MetricType::Counter => "_total",
            MetricType::Info => "_info",
            _ => "",
        };
        format!("{}_{}{suffix}", super::PREFIX, self.name)
    }

    /// Returns the first two cells of the metric's row in `docs/reference/metrics.md`.
    #[cfg(test)]
    pub(super) fn row(&self) -> String {
        // The page says that a name shows the type.
        let name = self.full_name();
        let kinds = [
            ("_total", "counter"),
            ("_info", "info"),
            ("_duration_seconds", "histogram"),
            ("_lag_seconds", "histogram"),
        ];
        let shown = kinds.into_iter().find(|(suffix, _)| name.ends_with(suffix));
        assert_eq!(shown.map_or("gauge", |(_, kind)| kind), self.kind.as_str(), "{name}");
        let labels: Vec<String> = self.labels.iter().map(|label| format!("`{label}`")).collect();
        format!("| `{name}` | {} |", labels.join(", "))
    }
}
