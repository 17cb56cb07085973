//! Dials guards one after another to find a reachable one, while no link to a primary guard is
//! open.
//!
//! When its primary guards are down, arti gives each request another guard of the sample, and does
//! not retry a failed guard for 30 s or more. So after an outage of its own network, this machine
//! would connect to many relays before it tried its primary guards again. To prevent that, requests
//! for circuits wait here. The first request starts a *probe*: a task that dials guards in rounds.
//!
//! | [`Reachability`] | a request for a circuit | next state |
//! |---|---|---|
//! | `Unknown` | starts a probe | `Probing` |
//! | `Probing` | waits | `Primary` or `NonPrimary` if the round finds a guard, else `Down` |
//! | `Down` | fails at once | `Primary` or `NonPrimary`, when a later round finds a guard |
//! | `Primary` | uses a primary guard | `Unknown`, when the guard's link has closed |
//! | `NonPrimary` | uses the guard that was found | `Primary`; or `Probing` if the link closes |
//!
//! Each round dials the primary guards, and then one non-primary guard. After a refusal the next
//! round takes another one. If every guard is silent, our own network is probably down. The rounds
//! then only cycle through the few best non-primary guards ([`silent_guards_max`]).
//!
//! No failure counts against a guard until a newly opened link proves that our network is up. That
//! link may lead to a non-primary guard. Before such a guard gets a circuit, all guards that arti
//! ranks higher are dialled once more. If the probe has had to wait for a primary guard, dials from
//! an outage may still be running, so failures do not count for [`OUTAGE_GRACE`] more.

mod arti_builds;

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use rustbalance_link::trusted_time::has_clock_failed_handshake;
use rustbalance_runtime::{self as runtime, time};
use tokio::sync::oneshot;
use tor_chanmgr::{ChanProvenance, ChannelUsage};
use tor_guardmgr::{GuardMonitor, GuardRestriction, GuardStatus, GuardUsable, GuardUsageBuilder};
use tor_linkspec::{HasRelayIds as _, OwnedChanTarget, RelayIdSet};
use tor_llcrypto::pk::ed25519::Ed25519Identity;
use tor_netdir::Timeliness;
use tor_proto::channel::Channel;

use super::{GuardSupervisor, first_hops};
use crate::limits;

/// The timeout of one dial, and of a request's wait for the probe.
const PROBE_TIMEOUT: Duration = Duration::from_millis(limits::guards::GUARD_PROBE_MS_MAX);
/// The minimum time between two rounds; also the wait for one primary guard before the next is
/// dialled.
const PROBE_PAUSE: Duration = Duration::from_millis(limits::guards::GUARD_PROBE_PAUSE_MS);
const OUTAGE_GRACE: Duration = Duration::from_millis(limits::guards::OUTAGE_GRACE_MS);

/// Whether a stack can reach its guards. A probe runs in `Probing`, `Down` and `NonPrimary`.
pub(super) enum Reachability {
    Unknown,
    Probing,
    Down,
    /// Holds a link to a primary guard. Once the link has closed, equivalent to `Unknown`.
    Primary(Weak<Channel>),
    /// Holds the link to the best non-primary guard that is up.
    NonPrimary(Weak<Channel>, Ed25519Identity),
}

/// The guards that a circuit may use now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GuardAccess {
    /// The primary guard that arti chooses.
    Primary,
    /// Only this guard, because all primary guards are down.
    Only(Ed25519Identity),
}

/// A guard that arti has chosen. Dropping it reports neither success nor failure.
struct SelectedGuard {
    target: OwnedChanTarget,
    identity: Ed25519Identity,
    is_primary: bool,
    monitor: GuardMonitor,
    /// Resolves when arti has decided whether a circuit through this guard may be used.
    usable: GuardUsable,
}

/// The state of a running probe. If the probe's core shuts down, the next request starts another
/// probe.
struct Probe {
    guards: Arc<GuardSupervisor>,
    /// The start of the first failed round.
    down_since: Option<Instant>,
    /// The link to a primary guard, once one is open. The probe then ends.
    primary_link: Option<Weak<Channel>>,
}

/// Whether the guard that arti has just chosen is primary. arti does not say so directly, but
/// `usable` resolves at once only for a primary guard.
pub(crate) fn is_primary(usable: &mut GuardUsable) -> bool {
    usable.now_or_never() == Some(Ok(true))
}

/// Returns how many silent non-primary guards a probe dials in turn, after `down_for` without a
/// guard: one, and one more each time that the outage has doubled in length.
fn silent_guards_max(down_for: Duration) -> usize {
    let steps = down_for.as_secs() / limits::guards::GUARD_PROBE_WIDEN_SECONDS;
    1 + (steps + 1).ilog2() as usize
}

