//! Both sides of an upgrade: handing over to a new process, and taking over from an old one.

use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use rustbalance_admin::revocations::OldProcess;
use rustbalance_admin::succession::{HandoverTerms, Succession, SuccessionError};
use rustbalance_config::DASHBOARD_SERVICE;
use rustbalance_control::changing::Changing;
use rustbalance_control::clients;
use rustbalance_control::command::RunCommand;
use rustbalance_control::registry::{ServiceRegistry, ServiceShared};
use rustbalance_control::stacks::Stacks;
use rustbalance_onion::publish::permit::Reason;
use rustbalance_onion::rendezvous::session::number_apart_from;
use rustbalance_runtime as runtime;
use rustbalance_tor::{GuardShare, TorStack};
use rustbalance_vault::ServiceKeys;
use tokio::sync::watch;

use super::{AdminHandler, Predecessor, Successor, revocations};
use crate::components::Components;
use crate::limits;
use crate::running::Progress;

impl Succession for AdminHandler {
    fn offer(&self) -> Result<HandoverTerms, SuccessionError> {
        if *self.command.borrow() != RunCommand::Serve {
            return Err(SuccessionError::Ending);
        }
        // A change of services that is under way ends first.
        let _change = self.components.changing.lock();
        if is_changing(&self.components.registry) {
            return Err(SuccessionError::Changing);
        }
        if self.is_beside_predecessor() {
            return Err(SuccessionError::BesidePredecessor);
        }
        self.begin_hand_over()?;
        tracing::info!("a new process starts, to take over");
        let (own, creates, rest_ms) = shares(creates_left(&self.components.stacks));
        share_guards(&self.components.stacks, Some(GuardShare::Old(own)));
        let services = self.components.registry.served();
        let services = services.iter().map(|one| one.name());
        // The dashboard's service has its own key on each machine.
        let services = services.filter(|name| *name != DASHBOARD_SERVICE);
        let services = services.map(str::to_owned).collect();
        Ok(HandoverTerms {
            state_dir: self.state_dir.path().to_owned(),
            creates,
            rest_ms,
            services,
            stands_by: stands_by(&self.components.registry),
        })
    }

    fn yield_state(&self) -> Result<(), SuccessionError> {
        self.state_dir.give_up()?;
        self.components.cluster.make_room();
        set_handed_over(&self.components.registry, true);
        runtime::spawn(revocations::follow_books(Arc::clone(&self.components.registry)));
        Ok(())
    }

    fn leave(&self) {
        tracing::info!("the new process has published: this process ends soon");
        self.components.vault.drop_handed_over();
        self.command.send_modify(|command| *command = (*command).max(RunCommand::HandedOver));
    }

    fn drains(&self) -> BoxFuture<'static, ()> {
        let (stacks, mut command) = (Arc::clone(&self.components.stacks), self.command.subscribe());
        async move {
            let _ = command.wait_for(|command| *command >= RunCommand::Drain).await;
            share_guards(&stacks, Some(GuardShare::Leaving));
        }
        .boxed()
    }

    fn go_on(&self) -> Result<(), SuccessionError> {
        // This process still holds the lock, unless `yield_state` has released it.
        self.state_dir.lock()?;
        // Before the next descriptor: the new process may have changed the clients.
        clients::read_all(&self.components.registry);
        set_handed_over(&self.components.registry, false);
        self.components.cluster.go_on();
        let stacks = Arc::clone(&self.components.stacks);
        let changing = Arc::clone(&self.components.changing);
        changing.handing_over.store(false, Ordering::Relaxed);
        // The new process's links may still be open.
        runtime::spawn(async move { share_no_more(&stacks, &changing).await });
        // The new process may have replaced or removed the socket files.
        self.went_on.send_replace(());
        let listeners = &self.components.listeners;
        for error in listeners.take_over(&listeners.configs()) {
            tracing::error!("{error}; free the address, and SIGHUP tries again");
        }
        tracing::warn!("the new process did not take over: this process continues");
        Ok(())
    }
}

