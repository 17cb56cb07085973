//! Builds one *stem*: a circuit up to the hop before its rendezvous or introduction point (*the
//! point*). The builder chooses a guard, opens the link to it, and extends the circuit hop by hop.
//! `stems.rs` calls it, and adds the last hop. The one-hop circuits of single onion mode are built
//! here too.
//!
//! A guard is reported to arti as failed only if no link to it opens. Failures that clients can
//! cause, such as late or refused circuits, do not count against it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use rustbalance_circuit::{CloseCause, Hop};
use rustbalance_link::shared::SharedLink;
use rustbalance_runtime::core::note_circuit_started;
use rustbalance_runtime::{self as runtime, time};
use tor_chanmgr::{ChanProvenance, ChannelUsage};
use tor_guardmgr::{GuardMonitor, GuardStatus, VanguardMode};
use tor_linkspec::{HasRelayIds as _, OwnedChanTarget, RelayIdSet, RelayIds};
use tor_llcrypto::pk::ed25519::Ed25519Identity;
use tor_netdir::{NetDir, Relay, Timeliness};
use tor_proto::channel::Channel;

use super::driver::EngineDriver;
use super::error::NativeError;
use super::guard_choice::{GuardChoice, NO_GUARD, primary_guard};
use super::held_link::HeldLink;
use super::mutex::lock;
use super::paths::StemKind;
use super::point_paths::{PathSlot, PointPath};
use super::{NativeCircuit, StackPaths, relays};
use crate::direct::FixedTimeout;
use crate::guards::GuardAccess;
use crate::limits;

/// How often to check whether a new link is available to the engine. A link becomes available once
/// its task has sent arti's NETINFO cell.
const LINK_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How long a relay may take to answer.
const ANSWER_TIME_MAX: Duration = Duration::from_millis(limits::GUARD_ANSWER_MS_MAX);

/// A circuit up to the hop before its rendezvous or introduction point.
pub(super) struct Stem {
    pub(super) circuit: NativeCircuit,
    /// The identities of the stem's relays, the guard first.
    pub(super) relays: PointPath,
    /// The time from sending CREATE2 until the stem's last relay answered.
    pub(super) build_time: Duration,
}

/// The relays chosen for a stem, before it is built.
struct StemPlan {
    guard: OwnedChanTarget,
    /// Reports the guard's success or failure to arti. `None` if an earlier stem reports on this
    /// guard, or if the guard is not primary: `crate::guards` tests and reports those guards.
    monitor: Option<GuardMonitor>,
    /// The identities of the stem's relays, the guard first.
    relays: PointPath,
    /// What the engine needs for the handshake with each of `relays`.
    hops: Vec<Hop>,
    /// The minimum and maximum idle time before the link is padded.
    padding: (Duration, Duration),
}

/// Builds the stems of one core.
pub(super) struct StemBuilder {
    /// The guards, vanguards, link manager and counters that this core shares with other cores.
    pub(super) paths: Arc<StackPaths>,
    pub(super) driver: Arc<EngineDriver>,
    /// This core's cache of the guards that arti has in use.
    guards: Mutex<GuardChoice>,
    /// The links on which this core has circuits, by relay. Each circuit holds its link open.
    links: Mutex<BTreeMap<Ed25519Identity, Weak<HeldLink>>>,
    /// For each relay: the number of failed or late extensions in a row, and the time of the last.
    extension_failures: Mutex<BTreeMap<Ed25519Identity, (u32, Instant)>>,
}

impl StemBuilder {
    pub(super) fn new(paths: Arc<StackPaths>, driver: Arc<EngineDriver>) -> StemBuilder {
        StemBuilder {
            paths,
            driver,
            guards: Mutex::default(),
            links: Mutex::default(),
            extension_failures: Mutex::default(),
        }
    }

    /// Build a stem.
    ///
    /// * `slot` is given for the stem of an introduction point. The path is recorded there, so that
    ///   the instance's other points prefer other vanguards.
    /// * `point` is the relay to which the stem will be extended, if that is already known.
    /// * If a relay has not answered within `late_after`, a failure is recorded, but the build goes
    ///   on waiting.
    pub(super) async fn build(
        &self,
        slot: Option<PathSlot<'_>>,
        point: Option<&RelayIds>,
        late_after: Duration,
    ) -> Result<Stem, NativeError> {
        // `access` normally allows the primary guards. While all of them are down, it names the
        // only guard that may be used.
        let access = self.paths.guards.access().await.ok_or(NativeError::Guard)?;
        // arti sometimes marks a reachable guard as down, and `crate::guards` then undoes the mark.
        // The lock keeps the plan from skipping that guard in between.
        let plan =
            self.paths.guards.with_choice_lock(async { self.plan(access, slot, point) }).await?;
        let StemPlan { guard, mut monitor, relays, hops, padding } = plan;
        let link = Box::pin(self.guard_link(&guard, monitor.as_mut(), padding)).await?;
        let circuit = NativeCircuit::create(&self.driver, link, &hops[0])?;
        let started_at = time::now();
        note_circuit_started();
        let created = await_hop(&circuit, late_after, || lock(&self.guards).note_failed()).await;
        if created == Err(NativeError::Stem(CloseCause::Refused)) {
            self.paths.load.note_refused_on(&circuit.link.channel);
        }
        created?;
        let extended = self.extend(&circuit, &relays[1..], &hops[1..], late_after).await;
        if extended != Err(NativeError::Stem(CloseCause::LinkLost)) {
            self.paths.counts.path_bias.note(relays[0], extended.is_ok());
        }
        extended?;
        monitor.into_iter().for_each(GuardMonitor::succeeded);
        self.paths.load.note_built();
        let build_time = time::now().saturating_duration_since(started_at);
        Ok(Stem { circuit, relays, build_time })
    }

