//! Builds a circuit to an HSDir, for `CircuitPool::ask_hsdir`. The circuit runs on arti, which
//! calls it a *tunnel*, but its path is our own choice. So its guard and vanguards are chosen and
//! judged in the same way as those of the engine's circuits.

use std::sync::Arc;

use tor_circmgr::Error as ArtiError;
use tor_circmgr::build::onion_circparams_from_netparams;
use tor_guardmgr::GuardMonitor;
use tor_linkspec::{OwnedCircTarget, RelayIds};
use tor_proto::{ClientTunnel, Error as ProtocolError};

use super::observer::BuildObserver;
use super::paths::StemKind;
use super::planner::{PathPlanner, StemNeeds};
use crate::direct::pending_tunnel;
use crate::load::CircuitLaunchError;

impl PathPlanner {
    /// Builds a circuit to `hsdir`, in one attempt. `is_upload` says whether it will carry an
    /// upload or a download. The caller must first wait until the rate limit allows a circuit, and
    /// must apply a timeout.
    pub(crate) async fn tunnel_to(
        &self,
        hsdir: &OwnedCircTarget,
        is_upload: bool,
    ) -> Result<ClientTunnel, CircuitLaunchError> {
        self.wait_for_vanguards().await;
        // As in arti, a download has a middle hop behind the vanguards, and an upload has none.
        let kind = if is_upload { StemKind::Introduction } else { StemKind::Rendezvous };
        let point = RelayIds::from_relay_ids(hsdir);
        // `Throttled` is the error for a build that was never started.
        let not_started = |error| {
            tracing::debug!("no circuit to an HSDir: {error}");
            CircuitLaunchError::Throttled
        };
        let mut plan = self.plan(StemNeeds::new(kind, Some(&point))).await.map_err(not_started)?;
        let channel = self.guard_link(&mut plan).await.map_err(not_started)?;
        let consensus = plan.netdir.params();
        let params = onion_circparams_from_netparams(consensus)?;
        let mut last_params = params.clone();
        last_params.n_incoming_cells_permitted = Some(if is_upload {
            consensus.hsdir_ul_max_reply_cells.into()
        } else {
            consensus.hsdir_dl_max_reply_cells.into()
        });
        let relays = plan.relays.iter().map(|relay| plan.netdir.by_id(relay));
        let relays: Vec<_> = relays.collect::<Option<_>>().ok_or(CircuitLaunchError::Throttled)?;
        let pending = pending_tunnel(&channel).await.ok_or(CircuitLaunchError::Throttled)?;
        let unique_id = Some(pending.peek_unique_id());
        let failed =
            |error| ArtiError::Protocol { action: "building", peer: None, error, unique_id };
        let late = || ArtiError::CircTimeout(unique_id);
        let is_refusal = |error: &ProtocolError| matches!(error, ProtocolError::CircRefused(_));
        let observer = BuildObserver::begin(&self.paths, Arc::clone(&plan.relays), false);
        let mut observer = observer.map_err(not_started)?;
        let create = Box::pin(pending.create_firsthop(&relays[0], params.clone()));
        let created =
            observer.next_hop(create, |error| is_refusal(error) || channel.is_closing()).await;
        if created.as_ref().is_some_and(|created| created.as_ref().is_err_and(is_refusal)) {
            self.paths.load.note_refused_on(&channel);
        }
        let tunnel = created.ok_or_else(late)?.map_err(failed)?;
        let circuit = tunnel.as_single_circ().map_err(failed)?;
        for relay in &relays[1..] {
            let extend = Box::pin(circuit.extend(relay, params.clone()));
            let extended = observer.next_hop(extend, |_| channel.is_closing()).await;
            extended.ok_or_else(late)?.map_err(failed)?;
        }
        plan.monitor.take().into_iter().for_each(GuardMonitor::succeeded);
        let extend = Box::pin(circuit.extend(hsdir, last_params));
        let extended = observer.next_hop(extend, |_| channel.is_closing()).await;
        extended.ok_or_else(late)?.map_err(failed)?;
        Ok(tunnel)
    }
}