impl AdminHandler {
    /// Mark the hand-over as begun. The new process may have the keys, so no key can be locked
    /// until the hand-over ends.
    fn begin_hand_over(&self) -> Result<(), SuccessionError> {
        let Components { vault, registry, changing, .. } = &self.components;
        let locks = vault.locks();
        // Taken, so the refusal comes once: the next new process gets the keys that are open then.
        let given = vault.locks_at_hand_over.lock().unwrap_or_else(PoisonError::into_inner).take();
        if given.is_some_and(|then| then != *locks) {
            return Err(SuccessionError::KeysLocked);
        }
        let locked =
            |one: &Arc<ServiceShared>| matches!(**one.keys.borrow(), ServiceKeys::Locked(_));
        if vault.unlocker().is_locked() && registry.served().iter().any(locked) {
            return Err(SuccessionError::Locked);
        }
        match changing.handing_over.swap(true, Ordering::Relaxed) {
            true => Err(SuccessionError::Succeeded),
            false => Ok(()),
        }
    }

    /// Connect to the old process, before this one takes a command or a client. No key can be
    /// locked until the old process has ended. Blocks.
    pub(crate) fn connect(&self, _: &Predecessor) {
        self.components.changing.beside_predecessor.store(true, Ordering::Relaxed);
        if let Some(path) = &self.admin_socket {
            let old_process = self.old_process.get_or_init(|| OldProcess::connect(path));
            number_apart_from(old_process.next_serial());
        }
    }

    /// Limit this new process's share of the guards. Call it before the first link opens: from then
    /// on, guards see two links from one address.
    pub(crate) async fn begin(&self, predecessor: &Predecessor) {
        let HandoverTerms { creates, rest_ms, .. } = predecessor.offer;
        let share = GuardShare::New(creates.min(limits::GUARD_CREATES_BURST));
        share_guards(&self.components.stacks, Some(share));
        if rest_ms > 0 {
            tracing::info!("waiting, to stay below the guards' rate limit for new circuits");
            let rest_ms = rest_ms.min(limits::HANDOVER_REST_MS_MAX);
            tokio::time::sleep(Duration::from_millis(rest_ms)).await;
        }
    }

