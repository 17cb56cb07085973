//! Establishes an introduction point on a new circuit, or after a reload takes over the circuit
//! from the older form of the service (its copy with the old settings).

use std::sync::Arc;

use rustbalance_tor::turns::Purpose;
use tor_linkspec::OwnedCircTarget;
use tor_netdir::Timeliness;
use tor_netdoc::doc::hsdesc::IntroPointDesc;

use super::Points;
use super::retry::PointEvent;
use crate::intro_point::store::{FormPhase, PointClaim};
use crate::intro_point::{self, EstablishedPoint, IntroError};

impl Points {
    /// Returns a point's relay as the directory has it now.
    pub(super) fn relay_of(&self, claim: &PointClaim) -> Result<OwnedCircTarget, PointEvent> {
        let netdir = self.pool.directory().netdir(Timeliness::Timely);
        let netdir = netdir.map_err(|_| PointEvent::NotContacted)?;
        let relay = netdir.by_ids(&claim.relay).ok_or(PointEvent::Refused)?;
        Ok(OwnedCircTarget::from_circ_target(&relay))
    }

    /// Establish a point for `slot`, or a lingering point if `slot` is `None`. While circuits are
    /// rate-limited, a point that the service can do without (one that is not essential) waits
    /// behind uploads and clients.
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
        let failed = |error: IntroError| {
            tracing::debug!(slot, "introduction point: {error}");
            if error.is_ours() { PointEvent::NotContacted } else { PointEvent::Refused }
        };
        let is_essential =
            slot.is_some_and(|slot| self.table.is_essential(&self.local, slot.into()));
        // `Look` is the lowest priority.
        let purpose = if is_essential { Purpose::Point } else { Purpose::Look };
        let description = intro_point::describe(relay, &claim.keys).map_err(failed)?;
        let path = self.paths.slot(slot);
        let built = self.pool.build_point_circuit(purpose, self.is_direct, relay, path).await;
        let built = built.map_err(|error| failed(error.into()))?;
        self.wait_until_active(slot, claim, &description).await?;
        let point =
            intro_point::establish(built, relay, &claim.keys, self.dos, &self.introductions);
        let point = Arc::new(point.await.map_err(failed)?);
        claim.set_established(core, &point);
        self.table.note_point_up();
        Ok(point)
    }

    /// If the point is published, wait until this form may take it over from the older form or
    /// process. Meanwhile it counts as established, since it is still served there.
    async fn wait_until_active(
        &self,
        slot: Option<u8>,
        claim: &PointClaim,
        description: &IntroPointDesc,
    ) -> Result<(), PointEvent> {
        if !claim.keys.is_published() {
            return Ok(());
        }
        let waits = || self.store.phase() == FormPhase::Preparing && claim.is_wanted_in(slot);
        if let Some(slot) = slot.filter(|_| waits()) {
            self.shown.announce(slot.into(), Some(description.clone()));
        }
        self.store.until(|| !waits()).await;
        match self.store.phase() {
            _ if !claim.is_wanted_in(slot) => Err(PointEvent::Spent),
            FormPhase::Active => Ok(()),
            _ => Err(PointEvent::Yielded),
        }
    }
}
