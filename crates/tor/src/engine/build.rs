//! Builds one stem on a core's engine. The builder extends the circuit hop by hop, along the path
//! that the planner has chosen. `stems.rs` calls it, and adds the last hop. The one-hop circuits of
//! single onion mode are built here too.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use rustbalance_circuit::{CloseCause, Hop};
use rustbalance_runtime::time;
use rustbalance_types::sync::Mutex;
use tor_guardmgr::GuardMonitor;
use tor_llcrypto::pk::ed25519::Ed25519Identity;
use tor_netdir::{NetDir, Relay};
use tor_proto::channel::Channel;

use super::driver::EngineDriver;
use super::error::NativeError;
use super::held_link::HeldLink;
use super::observer::BuildObserver;
use super::planner::{PathPlanner, StemNeeds, StemPlan};
use super::{NativeCircuit, relays};
use crate::direct::FixedTimeout;

/// A circuit up to the hop before its rendezvous or introduction point.
pub(super) struct Stem {
    pub(super) circuit: NativeCircuit,
    /// Lists the stem's relays. It also reports the outcome of a further hop to an introduction
    /// point.
    pub(super) observer: BuildObserver,
    /// The time from sending CREATE2 until the stem's last relay answered.
    pub(super) build_time: Duration,
}

/// Builds the stems of one core.
pub(super) struct StemBuilder {
    pub(super) planner: Arc<PathPlanner>,
    pub(super) driver: Arc<EngineDriver>,
    /// The links on which this core has circuits, by relay. Each circuit holds its link open.
    links: Mutex<BTreeMap<Ed25519Identity, Weak<HeldLink>>>,
}

impl StemBuilder {
    pub(super) fn new(planner: Arc<PathPlanner>, driver: Arc<EngineDriver>) -> StemBuilder {
        StemBuilder { planner, driver, links: Mutex::default() }
    }

    /// Build a stem.
    pub(super) async fn build(&self, needs: StemNeeds<'_>) -> Result<Stem, NativeError> {
        let paths = &self.planner.paths;
        let mut plan = self.planner.plan(needs).await?;
        // Record the path before the next await: other points choose their paths concurrently.
        needs.slot.inspect(|slot| slot.record(&plan.relays));
        let hop = |relay| relays::hop(&plan.netdir.by_id(relay)?, plan.netdir.params());
        let hops: Option<Vec<_>> = plan.relays.iter().map(hop).collect();
        let hops = hops.ok_or(NativeError::NoRelay("next hop"))?;
        let link = Box::pin(self.guard_link(&mut plan)).await?;
        let StemPlan { relays, monitor, netdir } = plan;
        drop(netdir);
        let mut observer = BuildObserver::begin(paths, relays, needs.trial.is_some())?;
        let circuit = NativeCircuit::create(&self.driver, link, &hops[0])?;
        let created = await_hop(&circuit, &mut observer).await;
        if created == Err(NativeError::Stem(CloseCause::Refused)) {
            paths.load.note_refused_on(&circuit.link.channel);
        }
        created?;
        let extended = extend(&circuit, &hops[1..], &mut observer).await;
        // Trials do not count towards path bias, because they lead through relays that are known to
        // fail.
        if extended != Err(NativeError::Stem(CloseCause::LinkLost)) && needs.trial.is_none() {
            paths.counts.path_bias.note(observer.relays[0], extended.is_ok());
        }
        extended?;
        monitor.into_iter().for_each(GuardMonitor::succeeded);
        let build_time = time::cached_now().saturating_duration_since(observer.started_at);
        Ok(Stem { circuit, observer, build_time })
    }