fn is_open(link: &Weak<Channel>) -> bool {
    link.upgrade().is_some_and(|link| !link.is_closing())
}

impl Reachability {
    fn access(&self) -> Option<GuardAccess> {
        match self {
            Reachability::Primary(link) if is_open(link) => Some(GuardAccess::Primary),
            Reachability::NonPrimary(link, guard) if is_open(link) => {
                Some(GuardAccess::Only(*guard))
            }
            _ => None,
        }
    }

    fn needs_probe(&self) -> bool {
        match self {
            Reachability::Unknown => true,
            Reachability::Primary(link) => !is_open(link),
            _ => false,
        }
    }
}

impl GuardSupervisor {
    /// Wait until a link to a guard is open, and return which guards may be used. Returns `None`
    /// after [`PROBE_TIMEOUT`], or at once while the network is down.
    pub(crate) async fn access(self: &Arc<Self>) -> Option<GuardAccess> {
        if let Some(access) = self.reachability.borrow().access() {
            return Some(access);
        }
        let mut changes = self.reachability.subscribe();
        let probed = async {
            loop {
                self.netdir(Timeliness::Timely)?;
                self.start_probe();
                match &*changes.borrow_and_update() {
                    Reachability::Down => return None,
                    state if state.access().is_some() => return state.access(),
                    _ => {}
                }
                changes.changed().await.ok()?;
            }
        };
        runtime::timeout(PROBE_TIMEOUT, probed).await.ok()?
    }

    /// Ask arti for a guard that is not `avoided`.
    async fn select(&self, avoided: &RelayIdSet) -> Option<SelectedGuard> {
        let mut usage = GuardUsageBuilder::default();
        usage.restrictions().push(GuardRestriction::AvoidAllIds(avoided.clone()));
        let usage = usage.build().ok()?;
        let chosen = self.with_choice_lock(async { self.manager.select_guard(usage) });
        let (guard, monitor, mut usable) = chosen.await.ok()?;
        Some(SelectedGuard {
            target: OwnedChanTarget::from_chan_target(&guard),
            identity: *guard.ed_identity()?,
            is_primary: is_primary(&mut usable),
            monitor,
            usable,
        })
    }

    /// Whether a link to a primary guard is open.
    pub(crate) fn has_primary_link(&self) -> bool {
        self.reachability.borrow().access() == Some(GuardAccess::Primary)
    }

    /// Returns why no guard builds circuits; `None` if one does, or none was asked.
    pub(crate) fn fault(&self) -> Option<&'static str> {
        if matches!(*self.reachability.borrow(), Reachability::Down) {
            Some(if has_clock_failed_handshake() {
                "no guard is reachable, because this machine's clock is fast; set it"
            } else {
                "no guard is reachable; check this machine's network and packet filter"
            })
        } else if self.health.are_guards_refusing() {
            Some("a guard refuses circuits, and no other guard takes them")
        } else {
            let cause = "no guard answers, as when this machine's network drops packets";
            self.health.are_guards_silent().then_some(cause)
        }
    }

    /// Wait until the next probe has found a guard.
    pub(crate) async fn wait_for_guard(&self) {
        let mut changes = self.reachability.subscribe();
        while changes.changed().await.is_ok() && changes.borrow().access().is_none() {}
    }

    /// Make the next request start a probe. Called when arti offers a non-primary guard, although
    /// the state here is still `Primary`.
    pub(crate) fn request_probe(&self) {
        self.reachability.send_if_modified(|state| {
            let is_primary = matches!(state, Reachability::Primary(_));
            if is_primary {
                *state = Reachability::Unknown;
            }
            is_primary
        });
    }

    /// Start a probe on the calling core, if one is needed.
    fn start_probe(self: &Arc<Self>) {
        let is_needed = self.reachability.send_if_modified(|state| {
            let is_needed = state.needs_probe();
            if is_needed {
                *state = Reachability::Probing;
            }
            is_needed
        });
        if is_needed {
            let guards = Arc::clone(self);
            runtime::spawn(runtime::supervised("probe of guards", move || {
                Probe { guards: Arc::clone(&guards), down_since: None, primary_link: None }.run()
            }));
        }
    }
}

