//! Finds what limits the process's clients. Every few seconds the control core adds an interval to
//! the [`EvidenceHistory`], and [`judge`] reads the latest intervals.
//!
//! ```text
//!   status, links' samples --> history --> Evidence --judge--> diagnosis --> status, log
//! ```
//!
//! The diagnosis is only reported. Nothing may be steered by it: clients can forge the evidence.

mod history;
mod judge;
mod links;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use rustbalance_link::LinkRecord;
use rustbalance_runtime as runtime;
use rustbalance_status::{Bottleneck, BottleneckStatus, FullStatus};
use rustbalance_types::clock::{self, rfc3339};
use rustbalance_types::sync::Mutex;

use self::history::EvidenceHistory;
pub(crate) use self::judge::CapacityAdvice;
use self::judge::judge;
use self::links::LinkEvidence;
use crate::limits::bottleneck as limits;

/// The reported diagnosis. The control core writes it; any thread reads it.
#[derive(Debug, Default)]
pub(crate) struct BottleneckWatch(Mutex<Reported>);

#[derive(Debug, Default)]
struct Reported {
    diagnosis: Option<BottleneckStatus>,
    /// The cause of the latest judgement.
    latest: Option<Bottleneck>,
}

/// What the process knows at one moment.
pub(crate) struct Observation {
    pub(crate) status: FullStatus,
    pub(crate) links: Vec<Arc<LinkRecord>>,
    pub(crate) advice: CapacityAdvice,
}

impl BottleneckWatch {
    /// Judges at each interval, for as long as the future is polled.
    pub(crate) async fn run(&self, observe: impl Fn() -> Observation) {
        let mut history = EvidenceHistory::new(&observe().status, clock::now());
        loop {
            runtime::sleep_aligned(Duration::from_secs(limits::INTERVAL_SECONDS)).await;
            let Observation { status, links, advice } = observe();
            let links = links.iter().map(|link| (link.number, LinkEvidence::take(link)));
            history.add(&status, links.collect(), clock::now());
            let evidence = history.evidence();
            let diagnosis = judge(&evidence, &status, &advice);
            tracing::debug!("the limit is {}: {evidence:?}", diagnosis.cause);
            history.note_cause(diagnosis.cause);
            let change = self.0.lock().note(diagnosis);
            change.inspect(log_change);
        }
    }

    /// Returns the diagnosis, or `None` during the first interval.
    pub(crate) fn status(&self) -> Option<BottleneckStatus> {
        self.0.lock().diagnosis.clone()
    }
}

impl Reported {
    /// Takes a judgement. Returns the new diagnosis if a cause was found, or is gone.
    ///
    /// One judgement alone changes nothing. If the next one names yet another cause, the diagnosis
    /// is undecided: the old one must not stand while two in a row speak against it.
    fn note(&mut self, mut diagnosis: BottleneckStatus) -> Option<BottleneckStatus> {
        let previous = self.latest.replace(diagnosis.cause);
        if let Some((reported, previous)) = self.diagnosis.as_mut().zip(previous) {
            if diagnosis.cause != reported.cause && diagnosis.cause != previous {
                if previous == reported.cause {
                    return None;
                }
                let causes = format!("the signs change from {previous} to {}", diagnosis.cause);
                diagnosis.evidence = format!("{causes}: {}", diagnosis.evidence);
                diagnosis.cause = Bottleneck::Undecided;
            }
            if diagnosis.cause == reported.cause {
                diagnosis.since = reported.since.take();
                *reported = diagnosis;
                return None;
            }
        }
        diagnosis.since = Some(rfc3339(clock::wall()));
        let before = self.diagnosis.replace(diagnosis.clone());
        let was_found = before.is_some_and(|before| before.cause.is_found());
        (was_found || diagnosis.cause.is_found()).then_some(diagnosis)
    }
}

fn log_change(BottleneckStatus { cause, evidence, .. }: &BottleneckStatus) {
    match cause {
        Bottleneck::Nothing => tracing::info!("nothing limits the clients any more"),
        Bottleneck::Undecided => tracing::info!("the limit is no longer clear: {evidence}"),
        _ => tracing::warn!("clients are limited by {cause}: {evidence}"),
    }
}