    /// Build a circuit with this relay as its only hop. No failure counts against a guard.
    pub(super) async fn build_direct(
        &self,
        netdir: &NetDir,
        relay: &Relay<'_>,
    ) -> Result<NativeCircuit, NativeError> {
        let hop = relays::hop(relay, netdir.params()).ok_or(NativeError::NoRelay("point"))?;
        let open = async {
            let channel = self.planner.paths.direct.as_ref()?.channel(relay).await?;
            self.attach_link(channel, *relay.id(), netdir).await
        };
        let link = match self.existing_link(relay.id()) {
            Some(link) => link,
            None => Box::pin(open).await.ok_or(NativeError::NoLink)?,
        };
        let mut circuit = NativeCircuit::create(&self.driver, link, &hop)?;
        circuit.is_direct = true;
        circuit.wait_for_answer().await.map_err(NativeError::Closed)?;
        Ok(circuit)
    }

    /// Returns the link to the guard of `plan`, with this core's engine attached.
    async fn guard_link(&self, plan: &mut StemPlan) -> Result<Arc<HeldLink>, NativeError> {
        // Reuse a link that this core has, except in single onion mode (`paths.direct` is `Some`).
        // In that mode the link may have been opened for a one-hop circuit, without padding. arti
        // starts to pad the link only after the planner's request.
        if self.planner.paths.direct.is_none()
            && let Some(link) = self.existing_link(&plan.relays[0])
        {
            return Ok(link);
        }
        let channel = self.planner.guard_link(plan).await?;
        self.attach_link(channel, plan.relays[0], &plan.netdir).await.ok_or(NativeError::Guard)
    }

    /// Returns the open link to `relay`, if this core has circuits on it.
    fn existing_link(&self, relay: &Ed25519Identity) -> Option<Arc<HeldLink>> {
        let link = self.links.lock().get(relay)?.upgrade();
        link.filter(|link| !link.channel.is_closing())
    }

    /// Attach the core's engine to a link that arti has opened, unless it is already attached.
    /// Returns `None` if the link closes, or does not become available in time.
    async fn attach_link(
        &self,
        channel: Arc<Channel>,
        relay: Ed25519Identity,
        netdir: &NetDir,
    ) -> Option<Arc<HeldLink>> {
        let attached =
            || self.existing_link(&relay).filter(|link| Arc::ptr_eq(&link.channel, &channel));
        if let Some(link) = attached() {
            return Some(link);
        }
        // arti does not see the engine's circuits. This placeholder circuit, for which no CREATE is
        // sent, stops arti from closing the link as unused.
        let reserved = channel.new_tunnel(Arc::new(FixedTimeout)).await.ok()?;
        let shared = self.planner.shared_link(&channel, relay).await?;
        if let Some(link) = attached() {
            return Some(link);
        }
        let key = self.driver.attach(&shared, self.planner.paths.padding(netdir.params()))?;
        let driver = Arc::clone(&self.driver);
        let _reserved = Mutex::new(Box::new(reserved) as _);
        let link = Arc::new(HeldLink { key, driver, channel, _reserved });
        self.links.lock().insert(relay, Arc::downgrade(&link));
        Some(link)
    }

    /// Forget the cached guards and the links that no circuit uses, and free the engine's spare
    /// memory.
    pub(super) fn trim(&self) {
        self.planner.forget_guards();
        self.links.lock().retain(|_, link| link.strong_count() > 0);
        self.driver.with(|state| state.engine.trim());
    }
}

/// Extend a circuit over these hops.
pub(super) async fn extend(
    circuit: &NativeCircuit,
    hops: &[Hop],
    observer: &mut BuildObserver,
) -> Result<(), NativeError> {
    for hop in hops {
        circuit.extend(hop)?;
        await_hop(circuit, observer).await?;
    }
    Ok(())
}

/// Wait for a relay's answer to a CREATE2 or EXTEND2.
async fn await_hop(
    circuit: &NativeCircuit,
    observer: &mut BuildObserver,
) -> Result<(), NativeError> {
    let is_link_error = |cause: &_| matches!(cause, CloseCause::Refused | CloseCause::LinkLost);
    let answer = observer.next_hop(circuit.wait_for_answer(), is_link_error).await;
    answer.ok_or(NativeError::Timeout)?.map_err(NativeError::Stem)
}