impl Probe {
    /// Run rounds until a link to a primary guard is open, or the directory has expired.
    ///
    /// A running probe keeps arti from marking guards as down. But to replace an expired directory,
    /// arti may have to give up on its guards and use the fallback directories. So the probe must
    /// end when the directory expires.
    async fn run(mut self) {
        // The non-primary guards that earlier rounds have dialled.
        let mut others_tried = RelayIdSet::new();
        let started = time::cached_now();
        while self.primary_link.is_none() && self.guards.netdir(Timeliness::Timely).is_some() {
            let begun = time::cached_now();
            let Some((link, guard)) = self.run_round(&mut others_tried).await else {
                if self.down_since.is_none() {
                    self.down_since = Some(begun);
                    tracing::warn!("no guard is reachable; probing, the primary guards first");
                }
                self.guards.reachability.send_replace(Reachability::Down);
                runtime::sleep_until(begun + PROBE_PAUSE).await;
                continue;
            };
            if let Some(since) = self.down_since.take() {
                let seconds = time::cached_now().saturating_duration_since(since).as_secs();
                tracing::info!("a guard is reachable again, after {seconds} s");
            }
            // A round has failed, or a guard has not answered.
            if time::cached_now() >= started + PROBE_PAUSE {
                *self.guards.grace_ends_at.write() =
                    guard.is_primary.then(|| time::cached_now() + OUTAGE_GRACE);
            }
            self.primary_link =
                if guard.is_primary { Some(link) } else { self.use_non_primary(link, guard).await };
            others_tried = RelayIdSet::new();
        }
    }

    /// Run one round: dial the primary guards, and then the best non-primary guard that is not in
    /// `others_tried`. Returns the best guard that is up, with its link.
    async fn run_round(
        &self,
        others_tried: &mut RelayIdSet,
    ) -> Option<(Weak<Channel>, SelectedGuard)> {
        self.guards.is_network_in_doubt.store(true, Ordering::Relaxed);
        self.guards.manager.mark_all_guards_retriable();
        let mut avoided = others_tried.clone();
        let mut primaries = Vec::new();
        // Collect the primary guards. `other` is the first non-primary guard that arti offers.
        let other = loop {
            match self.guards.select(&avoided).await {
                Some(guard) if guard.is_primary => {
                    avoided.insert(guard.identity);
                    primaries.push(guard);
                }
                other => break other,
            }
        };
        // Guards that already have a link come first, ordered by their health.
        let verdicts = self.guards.health.verdicts();
        primaries.sort_by_cached_key(|guard| {
            (!self.has_link(guard), verdicts.rank((0, guard.identity)))
        });
        if let Some(found) = self.dial_until_one_is_up(&mut primaries).await {
            return Some(found);
        }
        // If our clock has failed the primary guards, it is no reason to take another one.
        let Some(mut other) = other.filter(|_| !has_clock_failed_handshake()) else {
            *others_tried = RelayIdSet::new();
            return None;
        };
        others_tried.insert(other.identity);
        // Only a new link proves that the network is up: a link from before an outage stays open
        // while packets are dropped.
        let had_link = self.has_link(&other);
        let dialled = time::cached_now();
        if self.dial(&mut other).await.is_none() || had_link {
            let now = time::cached_now();
            let is_silent = now.saturating_duration_since(dialled) >= PROBE_PAUSE;
            let down_for = now.saturating_duration_since(self.down_since.unwrap_or(now));
            // After enough silent guards, the next round starts again with the best one.
            if is_silent && others_tried.len() >= silent_guards_max(down_for) {
                *others_tried = RelayIdSet::new();
            }
            return None;
        }
        // Our network is up. Do not use `other` yet: first dial the guards that arti ranks higher
        // once more. `AttemptAbandoned` counts as neither success nor failure.
        other.report(GuardStatus::AttemptAbandoned).await;
        if let Some(found) = self.dial_until_one_is_up(&mut primaries).await {
            return Some(found);
        }
        self.find_non_primary(primaries, others_tried.len()).await
    }

    /// Dial `guards` in order. Removes the first guard that is up from `guards`, and returns it
    /// with its link. If a guard does not answer within [`PROBE_PAUSE`], the next one is dialled in
    /// parallel.
    async fn dial_until_one_is_up(
        &self,
        guards: &mut Vec<SelectedGuard>,
    ) -> Option<(Weak<Channel>, SelectedGuard)> {
        let mut waiting = guards.iter_mut().enumerate();
        let mut dials = FuturesUnordered::new();
        let (index, link) = loop {
            let dial = |(index, guard)| self.dial(guard).map(move |link| Some((index, link?)));
            dials.extend(waiting.next().map(dial));
            match runtime::timeout(PROBE_PAUSE, dials.next()).await {
                Ok(Some(Some(reached))) => break reached,
                // A dial has failed, or the pause has passed: dial the next guard.
                Ok(Some(None)) | Err(_) => {}
                // All dials have failed.
                Ok(None) => return None,
            }
        };
        drop(dials);
        Some((link, guards.swap_remove(index)))
    }

