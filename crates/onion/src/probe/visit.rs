//! Asks whether a client gets through some introduction points, up to an open stream. `take_over`
//! calls it.

#![cfg_attr(not(feature = "simulation"), expect(unreachable_pub, reason = "for a simulation"))]

use std::time::Duration;

use async_trait::async_trait;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use rustbalance_tor::stack::CircuitPool;
use rustbalance_tor::turns::Purpose;
use rustbalance_types::clock;
use rustbalance_types::probe_report::ProbeStepKind;
use tor_cell::relaycell::msg::EndReason;
use tor_netdoc::doc::hsdesc::{HsDesc, IntroPointDesc};

use super::stream;
use crate::client::rendezvous::DescribedService;
use crate::client::steps::{StepError, StepFailure, StepLog};
use crate::descriptor::period::ReadKeys;
use crate::intro_point::authentication::EstablishShared;
use crate::limits;
use crate::puzzle::v1;

/// The end of a visit. A later variant is a stronger sign that a point's owner lives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum VisitOutcome {
    /// This process has not got as far as the introduction.
    NotAsked,
    /// The relay does not know the point, or limits its rate.
    Gone,
    /// No rendezvous has come about. The owner is dead, or flooded.
    Silent,
    /// The owner has come, and has no backend.
    Refused,
    /// The owner has come, and has too many clients.
    Busy,
    /// A stream has opened.
    Served,
}

/// A service, as its own node visits it.
#[derive(Clone, Copy)]
pub struct VisitedService<'a> {
    pub(super) keys: &'a ReadKeys,
    /// The descriptor that has the puzzle, if there is one.
    pub(super) descriptor: Option<&'a HsDesc>,
    /// Without a port, a visit ends at the rendezvous.
    pub(super) port: Option<u16>,
}

/// A node's way to the introduction points of its own service.
#[async_trait]
pub trait PointAccess: EstablishShared {
    /// Visits `points` at the same time, and returns the best outcome.
    async fn visit(&self, service: VisitedService<'_>, points: &[IntroPointDesc]) -> VisitOutcome;
}

#[async_trait]
impl PointAccess for CircuitPool {
    async fn visit(&self, service: VisitedService<'_>, points: &[IntroPointDesc]) -> VisitOutcome {
        service.visit(self, points).await
    }
}

impl VisitedService<'_> {
    /// Only the first visit solves a puzzle.
    async fn visit(&self, pool: &CircuitPool, points: &[IntroPointDesc]) -> VisitOutcome {
        let suggested = self.descriptor.and_then(|text| v1::suggested_effort(text, clock::wall()));
        let mut effort = suggested.unwrap_or(0).min(limits::CLIENT_PROBE_EFFORT_MAX);
        let mut visits = FuturesUnordered::new();
        for point in points {
            visits.push(self.open_stream(pool, point, std::mem::take(&mut effort)).boxed());
        }
        let mut best = VisitOutcome::NotAsked;
        while best < VisitOutcome::Served
            && let Some(result) = visits.next().await
        {
            best =
                best.max(result.map_or_else(VisitOutcome::of_failure, |()| VisitOutcome::Served));
        }
        best
    }

    async fn open_stream(
        &self,
        pool: &CircuitPool,
        point: &IntroPointDesc,
        effort: u32,
    ) -> Result<(), StepFailure> {
        let VisitedService { keys, descriptor, port } = *self;
        let new_log = || StepLog::new(clock::now(), Duration::from_secs(limits::VISIT_SECONDS_MAX));
        let service =
            DescribedService { pool, purpose: Purpose::Poll, descriptor, keys, may_compile: false };
        let circuit = service.join(&new_log(), (1, point), effort).boxed().await?;
        let Some(port) = port else { return Ok(()) };
        new_log().run(ProbeStepKind::Stream, None, stream::open(&circuit, port).boxed()).await?;
        Ok(())
    }
}

impl VisitOutcome {
    fn of_failure(failure: StepFailure) -> VisitOutcome {
        use StepError::{NoAnswer, OutOfTime, StreamRefused, UnknownPoint};
        match (failure.step, failure.error) {
            (ProbeStepKind::RendezvousPoint, _) => VisitOutcome::NotAsked,
            (_, UnknownPoint) => VisitOutcome::Gone,
            (_, StreamRefused(EndReason::RESOURCELIMIT)) => VisitOutcome::Busy,
            // CONNECTED passes the data on a full link, so without it the backend hangs.
            (ProbeStepKind::Stream, StreamRefused(_) | NoAnswer | OutOfTime) => {
                VisitOutcome::Refused
            }
            // An owner that is short of memory closes circuits.
            (ProbeStepKind::Stream, _) => VisitOutcome::Busy,
            _ => VisitOutcome::Silent,
        }
    }
}
