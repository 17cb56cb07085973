//! Establishes an introduction point on a new circuit, takes over its existing circuit after a
//! reload, or moves it to a circuit on a better path.
//!
//! During a reload, the old generation of a service runs beside the new one. A *claim* is a
//! generation's handle on a stored point, with the point's keys and relay. A *slot* holds one of
//! the points that an instance publishes. A lingering point has no slot.

use std::sync::Arc;

use rustbalance_tor::circuits::BuiltPointCircuit;
use rustbalance_tor::turns::Purpose;
use tor_linkspec::OwnedCircTarget;
use tor_netdir::Timeliness;
use tor_netdoc::doc::hsdesc::IntroPointDesc;

use super::PointManager;
use super::relay_choice::may_keep_point;
use super::retry::PointEvent;
use crate::intro_point::store::{GenerationPhase, PointClaim};
use crate::intro_point::{self, EstablishedPoint, IntroError};

impl PointManager {
    /// Looks up the point's relay in the current directory.
    pub(super) fn current_relay(&self, claim: &PointClaim) -> Result<OwnedCircTarget, PointEvent> {
        let netdir = self.pool.directory().netdir(Timeliness::Timely);
        let netdir = netdir.map_err(|_| PointEvent::NotContacted)?;
        let relay =
            netdir.by_ids(&claim.relay).filter(may_keep_point).ok_or(PointEvent::Refused)?;
        Ok(OwnedCircTarget::from_circ_target(&relay))
    }

    /// Establish a point for `slot`, or a lingering point if `slot` is `None`. A point is
    /// *essential* if it is needed to fill a descriptor. While new circuits are rate-limited, any
    /// other point waits until descriptor uploads and clients have their circuits.
    pub(super) async fn establish(
        &self,
        slot: Option<u8>,
        claim: &PointClaim,
        relay: &OwnedCircTarget,
    ) -> Result<Arc<EstablishedPoint>, PointEvent> {
        let core = self.local.entry.core;
        if !claim.is_wanted_in(slot) {
            return Err(PointEvent::Spent);
        }
        // Reuse the older generation's circuit if it is on this core and has the same DoS
        // parameters.
        if let Some(point) = claim.established_on(core).filter(|point| point.dos == self.dos) {
            self.wait_until_active(slot, claim, &point.description).await?;
            if !point.circuit.is_closed() {
                point.circuit.record_path(self.paths.slot(slot));
                point.deliver_to(&self.introductions);
                self.store.note_change();
                self.table.note_point_up();
                return Ok(point);
            }
        }
        let failure_event = |error: IntroError| {
            tracing::debug!(slot, "introduction point: {error}");
            if error.is_ours() { PointEvent::NotContacted } else { PointEvent::Refused }
        };
        let is_essential =
            slot.is_some_and(|slot| self.table.is_essential(&self.local, slot.into()));
        // `Poll` is the lowest priority.
        let purpose = if is_essential { Purpose::Point } else { Purpose::Poll };
        let description = intro_point::describe(relay, &claim.keys).map_err(failure_event)?;
        let path = self.paths.slot(slot);
        let circuit = self.pool.build_point_circuit(purpose, self.is_direct, relay, path).await;
        let circuit = circuit.map_err(|error| failure_event(error.into()))?;
        self.wait_until_active(slot, claim, &description).await?;
        let point =
            intro_point::establish(circuit, relay, &claim.keys, self.dos, &self.introductions);
        let point = Arc::new(point.await.map_err(failure_event)?);
        claim.set_established(core, &point);
        self.table.note_point_up();
        Ok(point)
    }

    /// Waits until a better path than that of `point` exists, and returns a circuit to `relay` on
    /// that path.
    pub(super) async fn better_circuit(
        &self,
        slot: u8,
        point: &EstablishedPoint,
        relay: &OwnedCircTarget,
    ) -> BuiltPointCircuit {
        let path = self.paths.slot(Some(slot));
        loop {
            self.pool.wait_for_better_path(&point.circuit, relay, path).await;
            self.store.until(|| self.store.phase() == GenerationPhase::Active).await;
            match self.pool.build_point_circuit(Purpose::Point, false, relay, path).await {
                Ok(circuit) => return circuit,
                Err(error) => tracing::debug!(slot, "an introduction point cannot move: {error}"),
            }
            point.circuit.record_path(path);
        }
    }

    /// Establishes `point` again on `circuit`; its relay then closes the old circuit. The keys
    /// stay, so descriptors remain good. Returns the moved point, or the old point if the move
    /// fails.
    pub(super) async fn move_point(
        &self,
        slot: u8,
        claim: &PointClaim,
        point: Arc<EstablishedPoint>,
        relay: &OwnedCircTarget,
        circuit: BuiltPointCircuit,
    ) -> Arc<EstablishedPoint> {
        // A newer generation or process may have taken the point over during the build.
        if self.store.phase() == GenerationPhase::Active
            && let Ok(moved) =
                intro_point::establish(circuit, relay, &claim.keys, self.dos, &self.introductions)
                    .await
        {
            tracing::debug!(slot, "an introduction point has moved to another path");
            let moved = Arc::new(moved);
            claim.set_established(self.local.entry.core, &moved);
            return moved;
        }
        point.circuit.record_path(self.paths.slot(Some(slot)));
        point
    }

    /// If the point was published before, waits until this generation may take it over from the
    /// older generation or process. This generation is in the phase `Preparing` until then. The
    /// older generation or process serves the point during the wait, so a slot's point is reported
    /// as established before the wait.
    async fn wait_until_active(
        &self,
        slot: Option<u8>,
        claim: &PointClaim,
        description: &IntroPointDesc,
    ) -> Result<(), PointEvent> {
        if !claim.keys.is_published() {
            return Ok(());
        }
        let must_wait =
            || self.store.phase() == GenerationPhase::Preparing && claim.is_wanted_in(slot);
        if let Some(slot) = slot.filter(|_| must_wait()) {
            self.reported.set_point(slot.into(), Some(description.clone()));
        }
        self.store.until(|| !must_wait()).await;
        if !claim.is_wanted_in(slot) {
            return Err(PointEvent::Spent);
        }
        match self.store.phase() {
            GenerationPhase::Active => Ok(()),
            _ => Err(PointEvent::Yielded),
        }
    }
}
