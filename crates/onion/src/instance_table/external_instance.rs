//! An *external instance*: a C tor daemon, a remote machine or a cluster node whose introduction
//! points this process publishes. The service's `InstanceTable` holds one record for each.
//!
//! [`crate::external`] describes the states of an external instance, and where its points come
//! from.

use std::num::NonZeroU8;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::SystemTime;

use rustbalance_types::clock;
use rustbalance_types::sync::Mutex;
use tor_netdoc::doc::hsdesc::IntroPointDesc;

use crate::status::{Engine, ExternalState};

/// The settings of an external instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExternalConfig {
    /// The kind of instance: `Ctor` (a C tor daemon), `Remote` or `Node`.
    pub engine: Engine,
    /// The instance's name in the status and the log. It contains no address.
    pub label: String,
    /// The instance's own onion address, for status; never logged.
    pub address: Option<String>,
    /// The size of the instance's share, relative to the other instances; at least 1. In-process
    /// instances have the weight 1.
    pub weight: u16,
}

/// One instance that is not in this process.
#[derive(Debug)]
pub struct ExternalInstance {
    /// The instance's number, unique within the service.
    pub number: usize,
    /// The instance's settings.
    pub config: ExternalConfig,
    /// Whether the instance is about to end, so that other instances take over its share.
    pub(super) is_leaving: AtomicBool,
    /// The percentage of its share that the instance gets: lower while it is unhealthy.
    pub(super) percent: AtomicU8,
    /// Whether the instance is selected for the descriptors; `false` for a node on standby.
    pub(super) is_selected: AtomicBool,
    report: Mutex<ExternalReport>,
}

/// The last report about an external instance.
#[derive(Clone, Debug, Default)]
pub struct ExternalReport {
    /// The instance's state.
    pub state: ExternalState,
    /// Why the instance does not serve.
    pub reason: Option<String>,
    /// The points that may be published.
    pub points: Arc<Vec<IntroPointDesc>>,
    /// If the instance offers congestion control to clients, its SENDME increment
    /// (`cc_sendme_inc`). A descriptor can state only one such value for all its points.
    pub(crate) congestion_control: Option<NonZeroU8>,
    /// When the points were last reported.
    pub received_at: Option<SystemTime>,
    /// When the points last changed.
    pub changed_at: Option<SystemTime>,
}

impl ExternalInstance {
    /// Creates an instance without a report.
    pub fn new(number: usize, config: ExternalConfig) -> ExternalInstance {
        let is_leaving = AtomicBool::new(false);
        let percent = AtomicU8::new(100);
        let is_selected = AtomicBool::new(true);
        let report = Mutex::default();
        ExternalInstance { number, config, is_leaving, percent, is_selected, report }
    }

    /// Whether the instance is about to end, so that other instances take over its share.
    pub fn leaves(&self) -> bool {
        self.is_leaving.load(Ordering::Relaxed)
    }

    /// Whether the instance is selected for the descriptors.
    pub fn is_selected(&self) -> bool {
        self.is_selected.load(Ordering::Relaxed)
    }

    /// Returns the last report.
    pub fn last_report(&self) -> ExternalReport {
        self.report.lock().clone()
    }

    /// The points that may be published.
    pub fn points(&self) -> Arc<Vec<IntroPointDesc>> {
        Arc::clone(&self.report.lock().points)
    }

    /// Returns the percentage of its share that the instance gets.
    pub fn percent(&self) -> u8 {
        self.percent.load(Ordering::Relaxed)
    }

    /// Records newly reported points, and the SENDME increment that the instance's own descriptor
    /// offers. Returns whether either has changed.
    pub(crate) fn set_points(
        &self,
        points: Vec<IntroPointDesc>,
        congestion_control: Option<NonZeroU8>,
    ) -> bool {
        let mut report = self.report.lock();
        let time = clock::wall();
        report.received_at = Some(time);
        if !points.is_empty() {
            report.state = ExternalState::Serving;
            report.reason = None;
        }
        let changed = !same_points(&report.points, &points);
        if changed {
            report.changed_at = Some(time);
            report.points = Arc::new(points);
        }
        let previous_offer = std::mem::replace(&mut report.congestion_control, congestion_control);
        changed || previous_offer != congestion_control
    }

    /// Set a state in which the instance does not serve, and the reason. A failed instance loses
    /// its points; returns whether points were removed.
    pub(crate) fn set_state(&self, state: ExternalState, reason: Option<String>) -> bool {
        let mut report = self.report.lock();
        report.state = state;
        report.reason = reason;
        let loses_points = state == ExternalState::Failed && !report.points.is_empty();
        if loses_points {
            report.changed_at = Some(clock::wall());
            report.points = Arc::default();
        }
        loses_points
    }
}

/// Whether two lists have the same points, in any order.
fn same_points(before: &[IntroPointDesc], after: &[IntroPointDesc]) -> bool {
    let is_in = |point: &IntroPointDesc, list: &[IntroPointDesc]| {
        list.iter().any(|other| {
            other.ipt_sid_key() == point.ipt_sid_key()
                && other.svc_ntor_key() == point.svc_ntor_key()
        })
    };
    before.len() == after.len() && before.iter().all(|point| is_in(point, after))
}
