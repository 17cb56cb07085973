//! Builds one stem: a guard, its link, and hop after hop.
//!
//! As in C tor, a guard has failed only if no link to it opens, or if it leaves a CREATE2 without
//! any answer for [`limits::GUARD_ANSWER_MS_MAX`]. What clients can cause is not held against it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use rustbalance_circuit::{CloseCause, Hop, LinkKey};
use rustbalance_runtime::core::{note_circuit_started, shared_link};
use rustbalance_runtime::{self as runtime, time};
use tor_chanmgr::{ChanProvenance, ChannelUsage};
use tor_guardmgr::{
    GuardMonitor, GuardRestriction, GuardStatus, GuardUsable, GuardUsageBuilder, GuardUsageKind,
    VanguardMode,
};
use tor_linkspec::{HasRelayIds as _, OwnedChanTarget, RelayIdSet, RelayIds};
use tor_llcrypto::pk::ed25519::Ed25519Identity;
use tor_netdir::{NetDir, Relay, Timeliness};
use tor_proto::channel::Channel;

use super::driver::EngineDriver;
use super::{NativeCircuit, NativeError, StackPaths, relays};
use crate::direct::NoTimeouts;
use crate::limits;

/// How often to poll for a link whose task has not sent arti's NETINFO yet.
const LINK_POLL: Duration = Duration::from_millis(2);
/// How long a relay may take to answer.
const ANSWER_TIME: Duration = Duration::from_millis(limits::GUARD_ANSWER_MS_MAX);

/// A link that arti keeps open while a core has circuits on it.
pub(super) struct HeldLink {
    /// The link's key in the core's engine.
    pub(super) key: LinkKey,
    driver: Arc<EngineDriver>,
    /// arti's end.
    pub(super) channel: Arc<Channel>,
    /// A circuit of arti's that is never created: arti closes a link without any after minutes.
    _reserved: Mutex<Box<dyn Send>>,
}

impl Drop for HeldLink {
    fn drop(&mut self) {
        self.driver.detach(self.key);
    }
}

/// A circuit up to the hop before a rendezvous point.
pub(super) struct Stem {
    pub(super) circuit: NativeCircuit,
    pub(super) relays: Vec<Ed25519Identity>,
}

/// A stem that is not begun.
struct StemPlan {
    guard: OwnedChanTarget,
    /// Takes the verdict on the guard.
    monitor: GuardMonitor,
    /// Tells, after a success, whether no better guard is back.
    usable: GuardUsable,
    hops: Vec<(Ed25519Identity, Hop)>,
    padding: (Duration, Duration),
}

/// Builds the stems of one core.
pub(super) struct StemBuilder {
    /// What the stack's engines share.
    pub(super) paths: Arc<StackPaths>,
    pub(super) driver: Arc<EngineDriver>,
    /// The links that its circuits hold.
    links: Mutex<BTreeMap<Ed25519Identity, Weak<HeldLink>>>,
    /// Relays to which the last extensions have failed: how many, and when the last.
    failures: Mutex<BTreeMap<Ed25519Identity, (u32, Instant)>>,
}