    /// Report the `primaries` to arti as down. Then dial up to `others_max` non-primary guards in
    /// arti's order, and report each failure to arti. Returns the first guard that is up. Call only
    /// when our network is known to be up.
    async fn find_non_primary(
        &self,
        primaries: Vec<SelectedGuard>,
        others_max: usize,
    ) -> Option<(Weak<Channel>, SelectedGuard)> {
        self.guards.is_network_in_doubt.store(false, Ordering::Relaxed);
        let mut down = RelayIdSet::new();
        for guard in primaries {
            down.insert(guard.identity);
            guard.report(GuardStatus::Failure).await;
        }
        for _ in 0..others_max {
            let mut guard = self.guards.select(&down).await?;
            if let Some(link) = self.dial(&mut guard).await {
                return Some((link, guard));
            }
            down.insert(guard.identity);
            guard.report(GuardStatus::Failure).await;
        }
        None
    }

    /// Let circuits use a non-primary `guard`, and retry the primary guards whenever arti says that
    /// one is due. Returns the link to a primary guard as soon as one opens. Returns `None` if
    /// `link` closes first, or the consensus no longer lists `guard`.
    ///
    /// `guard` is reported to arti as working. arti then promotes it to a primary guard, unless
    /// each of the current primary guards has carried circuits before.
    async fn use_non_primary(
        &self,
        link: Weak<Channel>,
        guard: SelectedGuard,
    ) -> Option<Weak<Channel>> {
        tracing::warn!("all primary guards are down, and the network is up: using another guard");
        let identity = guard.identity;
        guard.report(GuardStatus::Success).await;
        self.guards.reachability.send_replace(Reachability::NonPrimary(link.clone(), identity));
        let is_listed = || {
            let netdir = self.guards.netdir(Timeliness::Timely);
            netdir.is_some_and(|netdir| netdir.by_id(&identity).is_some())
        };
        while is_open(&link) && is_listed() {
            if let Some(mut primary) = self.primary_to_retry(identity).await {
                if let Some(link) = self.dial(&mut primary).await {
                    return Some(link);
                }
                primary.report(GuardStatus::Failure).await;
            }
            runtime::sleep(PROBE_PAUSE).await;
        }
        self.guards.reachability.send_replace(Reachability::Probing);
        None
    }

    /// Returns the primary guard that is due for a retry, if any. `in_use` is the non-primary guard
    /// that circuits use meanwhile.
    async fn primary_to_retry(&self, in_use: Ed25519Identity) -> Option<SelectedGuard> {
        // No build may run meanwhile. arti may select the non-primary guard here, and would then
        // give a concurrent build yet another guard.
        let mut busy_since = self.guards.single_build.lock().await;
        let best = self.guards.select(&RelayIdSet::new()).await?;
        if best.is_primary {
            return Some(best);
        }
        if best.identity == in_use {
            *busy_since = None;
        }
        best.report(GuardStatus::AttemptAbandoned).await;
        None
    }

    fn has_link(&self, guard: &SelectedGuard) -> bool {
        first_hops(self.guards.stack).any(|hop| hop.relay == Some(guard.identity.into()))
    }

    /// Find or open the link to a guard. The attempt runs in a task of its own, so it continues if
    /// this future is dropped: arti would record an aborted handshake as a failure of the guard.
    async fn dial(&self, guard: &mut SelectedGuard) -> Option<Weak<Channel>> {
        let links = Arc::clone(&self.guards.links);
        let target = guard.target.clone();
        let (sender, opened) = oneshot::channel();
        runtime::spawn(async move {
            // `Dir` leaves the link unpadded: this guard may never get a circuit.
            let open = links.get_or_launch(&target, ChannelUsage::Dir);
            let _ = sender.send(runtime::timeout(PROBE_TIMEOUT, Box::pin(open)).await);
        });
        match opened.await.ok()?.ok()? {
            Ok((channel, provenance)) => {
                if provenance == ChanProvenance::NewlyCreated {
                    guard.monitor.skew(channel.clock_skew());
                }
                Some(Arc::downgrade(&channel))
            }
            Err(error) => {
                error.clock_skew().into_iter().for_each(|skew| guard.monitor.skew(skew));
                None
            }
        }
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        self.guards.is_network_in_doubt.store(false, Ordering::Relaxed);
        let state = self.primary_link.take().map_or(Reachability::Unknown, Reachability::Primary);
        self.guards.reachability.send_replace(state);
    }
}

impl SelectedGuard {
    /// Report the guard's status, and wait until arti has processed the report. If this guard is
    /// not primary, arti offers it to no other request until then.
    async fn report(self, status: GuardStatus) {
        self.monitor.report(status);
        let _ = runtime::timeout(PROBE_PAUSE, self.usable).await;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::silent_guards_max;

    #[test]
    fn an_outage_of_five_minutes_dials_two_further_guards_and_one_of_a_day_ten() {
        let guards = [0, 119, 120, 300, 3_600, 86_400].map(Duration::from_secs);
        assert_eq!(guards.map(silent_guards_max), [1, 1, 2, 2, 5, 10]);
    }
}