    /// Extend a circuit from its guard over these hops.
    async fn extend(
        &self,
        circuit: &NativeCircuit,
        relays: &[Ed25519Identity],
        hops: &[Hop],
        late_after: Duration,
    ) -> Result<(), NativeError> {
        for (relay, hop) in relays.iter().zip(hops) {
            circuit.extend(hop)?;
            await_hop(circuit, late_after, || self.note_extension(*relay, false)).await?;
            self.note_extension(*relay, true);
        }
        Ok(())
    }

    /// Build a circuit with this relay as its only hop. No failure counts against a guard.
    pub(super) async fn build_direct(
        &self,
        netdir: &NetDir,
        relay: &Relay<'_>,
    ) -> Result<NativeCircuit, NativeError> {
        let hop = relays::hop(relay, netdir.params()).ok_or(NativeError::NoRelay("point"))?;
        let open = async {
            let channel = self.paths.direct.as_ref()?.channel(relay).await?;
            self.attach_link(channel, *relay.id(), self.paths.padding(netdir.params())).await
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

    /// Choose the relays of a stem.
    fn plan(
        &self,
        access: GuardAccess,
        slot: Option<PathSlot<'_>>,
        point: Option<&RelayIds>,
    ) -> Result<StemPlan, NativeError> {
        let kind = slot.map_or(StemKind::Rendezvous, |_| StemKind::Introduction);
        let StackPaths { directory, chooser, .. } = &*self.paths;
        let netdir = directory.netdir(Timeliness::Timely).map_err(|_| NO_GUARD)?;
        // With vanguards the guard may equal the point: otherwise a client could discover the guard
        // by choosing it as rendezvous point.
        let avoided = point.filter(|_| chooser.mode == VanguardMode::Disabled);
        let avoided = avoided.map(|point| family(&netdir, point));
        let (guard, monitor) = match (access, avoided) {
            (GuardAccess::Primary, None) => {
                lock(&self.guards).choose(&self.paths, &netdir, kind)?
            }
            (GuardAccess::Primary, avoided) => primary_guard(&self.paths.guards, avoided)?,
            (GuardAccess::Only(guard), Some(avoided)) if avoided.contains(&guard) => {
                return Err(NativeError::NoRelay("point"));
            }
            (GuardAccess::Only(guard), _) => (guard, None),
        };
        let Some(relay) = netdir.by_id(&guard) else {
            lock(&self.guards).clear_cache();
            return Err(NO_GUARD);
        };
        let guard = OwnedChanTarget::from_chan_target(&relay);
        // The vanguard with the lowest rank is chosen. Prefer one that is not failing, and then one
        // that carries fewer circuits of the instance's introduction points.
        let rank = |relay: &_| (self.is_failing(relay), slot.map(|slot| slot.uses_of(relay)));
        let stem = chooser.choose_stem(&netdir, relay, kind, point, rank)?;
        let relays = stem.iter().map(|relay| *relay.id()).collect();
        // Record the path before the first await: other points choose their paths concurrently.
        slot.inspect(|slot| slot.record(&relays));
        let hops = stem.iter().map(|relay| relays::hop(relay, netdir.params()));
        let hops = hops.collect::<Option<_>>().ok_or(NativeError::NoRelay("next hop"))?;
        Ok(StemPlan { guard, monitor, relays, hops, padding: self.paths.padding(netdir.params()) })
    }

    /// Returns the link to a guard; arti opens and verifies it if necessary.
    async fn guard_link(
        &self,
        guard: &OwnedChanTarget,
        monitor: Option<&mut GuardMonitor>,
        padding: (Duration, Duration),
    ) -> Result<Arc<HeldLink>, NativeError> {
        let identity = *guard.ed_identity().ok_or(NativeError::Guard)?;
        // Reuse a link that this core has, except in single onion mode (`paths.direct` is `Some`).
        // In that mode the link may have been opened for a one-hop circuit, without padding. arti
        // starts to pad the link only after the request for `UserTraffic` below.
        if let (Some(link), None) = (self.existing_link(&identity), &self.paths.direct) {
            return Ok(link);
        }
        let open = self.paths.links.get_or_launch(guard, ChannelUsage::UserTraffic);
        let opened = open.await;
        match (&opened, monitor) {
            (Ok((channel, ChanProvenance::NewlyCreated)), Some(monitor)) => {
                monitor.skew(channel.clock_skew());
            }
            (Err(error), Some(monitor)) => {
                error.clock_skew().into_iter().for_each(|skew| monitor.skew(skew));
                monitor.pending_status(GuardStatus::Failure);
            }
            _ => {}
        }
        let (channel, _) = opened.map_err(|_| NativeError::Guard)?;
        self.attach_link(channel, identity, padding).await.ok_or(NativeError::Guard)
    }

    /// Returns the open link to `relay`, if this core has circuits on it.
    fn existing_link(&self, relay: &Ed25519Identity) -> Option<Arc<HeldLink>> {
        let link = lock(&self.links).get(relay)?.upgrade();
        link.filter(|link| !link.channel.is_closing())
    }

    /// Attach the core's engine to a link that arti has opened, unless it is already attached.
    /// Returns `None` if the link closes, or does not become available in time.
    async fn attach_link(
        &self,
        channel: Arc<Channel>,
        relay: Ed25519Identity,
        padding: (Duration, Duration),
    ) -> Option<Arc<HeldLink>> {
        let attached =
            || self.existing_link(&relay).filter(|link| Arc::ptr_eq(&link.channel, &channel));
        if let Some(link) = attached() {
            return Some(link);
        }
        // arti does not see the engine's circuits. This placeholder circuit, for which no CREATE is
        // sent, stops arti from closing the link as unused.
        let reserved = channel.new_tunnel(Arc::new(FixedTimeout)).await.ok()?;
        let deadline = time::now() + ANSWER_TIME_MAX;
        let shared = loop {
            match SharedLink::find(self.paths.stack, &relay.into()) {
                Some(shared) => break shared,
                None if channel.is_closing() || time::now() > deadline => return None,
                None => runtime::sleep(LINK_POLL_INTERVAL).await,
            }
        };
        if let Some(link) = attached() {
            return Some(link);
        }
        let key = self.driver.attach(&shared, padding)?;
        let driver = Arc::clone(&self.driver);
        let _reserved = Mutex::new(Box::new(reserved) as _);
        let link = Arc::new(HeldLink { key, driver, channel, _reserved });
        lock(&self.links).insert(relay, Arc::downgrade(&link));
        Some(link)
    }

    /// Forget the cached guards and the links that no circuit uses. Also set the engine's memory
    /// limit, and free its spare memory.
    pub(super) fn trim(&self, memory_bytes_max: usize) {
        lock(&self.guards).clear_cache();
        lock(&self.links).retain(|_, link| link.strong_count() > 0);
        self.driver.with(|state| {
            state.engine.set_memory_bytes_max(memory_bytes_max);
            state.engine.trim();
        });
    }

    /// Record whether a circuit was extended to `relay` in time.
    fn note_extension(&self, relay: Ed25519Identity, is_extended: bool) {
        let mut failures = lock(&self.extension_failures);
        let now = time::now();
        if is_extended {
            failures.remove(&relay);
            return;
        }
        lock(&self.guards).note_extension_failed();
        failures.retain(|_, (_, at)| is_recent(*at));
        let (count, at) = failures.entry(relay).or_insert((0, now));
        *count += 1;
        *at = now;
    }

    /// Whether `relay` has recently failed so often that other vanguards are preferred.
    pub(super) fn is_failing(&self, relay: &Ed25519Identity) -> bool {
        let failures = lock(&self.extension_failures).get(relay).copied();
        failures.is_some_and(|(count, at)| count >= limits::VANGUARD_FAILURES_MAX && is_recent(at))
    }
}

/// Wait for a relay's answer to a CREATE2 or EXTEND2. Calls `note_failed` if no answer has come
/// within `late_after`, or if the circuit closes in that time for another reason than a lost link.
/// A late answer is still accepted, up to [`ANSWER_TIME_MAX`].
async fn await_hop(
    circuit: &NativeCircuit,
    late_after: Duration,
    note_failed: impl FnOnce(),
) -> Result<(), NativeError> {
    let mut answer = runtime::timeout(late_after, circuit.wait_for_answer()).await;
    if !matches!(answer, Ok(Ok(()) | Err(CloseCause::LinkLost))) {
        note_failed();
    }
    if answer.is_err() {
        let time_left = ANSWER_TIME_MAX.saturating_sub(late_after);
        answer = runtime::timeout(time_left, circuit.wait_for_answer()).await;
    }
    answer.map_err(|_| NativeError::Timeout)?.map_err(NativeError::Stem)
}

/// Whether a failure at the time `at` is recent enough to count against its relay.
fn is_recent(at: Instant) -> bool {
    time::now() < at + Duration::from_secs(limits::VANGUARD_SKIPPED_SECONDS)
}

/// Returns the identities of a relay and of its family.
fn family(netdir: &NetDir, relay: &RelayIds) -> RelayIdSet {
    let mut family: RelayIdSet = relay.identities().map(|identity| identity.to_owned()).collect();
    if let Some(listed) = netdir.by_ids(relay) {
        family.extend(netdir.known_family_members(&listed).map(|member| *member.id()));
    }
    family
}