/// Lock what only this core uses.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl StemBuilder {
    pub(super) fn new(paths: Arc<StackPaths>, driver: Arc<EngineDriver>) -> StemBuilder {
        StemBuilder { paths, driver, links: Mutex::default(), failures: Mutex::default() }
    }

    /// Build a stem; one that may lead to `point`, if a client waits for it.
    pub(super) async fn build(&self, point: Option<&RelayIds>) -> Result<Stem, NativeError> {
        let plan = self.paths.guards.choosing(async { self.plan(point) }).await?;
        let StemPlan { guard, mut monitor, usable, hops, padding } = plan;
        let link = Box::pin(self.link(&guard, &mut monitor, padding)).await?;
        let circuit = NativeCircuit::create(&self.driver, link, &hops[0].1)?;
        note_circuit_started();
        match runtime::timeout(ANSWER_TIME, circuit.extended()).await {
            Ok(Ok(())) => {}
            Ok(Err(cause)) => {
                if cause == CloseCause::Refused {
                    self.paths.load.note_refused_on(&circuit.link.channel);
                }
                return Err(NativeError::Stem(cause));
            }
            Err(_) => {
                monitor.failed();
                return Err(NativeError::Timeout);
            }
        }
        for (relay, hop) in &hops[1..] {
            circuit.extend(hop)?;
            let answer = runtime::timeout(ANSWER_TIME, circuit.extended()).await;
            if answer != Ok(Err(CloseCause::LinkLost)) {
                self.note_extension(*relay, answer == Ok(Ok(())));
            }
            answer.map_err(|_| NativeError::Timeout)?.map_err(NativeError::Stem)?;
        }
        monitor.succeeded();
        self.paths.load.note_built();
        match usable.await {
            Ok(true) => {
                Ok(Stem { circuit, relays: hops.iter().map(|(relay, _)| *relay).collect() })
            }
            _ => Err(NativeError::Guard),
        }
    }

    /// Build a circuit with this relay as its only hop. No failure is held against a guard.
    pub(super) async fn direct(
        &self,
        netdir: &NetDir,
        relay: &Relay<'_>,
    ) -> Result<NativeCircuit, NativeError> {
        let hop = relays::hop(relay, netdir.params()).ok_or(NativeError::NoRelay("point"))?;
        let open = async {
            let channel = self.paths.direct.as_ref()?.channel(relay).await?;
            self.hold(channel, *relay.id(), self.paths.padding(netdir.params())).await
        };
        let link = match self.held(relay.id()) {
            Some(link) => link,
            None => Box::pin(open).await.ok_or(NativeError::NoLink)?,
        };
        let mut circuit = NativeCircuit::create(&self.driver, link, &hop)?;
        circuit.is_direct = true;
        circuit.extended().await.map_err(NativeError::Closed)?;
        Ok(circuit)
    }

    /// Choose the relays of a stem.
    fn plan(&self, point: Option<&RelayIds>) -> Result<StemPlan, NativeError> {
        const NO_GUARD: NativeError = NativeError::NoRelay("guard");
        let StackPaths { directory, guards, chooser, .. } = &*self.paths;
        let netdir = directory.netdir(Timeliness::Timely).map_err(|_| NO_GUARD)?;
        let mut usage = GuardUsageBuilder::default();
        usage.kind(GuardUsageKind::Data);
        // With vanguards a client could otherwise find the guard by naming it as its point.
        if let Some(point) = point.filter(|_| chooser.mode == VanguardMode::Disabled) {
            usage.restrictions().push(GuardRestriction::AvoidAllIds(family(&netdir, point)));
        }
        let usage = usage.build().map_err(|_| NO_GUARD)?;
        let (guard, monitor, usable) = guards.manager.select_guard(usage).map_err(|_| NO_GUARD)?;
        let relay = guard.get_relay(&netdir).ok_or(NO_GUARD)?;
        let guard = OwnedChanTarget::from_chan_target(&relay);
        let stem = chooser.stem(&netdir, relay, point, |relay| self.is_failing(relay))?;
        let hops = stem.iter().map(|one| Some((*one.id(), relays::hop(one, netdir.params())?)));
        let hops = hops.collect::<Option<_>>().ok_or(NativeError::NoRelay("next hop"))?;
        Ok(StemPlan { guard, monitor, usable, hops, padding: self.paths.padding(netdir.params()) })
    }

    /// The link to a guard, which arti opens and verifies.
    async fn link(
        &self,
        guard: &OwnedChanTarget,
        monitor: &mut GuardMonitor,
        padding: (Duration, Duration),
    ) -> Result<Arc<HeldLink>, NativeError> {
        let open = self.paths.links.get_or_launch(guard, ChannelUsage::UserTraffic);
        let (channel, provenance) = open.await.map_err(|error| {
            error.clock_skew().into_iter().for_each(|skew| monitor.skew(skew));
            monitor.pending_status(GuardStatus::Failure);
            NativeError::Guard
        })?;
        if provenance == ChanProvenance::NewlyCreated {
            monitor.skew(channel.clock_skew());
        }
        let identity = *guard.ed_identity().ok_or(NativeError::Guard)?;
        self.hold(channel, identity, padding).await.ok_or(NativeError::Guard)
    }

    /// The open link to a relay on which this core has circuits.
    fn held(&self, relay: &Ed25519Identity) -> Option<Arc<HeldLink>> {
        let link = lock(&self.links).get(relay)?.upgrade();
        link.filter(|link| !link.channel.is_closing())
    }

    /// Attach the core's engine to a link of arti's, unless it is attached.
    async fn hold(
        &self,
        channel: Arc<Channel>,
        relay: Ed25519Identity,
        padding: (Duration, Duration),
    ) -> Option<Arc<HeldLink>> {
        let held = || self.held(&relay).filter(|link| Arc::ptr_eq(&link.channel, &channel));
        if let Some(link) = held() {
            return Some(link);
        }
        let reserved = channel.new_tunnel(Arc::new(NoTimeouts)).await.ok()?;
        let until = time::now() + ANSWER_TIME;
        let shared = loop {
            match shared_link(self.paths.stack, &relay.into()) {
                Some(shared) => break shared,
                None if channel.is_closing() || time::now() > until => return None,
                None => runtime::sleep(LINK_POLL).await,
            }
        };
        if let Some(link) = held() {
            return Some(link);
        }
        let (key, driver) = (self.driver.attach(&shared, padding)?, Arc::clone(&self.driver));
        let _reserved = Mutex::new(Box::new(reserved) as _);
        let link = Arc::new(HeldLink { key, driver, channel, _reserved });
        lock(&self.links).insert(relay, Arc::downgrade(&link));
        Some(link)
    }

    /// Forget the links that no circuit holds, and free what the engine keeps for later.
    pub(super) fn trim(&self, memory_bytes_max: usize) {
        lock(&self.links).retain(|_, link| link.strong_count() > 0);
        self.driver.with(|state| {
            state.engine.set_memory_bytes_max(memory_bytes_max);
            state.trim();
        });
    }

    /// A circuit was extended to a relay, or could not be.
    fn note_extension(&self, relay: Ed25519Identity, is_extended: bool) {
        let (mut failures, now) = (lock(&self.failures), time::now());
        if is_extended {
            failures.remove(&relay);
            return;
        }
        failures.retain(|_, (_, at)| is_recent(*at));
        let (count, at) = failures.entry(relay).or_insert((0, now));
        (*count, *at) = (*count + 1, now);
    }

    /// Whether a vanguard is passed over now.
    fn is_failing(&self, relay: &Ed25519Identity) -> bool {
        let failures = lock(&self.failures).get(relay).copied();
        failures.is_some_and(|(count, at)| count >= limits::VANGUARD_FAILURES_MAX && is_recent(at))
    }
}

/// Whether a failure still counts.
fn is_recent(at: Instant) -> bool {
    time::now() < at + Duration::from_secs(limits::VANGUARD_PASSED_OVER_SECONDS)
}

/// The identities of a relay and of its family.
fn family(netdir: &NetDir, relay: &RelayIds) -> RelayIdSet {
    let mut family: RelayIdSet = relay.identities().map(|identity| identity.to_owned()).collect();
    if let Some(listed) = netdir.by_ids(relay) {
        family.extend(netdir.known_family_members(&listed).map(|member| *member.id()));
    }
    family
}