    /// Wait, within a bound, until every instance that fits into one descriptor has an introduction
    /// point, and no further point waits ahead of the uploads: each would ask for another round.
    /// Then have the old process release the state directory, and take it.
    ///
    /// # Errors
    /// When the old process still holds the directory.
    pub(crate) async fn take_over(&self, predecessor: Predecessor) -> Result<Successor, String> {
        let Components { registry, stacks, .. } = &self.components;
        let has_points = || registry.all().iter().all(|one| one.service.has_essential_points());
        let enough = async {
            while !has_points() || is_behind(stacks) {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        let longest = slowly(registry, limits::HANDOVER_POINTS_SECONDS_MAX);
        if tokio::time::timeout(longest, enough).await.is_err() {
            tracing::warn!("introduction points are still missing; taking over anyway");
        }
        let mut successor =
            predecessor.wake().map_err(|error| format!("cannot take over: {error}"))?;
        if let Err(error) = successor.take().await {
            // If the old process has died, the directory is free.
            tracing::warn!("the old process did not release the state directory: {error}");
        }
        self.state_dir.lock_soon().await.map_err(|error| format!("cannot take over: {error}"))?;
        // If this process fails before it is ready, the old one still has its points.
        defer_points(registry, true);
        Ok(successor)
    }

    /// Tell the old process to leave once this one's descriptors are published, and wait for its
    /// end. Returns only with an error.
    pub(crate) async fn settle(
        &self,
        successor: Successor,
        progress: &watch::Sender<Progress>,
    ) -> String {
        let Components { registry, stacks, changing, .. } = &self.components;
        let revoke = async {
            match self.old_process.get() {
                Some(old_process) => revocations::send_changes(old_process, registry).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            () = revoke => {}
            replaced = self.replace(successor, progress) => {
                if let Err(error) = replaced {
                    return error;
                }
            }
        }
        changing.beside_predecessor.store(false, Ordering::Relaxed);
        share_no_more(stacks, changing).await;
        tracing::info!("the old process has ended");
        std::future::pending().await
    }

    /// The part of [`Self::settle`] until the old process has ended.
    async fn replace(
        &self,
        mut successor: Successor,
        progress: &watch::Sender<Progress>,
    ) -> Result<(), String> {
        let Components { registry, stacks, .. } = &self.components;
        let longest = slowly(registry, limits::HANDOVER_PUBLISH_SECONDS_MAX);
        let (mut now, may_stand_by) = (progress.subscribe(), successor.offer.stands_by);
        let ready = now.wait_for(|now| now.ready || may_stand_by && now.stands_by);
        if tokio::time::timeout(longest, ready).await.is_err() {
            let seconds = longest.as_secs();
            return Err(format!(
                "nothing was published within {seconds} s: the old process goes on"
            ));
        }
        // While uploads take circuits, the old process serves the clients that hold its descriptor.
        let behind = async {
            while is_behind(stacks) {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        let longest = Duration::from_secs(limits::HANDOVER_UPLOADS_SECONDS_MAX);
        let _ = tokio::time::timeout(longest, behind).await;
        let told = successor.published().await;
        defer_points(registry, false);
        registry.erase_unused_points();
        progress.send_modify(|progress| progress.takes_over = false);
        match told {
            Ok(()) => {
                tracing::info!("took over: the old process ends soon");
                // Until it drains, the old process serves the clients that hold its descriptor.
                successor.drains().await;
                share_guards(stacks, Some(GuardShare::Serving));
                tracing::info!("the old process takes no new clients, and drains");
            }
            Err(error) => tracing::warn!("the old process does not answer: {error}"),
        }
        // A process that is silent, or has given the dialogue up, still has clients and keys.
        successor.ended().await;
        while self.old_process.get().is_some_and(|old_process| old_process.is_connected()) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }
}

/// Withhold or return the publish permit of every service.
fn set_handed_over(registry: &ServiceRegistry, handed_over: bool) {
    for one in registry.all().iter().filter(|one| one.command() == RunCommand::Serve) {
        let permit = &one.service.publish_right;
        match handed_over {
            true => permit.withhold(Reason::HandedOver),
            false => permit.give_back(Reason::HandedOver),
        }
    }
}

/// Leave the introduction points of every service to the old process, or take them.
fn defer_points(registry: &ServiceRegistry, is_deferred: bool) {
    registry.all().iter().for_each(|form| form.service.set_points_deferred(is_deferred));
}

/// Whether a service waits for its cluster, or has never been reachable.
fn stands_by(registry: &ServiceRegistry) -> bool {
    let served = registry.served();
    let waits = |one: &Arc<ServiceShared>| {
        let now = one.publisher.borrow();
        now.stands_by || !now.is_up
    };
    served.is_empty() || served.iter().any(waits)
}

/// Whether a service is about to be replaced by another form of itself.
fn is_changing(registry: &ServiceRegistry) -> bool {
    let serving = registry.all().iter().filter(|one| one.command() == RunCommand::Serve).count();
    serving > registry.served().len()
}

/// Split the `left` circuits of a guard's allowance, less the reserve. Returns the old process's
/// share, the new process's, and the milliseconds until the reserve has refilled.
fn shares(left: u64) -> (u64, u64, u64) {
    let per_pause = limits::GUARD_CREATES_PER_SECOND * limits::SHARE_PAUSE_MS_OLD - 1_000;
    let lacks = limits::GUARD_CREATES_RESERVE.saturating_sub(left);
    let rest_ms = lacks * 1_000 * limits::SHARE_PAUSE_MS_OLD / per_pause;
    let free = left.saturating_sub(limits::GUARD_CREATES_RESERVE);
    // The new process builds circuits for points and uploads; the old one only for clients.
    (free / 3, free - free / 3, rest_ms)
}

fn up(stacks: &Stacks) -> impl Iterator<Item = Arc<TorStack>> {
    (0..stacks.count()).filter_map(|number| stacks.get(number))
}

/// Limit every stack to this share of the guards' allowance; `None` lifts the limit.
fn share_guards(stacks: &Stacks, share: Option<GuardShare>) {
    // Held until all stacks know: a stack that comes up meanwhile gets the newest.
    let mut in_force = stacks.share_in_force();
    *in_force = share;
    up(stacks).for_each(|stack| stack.share_guards(share));
}

/// Lift the limit once the links of the other process are gone, unless another upgrade has begun.
async fn share_no_more(stacks: &Stacks, changing: &Changing) {
    tokio::time::sleep(Duration::from_millis(limits::SHARE_AFTER_MS)).await;
    if !changing.handing_over.load(Ordering::Relaxed) {
        share_guards(stacks, None);
    }
}

/// `seconds`, or longer if the circuits of all points and uploads take longer at the slow rate.
fn slowly(registry: &ServiceRegistry, seconds: u64) -> Duration {
    let asks = |one: &Arc<ServiceShared>| {
        let points = one.service.settings.intro_points_per_instance;
        one.service.local_instances().len() as u64 * u64::from(points) + limits::HSDIRS_OF_A_SERVICE
    };
    let asks: u64 = registry.all().iter().map(asks).sum();
    let seconds = seconds + asks * limits::SHARE_PAUSE_MS_NEW / 1_000;
    Duration::from_secs(seconds.min(limits::HANDOVER_SLOW_SECONDS_MAX))
}

/// Whether points or uploads wait for their turn to ask for a circuit.
fn is_behind(stacks: &Stacks) -> bool {
    up(stacks).any(|stack| stack.is_behind())
}

/// The fewest circuits that any stack's guards would still create at once.
fn creates_left(stacks: &Stacks) -> u64 {
    let left = up(stacks).map(|stack| stack.creates_left()).min();
    left.unwrap_or(limits::GUARD_CREATES_BURST)
}

#[cfg(test)]
mod tests {
    use rustbalance_control::command::RunCommand;
    use rustbalance_control::registry::testing::{registry, service};
    use rustbalance_onion::publish::permit::Reason;

    use super::{is_changing, shares};
    use crate::limits;

    #[test]
    fn a_service_changes_until_its_older_form_is_told_to_go() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let registry = registry(directory.path());
        let [old, other, new] = [("a", "old"), ("b", "other"), ("a", "new")]
            .map(|(key, name)| service(&registry, key, name));
        registry.add(vec![std::sync::Arc::clone(&old), other]);
        assert!(!is_changing(&registry));
        registry.add(vec![new]);
        assert!(is_changing(&registry));
        old.service.publish_right.withhold(Reason::Replaced);
        old.tell(RunCommand::HandedOver);
        assert!(!is_changing(&registry));
    }

    #[test]
    fn the_reserve_is_left_alone_and_waited_for_where_it_is_gone() {
        let most = limits::GUARD_CREATES_BURST;
        for left in 0..=most {
            let (old, new, rest_ms) = shares(left);
            assert!(old <= new && rest_ms <= limits::HANDOVER_REST_MS_MAX, "{left}");
            assert_eq!(old + new, left.saturating_sub(limits::GUARD_CREATES_RESERVE));
            assert_eq!(rest_ms == 0, left >= limits::GUARD_CREATES_RESERVE, "{left}");
        }
        assert!(shares(most).1 >= 28, "an instance or four, two periods: at once");
    }
}
