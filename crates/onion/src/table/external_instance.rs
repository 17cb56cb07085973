//! One instance outside this process, as the table of its service lists it. [`crate::external`] has
//! its states, and the sources of its points.

use std::num::NonZeroU8;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::SystemTime;

use tor_netdoc::doc::hsdesc::IntroPointDesc;

use crate::status::{Engine, ExternalState};

/// The settings of an external instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExternalConfig {
    /// The instance's engine: `Ctor`, `Remote` or `Node`.
    pub engine: Engine,
    /// Its name in status and log; contains no address.
    pub label: String,
    /// Its own onion address, for status; never in the log.
    pub address: Option<String>,
    /// Its weight beside the other instances, from 1 on; in-process instances have 1.
    pub weight: u16,
}

/// One instance that is not in this process.
#[derive(Debug)]
pub struct ExternalInstance {
    /// Its number, which no other instance of the service has.
    pub number: usize,
    /// The instance's settings.
    pub config: ExternalConfig,
    /// Whether the others take over its share, because it is about to end.
    leaves: AtomicBool,
    /// How much of its share it gets, in percent: less while it is unhealthy.
    percent: AtomicU8,
    /// Whether it is selected for the descriptors. Another node may stand by.
    is_selected: AtomicBool,
    now: Mutex<ExternalReport>,
}

/// The last report about an external instance.
#[derive(Clone, Debug, Default)]
pub struct ExternalReport {
    /// Its state.
    pub state: ExternalState,
    /// Why it does not serve.
    pub reason: Option<String>,
    /// The points that may be published.
    pub points: Arc<Vec<IntroPointDesc>>,
    /// `cc_sendme_inc` of the congestion control that it offers its clients, if it does. One
    /// descriptor makes one offer for every point in it.
    pub congestion_control: Option<NonZeroU8>,
    /// When its points were last reported.
    pub received_at: Option<SystemTime>,
    /// When they last changed.
    pub changed_at: Option<SystemTime>,
}

impl ExternalInstance {
    /// An instance of which nothing was reported yet.
    pub fn new(number: usize, config: ExternalConfig) -> ExternalInstance {
        let leaves = AtomicBool::new(false);
        let percent = AtomicU8::new(100);
        let is_selected = AtomicBool::new(true);
        ExternalInstance { number, config, leaves, percent, is_selected, now: Mutex::default() }
    }

    /// Whether the others take over its share, because it is about to end.
    pub fn leaves(&self) -> bool {
        self.leaves.load(Ordering::Relaxed)
    }

    /// Returns whether the value has changed.
    pub(crate) fn set_leaves(&self, leaves: bool) -> bool {
        self.leaves.swap(leaves, Ordering::Relaxed) != leaves
    }

    /// Whether it is selected for the descriptors.
    pub fn is_named(&self) -> bool {
        self.is_selected.load(Ordering::Relaxed)
    }

    /// Returns whether the value has changed.
    pub(crate) fn set_named(&self, named: bool) -> bool {
        self.is_selected.swap(named, Ordering::Relaxed) != named
    }

    /// Its last report.
    pub fn now(&self) -> ExternalReport {
        self.now.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The points that may be published.
    pub fn points(&self) -> Arc<Vec<IntroPointDesc>> {
        Arc::clone(&self.now.lock().unwrap_or_else(PoisonError::into_inner).points)
    }

    /// How much of its share it gets, in percent.
    pub fn percent(&self) -> u8 {
        self.percent.load(Ordering::Relaxed)
    }

    /// Returns whether the value has changed.
    pub(crate) fn set_percent(&self, percent: u8) -> bool {
        let percent = percent.min(100);
        self.percent.swap(percent, Ordering::Relaxed) != percent
    }

    /// These points were reported now, with what their descriptor offers; returns whether anything
    /// has changed.
    pub(crate) fn set_points(
        &self,
        points: Vec<IntroPointDesc>,
        congestion_control: Option<NonZeroU8>,
    ) -> bool {
        let mut now = self.now.lock().unwrap_or_else(PoisonError::into_inner);
        let time = SystemTime::now();
        now.received_at = Some(time);
        if !points.is_empty() {
            (now.state, now.reason) = (ExternalState::Serving, None);
        }
        let changed = !same_points(&now.points, &points);
        if changed {
            now.changed_at = Some(time);
            now.points = Arc::new(points);
        }
        let offered = std::mem::replace(&mut now.congestion_control, congestion_control);
        changed || offered != congestion_control
    }

    /// Sets a state in which it does not serve, and why. A failed instance has no points; returns
    /// whether it had some.
    pub(crate) fn set_state(&self, state: ExternalState, reason: Option<String>) -> bool {
        let mut now = self.now.lock().unwrap_or_else(PoisonError::into_inner);
        (now.state, now.reason) = (state, reason);
        let gone = state == ExternalState::Failed && !now.points.is_empty();
        if gone {
            now.changed_at = Some(SystemTime::now());
            now.points = Arc::default();
        }
        gone
    }
}

/// Whether two lists have the same points, in any order.
fn same_points(before: &[IntroPointDesc], now: &[IntroPointDesc]) -> bool {
    let is_in = |point: &IntroPointDesc, list: &[IntroPointDesc]| {
        list.iter().any(|other| {
            other.ipt_sid_key() == point.ipt_sid_key()
                && other.svc_ntor_key() == point.svc_ntor_key()
        })
    };
    before.len() == now.len() && before.iter().all(|point| is_in(point, now))
}
