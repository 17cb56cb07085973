//! Both sides of an upgrade: handing over to a new process, and taking over from an old one.
//!
//! The old process (the *predecessor*) answers the new process's requests through the traits
//! [`Succession`] and [`LinkSuccession`]. The new process (the *successor*) calls
//! `connect_to_old_process`, `begin_upgrade`, `take_over` and `finish_upgrade`, in this order.
//!
//! If possible, both processes use the same links to their guards. Otherwise a guard sees two links
//! from one address, and limits the rate of new circuits. Each process then keeps to its share of
//! that rate, a [`GuardShare`].
//!
//! If the old process ends before its time, the new process waits for nothing more, and continues
//! as after a crash.

use std::io;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use rustbalance_admin::revocations::OldProcess;
use rustbalance_admin::upgrade::{HandoverTerms, LinkSuccession, Succession, SuccessionError};
use rustbalance_components::clients;
use rustbalance_components::command::RunCommand;
use rustbalance_components::registry::{ServiceRegistry, ServiceShared};
use rustbalance_config::DASHBOARD_SERVICE;
use rustbalance_onion::publish::permit::Reason;
use rustbalance_runtime as runtime;
use rustbalance_tor::GuardShare;
use rustbalance_types::circuit_number;
use rustbalance_types::clock;
use rustbalance_vault::ServiceKeys;
use tokio::sync::watch;

use super::ration::{
    current_allowance, extended_timeout, is_throttled, lift_limit_later, running_stacks,
    set_guard_share, split_allowance,
};
use super::{AdminHandler, Predecessor, Successor, revocations};
use crate::limits;
use crate::running::Progress;
use crate::wiring::Components;

impl LinkSuccession for AdminHandler {
    fn offer_with_links(&self, settings: Option<&str>) -> Result<HandoverTerms, SuccessionError> {
        if *self.command.borrow() != RunCommand::Serve {
            return Err(SuccessionError::Ending);
        }
        // Wait for a change of services that is in progress.
        let _change = self.components.change_lock.lock();
        if is_reloading(&self.components.registry) {
            return Err(SuccessionError::Changing);
        }
        if self.predecessor_runs() {
            return Err(SuccessionError::BesidePredecessor);
        }
        self.begin_hand_over()?;
        tracing::info!("a new process starts, to take over");
        // A burst is the number of circuits that a process may build without a pause. `rest_ms` is
        // how long the new process has to wait before it opens its first link.
        let (old_burst, new_burst, rest_ms) =
            split_allowance(current_allowance(&self.components.stacks));
        match self.links.offer(settings) {
            // Lift a circuit limit that may remain from an upgrade that has just failed.
            Ok(()) => set_guard_share(&self.components.stacks, None),
            Err(reason) => self.limit_circuits(old_burst, reason),
        }
        // Store the guards now: the new process reads them from the disk, and arti on its own
        // writes them only once a minute.
        running_stacks(&self.components.stacks).for_each(|stack| stack.store_state());
        self.has_sent_services.iter().for_each(|is_sent| is_sent.store(false, Ordering::Relaxed));
        let services = self.components.registry.configured();
        let services = services.iter().map(|shared| shared.name());
        // Leave out the dashboard's onion service, which has its own key on each machine.
        let services = services.filter(|name| *name != DASHBOARD_SERVICE);
        let services = services.map(str::to_owned).collect();
        Ok(HandoverTerms {
            state_dir: self.state_dir.path().to_owned(),
            creates: new_burst,
            rest_ms,
            services,
            stands_by: may_take_over_unpublished(&self.components.registry),
        })
    }

    fn shares_links(&self) -> bool {
        self.links.are_shared()
    }

    fn send_links(&self, stream: UnixStream) -> BoxFuture<'static, io::Result<()>> {
        self.links.send(stream)
    }
}

impl Succession for AdminHandler {
    fn offer(&self) -> Result<HandoverTerms, SuccessionError> {
        self.offer_with_links(None)
    }

    fn links(&self) -> Option<&dyn LinkSuccession> {
        Some(self)
    }

    fn keep_controllers_stream(&self, stream: UnixStream) {
        if self.components.change_lock.is_handing_over() {
            self.components.control_port.new_process.replace(Some(stream));
        }
    }

    /// Release the state directory, and stop publishing.
    fn yield_state(&self) -> Result<(), SuccessionError> {
        self.state_dir.give_up()?;
        // End this process's membership, so that the new process can join the cluster.
        self.components.cluster.stop_membership();
        self.components.control_port.is_released.send_replace(true);
        set_handed_over(&self.components.registry, true);
        runtime::spawn(revocations::poll_client_lists(Arc::clone(&self.components.registry)));
        Ok(())
    }

    /// The new process has published: begin to shut down.
    fn leave(&self) {
        tracing::info!("the new process has published: this process ends soon");
        self.warn_of_unsent_services();
        // This process will not publish again, so it drops the keys from encrypted key files.
        self.components.vault.drop_handed_over();
        if let Err(reason) = self.links.stop_dialling() {
            self.limit_circuits(0, reason);
        }
        self.command.send_modify(|command| *command = (*command).max(RunCommand::HandedOver));
    }

    /// Returns a future that completes once this process accepts no new clients.
    fn drains(&self) -> BoxFuture<'static, ()> {
        let stacks = Arc::clone(&self.components.stacks);
        let mut command = self.command.subscribe();
        let share = (!self.links.are_shared()).then_some(GuardShare::Leaving);
        async move {
            let _ = command.wait_for(|command| *command >= RunCommand::Drain).await;
            set_guard_share(&stacks, share);
        }
        .boxed()
    }

    /// The upgrade has failed: resume normal operation.
    fn go_on(&self) -> Result<(), SuccessionError> {
        // Lock the state directory again, in case `yield_state` has released it.
        self.state_dir.lock()?;
        self.links.withdraw();
        self.components.control_port.new_process.replace(None);
        // The new process may have changed the authorized clients: read them before the next
        // descriptor is built.
        clients::read_all(&self.components.registry);
        set_handed_over(&self.components.registry, false);
        self.components.cluster.resume();
        self.components.control_port.is_released.send_replace(false);
        let stacks = Arc::clone(&self.components.stacks);
        let change_lock = Arc::clone(&self.components.change_lock);
        change_lock.handing_over.store(false, Ordering::Relaxed);
        // Keep the limit on new circuits for a while: the new process's links may still be open.
        runtime::spawn(async move { lift_limit_later(&stacks, &change_lock).await });
        // Have the sockets bound again if the new process has replaced or removed their files.
        self.upgrade_failed.send_replace(());
        let listeners = &self.components.listeners;
        for error in listeners.take_over(&listeners.configs()) {
            tracing::error!("{error}; free the address, and SIGHUP tries again");
        }
        tracing::warn!("the new process did not take over: this process continues");
        Ok(())
    }
}

impl AdminHandler {
    /// Mark the hand-over as begun. Until it ends, `vault lock` is refused, because the new process
    /// may have a copy of the keys.
    fn begin_hand_over(&self) -> Result<(), SuccessionError> {
        let Components { vault, registry, change_lock, .. } = &self.components;
        let locks = vault.lock_count();
        // `locks` is how often the keys were locked, as by `vault lock`. `locks_at_hand_over` is
        // that count at the time when the new process got its keys. If the two differ, refuse the
        // upgrade. `take` clears the stored count, so only this attempt is refused: the next
        // attempt gets the keys that are unlocked then.
        let locks_at_hand_over = vault.locks_at_hand_over.lock().take();
        if locks_at_hand_over.is_some_and(|locks_then| locks_then != *locks) {
            return Err(SuccessionError::KeysLocked);
        }
        let locked =
            |shared: &Arc<ServiceShared>| matches!(**shared.keys.borrow(), ServiceKeys::Locked(_));
        if vault.unlocker().is_locked() && registry.served().iter().any(locked) {
            return Err(SuccessionError::Locked);
        }
        match change_lock.handing_over.swap(true, Ordering::Relaxed) {
            // Another new process is already taking over.
            true => Err(SuccessionError::Succeeded),
            false => Ok(()),
        }
    }

    /// Limit this (old) process to `burst` circuits at once, and to a slow rate afterwards.
    /// `reason` says why the links cannot be shared.
    fn limit_circuits(&self, burst: u64, reason: &str) {
        tracing::warn!("circuits are rationed, since the links cannot pass: {reason}");
        set_guard_share(&self.components.stacks, Some(GuardShare::Old(burst)));
    }

    /// Connect to the old process, before this process accepts a command or a client. Until the old
    /// process has ended, `vault lock` is refused. Blocks.
    pub(crate) fn connect_to_old_process(&self, predecessor: &Predecessor) {
        if self.components.extension.borrow().control.listen.is_some() {
            // Without the stream, the controllers lose their connections and services.
            let stream = predecessor.ask_for_controllers().ok();
            self.components.control_port.old_process.replace(stream);
        }
        self.components.change_lock.predecessor_runs.store(true, Ordering::Relaxed);
        if let Some(path) = &self.admin_socket {
            let old_process = self.old_process.get_or_init(|| OldProcess::connect(path));
            // Keep the circuit numbers of the two processes distinct.
            circuit_number::begin_apart_from(old_process.next_serial());
        }
    }

    /// Use the old process's links. If it offers none, the guards will see two links from one
    /// address, so limit this process's rate of new circuits. Call it before the first link opens.
    pub(crate) async fn begin_upgrade(&self, predecessor: &Predecessor) -> Result<(), String> {
        let inherited = async {
            let Some(stream) = predecessor.ask_for_links()? else { return Ok(false) };
            self.links.inherit(stream).await.map(|()| true)
        };
        match inherited.await {
            Ok(false) => {}
            Ok(true) => return Ok(()),
            Err(error) => {
                let wait_max = Duration::from_millis(limits::HANDOVER_END_MS_MAX);
                let ended = tokio::time::timeout(wait_max, self.wait_for_old_process_end()).await;
                return ended
                    .map_err(|_| format!("cannot get the links of the old process: {error}"));
            }
        }
        // `creates` is how many circuits this process may build without a pause.
        let HandoverTerms { creates, rest_ms, .. } = predecessor.offer;
        let share = GuardShare::New(creates.min(limits::GUARD_CREATES_BURST));
        set_guard_share(&self.components.stacks, Some(share));
        if rest_ms > 0 {
            tracing::info!("waiting, to stay below the guards' rate limit for new circuits");
            let rest_ms = rest_ms.min(limits::HANDOVER_REST_MS_MAX);
            tokio::time::sleep(Duration::from_millis(rest_ms)).await;
        }
        Ok(())
    }

    /// Watch the inherited links. Returns only with an error, when a link to a guard has closed and
    /// this process has to abandon the upgrade.
    pub(crate) async fn watch_inherited_links(&self) -> String {
        self.links.wait_for_lost_guard(|| self.is_old_process_connected()).await;
        "a link to a guard has closed during the upgrade: the old process goes on; try again".into()
    }

    /// Whether the connection to the old process is still open.
    fn is_old_process_connected(&self) -> bool {
        self.old_process.get().is_some_and(|old_process| old_process.is_connected())
    }

    /// Whether the old process is known to have ended.
    fn has_old_process_ended(&self) -> bool {
        self.old_process.get().is_some_and(|old_process| old_process.has_ended())
    }

    async fn wait_for_old_process_end(&self) {
        while !self.has_old_process_ended() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Make the old process release the state directory, and lock the directory for this process.
    ///
    /// First wait, with a timeout, for the introduction points, because each late point would cause
    /// another round of descriptor uploads. The wait ends when each instance has a point, and the
    /// rate limit delays no circuit. If there are more instances than a descriptor has room for
    /// points, the surplus instances are not awaited.
    ///
    /// # Errors
    /// When this process gets no introduction point, or the old process still holds the directory.
    pub(crate) async fn take_over(&self, predecessor: Predecessor) -> Result<Successor, String> {
        let Components { registry, stacks, .. } = &self.components;
        if !predecessor.offer.stands_by {
            self.wait_for_first_point().await?;
        }
        let has_points =
            || registry.all().iter().all(|shared| shared.service.has_essential_points());
        let points_ready = async {
            while (!has_points() || is_throttled(stacks)) && !self.has_old_process_ended() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        let wait_max = extended_timeout(registry, limits::HANDOVER_POINTS_SECONDS_MAX);
        if tokio::time::timeout(wait_max, points_ready).await.is_err() {
            tracing::warn!("introduction points are still missing; taking over anyway");
        }
        self.links.wait_while_guard_lost().await;
        // `wake` registers the connection to the old process with this thread's runtime.
        let mut successor =
            predecessor.wake().map_err(|error| format!("cannot take over: {error}"))?;
        if let Err(error) = successor.take().await {
            // If the old process has died, the directory is free.
            tracing::warn!("the old process did not release the state directory: {error}");
        }
        self.state_dir.lock_soon().await.map_err(|error| format!("cannot take over: {error}"))?;
        // Leave the introduction points to the old process for now: it needs them if this process
        // fails before it is ready.
        defer_points(registry, !self.has_old_process_ended());
        Ok(successor)
    }

    /// Waits until some instance in this process has an introduction point. Returns at once if no
    /// instance needs one, or if the old process has ended.
    async fn wait_for_first_point(&self) -> Result<(), String> {
        let Components { registry, stacks, cores, .. } = &self.components;
        let lacks_points = || {
            let services = registry.all();
            let holders: Vec<_> =
                services.iter().flat_map(|shared| shared.service.point_holders()).collect();
            !holders.is_empty() && holders.iter().all(|local| local.points().is_empty())
        };
        let first_point = async {
            while lacks_points() && !self.has_old_process_ended() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        let seconds = limits::HANDOVER_FIRST_POINT_SECONDS_MAX;
        tokio::time::timeout(Duration::from_secs(seconds), first_point).await.map_err(|_| {
            let cause = if running_stacks(stacks).any(|stack| stack.creates_refused_total() > 0) {
                "the guards refuse circuits"
            } else if cores.group.links().iter().all(|link| link.first_hop().relay.is_none()) {
                "no guard is reachable"
            } else {
                "no relay has answered"
            };
            format!("no introduction point within {seconds} s: {cause}; the old process goes on")
        })
    }

    /// Command the old process to end once this process has published its descriptors, and wait for
    /// that end. Returns only with an error.
    pub(crate) async fn finish_upgrade(
        &self,
        successor: Successor,
        progress: &watch::Sender<Progress>,
    ) -> String {
        let Components { registry, stacks, change_lock, .. } = &self.components;
        let send_revocations = async {
            match self.old_process.get() {
                Some(old_process) => revocations::send_changes(old_process, registry).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            () = send_revocations => {}
            replaced = self.replace_old_process(successor, progress) => {
                if let Err(error) = replaced {
                    return error;
                }
            }
        }
        change_lock.predecessor_runs.store(false, Ordering::Relaxed);
        lift_limit_later(stacks, change_lock).await;
        tracing::info!("the old process has ended");
        std::future::pending().await
    }

    /// Wait until this process has published, take the links and introduction points over, and wait
    /// until the old process has ended.
    async fn replace_old_process(
        &self,
        mut successor: Successor,
        progress: &watch::Sender<Progress>,
    ) -> Result<(), String> {
        let Components { registry, stacks, .. } = &self.components;
        let published = self.wait_until_published(successor.offer.stands_by, progress);
        tokio::select! {
            biased;
            () = self.wait_for_old_process_end() => {}
            published = published => published?,
        }
        if *self.command.borrow() != RunCommand::Serve {
            // This process was told to stop, so it does not take over. The old process keeps its
            // links and introduction points.
            return std::future::pending().await;
        }
        self.links.take_sockets().await;
        // Tell the old process that this process has published, so that the old process ends.
        let notified = successor.published().await;
        if notified.is_err() {
            registry.all().iter().for_each(|shared| shared.service.take_abandoned_points());
        }
        let is_rationed = !successor.shares_links() && !self.has_old_process_ended();
        if is_rationed && stacks.share().is_none() {
            set_guard_share(stacks, Some(GuardShare::New(0)));
        }
        defer_points(registry, false);
        registry.erase_unused_points();
        self.components.added.erase_unused_files();
        progress.send_modify(|progress| progress.takes_over = false);
        match notified {
            Ok(()) => {
                tracing::info!("took over: the old process ends soon");
                // Until it drains, the old process serves the clients that hold its descriptor.
                successor.drains().await;
                set_guard_share(stacks, is_rationed.then_some(GuardShare::Serving));
                tracing::info!("the old process takes no new clients, and drains");
            }
            Err(_) if self.has_old_process_ended() => {
                tracing::warn!("took over: the old process has ended early, as in a crash");
            }
            Err(error) => tracing::warn!("the old process does not answer: {error}"),
        }
        // Wait until the old process has really exited. Even if it does not answer, or has closed
        // the upgrade connection, it may still have clients and keys.
        successor.ended().await;
        while self.is_old_process_connected() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }

    /// Waits until this process has published its descriptors. With `may_skip_publishing`, it is
    /// enough that a service waits only for its cluster.
    async fn wait_until_published(
        &self,
        may_skip_publishing: bool,
        progress: &watch::Sender<Progress>,
    ) -> Result<(), String> {
        let Components { registry, stacks, .. } = &self.components;
        let wait_max = extended_timeout(registry, limits::HANDOVER_PUBLISH_SECONDS_MAX);
        let mut updates = progress.subscribe();
        // `latest.stands_by`: each service is published, or waits only for its cluster.
        let ready =
            updates.wait_for(|latest| latest.ready || may_skip_publishing && latest.stands_by);
        let deadline = tokio::time::Instant::from_std(clock::now()) + wait_max;
        let is_ready = tokio::time::timeout_at(deadline, ready).await.is_ok();
        if !is_ready || !self.wait_for_added_services(deadline).await {
            let seconds = wait_max.as_secs();
            return Err(format!(
                "nothing was published within {seconds} s: the old process goes on"
            ));
        }
        // Wait for the uploads that the rate limit on circuits delays. Meanwhile the old process
        // serves the clients that have its descriptor.
        let uploads_caught_up = async {
            while is_throttled(stacks) {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        let wait_max = Duration::from_secs(limits::HANDOVER_UPLOADS_SECONDS_MAX);
        let _ = tokio::time::timeout(wait_max, uploads_caught_up).await;
        #[cfg(feature = "fault-injection")]
        rustbalance_components::fault::while_unready().await;
        Ok(())
    }
}

/// Forbid every service to publish descriptors if `handed_over`; otherwise lift that ban.
fn set_handed_over(registry: &ServiceRegistry, handed_over: bool) {
    for shared in registry.all().iter().filter(|shared| shared.command() == RunCommand::Serve) {
        let permit = &shared.service.publish_right;
        match handed_over {
            true => permit.withhold(Reason::HandedOver),
            false => permit.give_back(Reason::HandedOver),
        }
    }
}

/// Leave the introduction points of every service to the old process if `is_deferred`; otherwise
/// take them over.
fn defer_points(registry: &ServiceRegistry, is_deferred: bool) {
    registry.all().iter().for_each(|shared| shared.service.set_points_deferred(is_deferred));
}

/// Whether the new process may take over before it has published. It may if no service is
/// configured. It also may if a configured service of this process is not published either: the
/// service waits for its cluster, or has never been reachable.
fn may_take_over_unpublished(registry: &ServiceRegistry) -> bool {
    let served = registry.configured();
    let waits = |shared: &Arc<ServiceShared>| {
        let status = shared.publisher.borrow();
        status.stands_by || !status.is_up
    };
    served.is_empty() || served.iter().any(waits)
}

/// Whether a reload is about to replace a service with a newer generation.
fn is_reloading(registry: &ServiceRegistry) -> bool {
    let serving =
        registry.all().iter().filter(|shared| shared.command() == RunCommand::Serve).count();
    serving > registry.served().len()
}

#[cfg(test)]
mod tests {
    use rustbalance_components::command::RunCommand;
    use rustbalance_components::registry::testing::{registry, service};
    use rustbalance_onion::publish::permit::Reason;

    use super::is_reloading;

    #[test]
    fn a_service_changes_until_its_older_generation_is_told_to_go() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let registry = registry(directory.path());
        let [old, other, new] = [("a", "old"), ("b", "other"), ("a", "new")]
            .map(|(key, name)| service(&registry, key, name));
        registry.add(vec![std::sync::Arc::clone(&old), other]);
        assert!(!is_reloading(&registry));
        registry.add(vec![new]);
        assert!(is_reloading(&registry));
        old.service.publish_right.withhold(Reason::Replaced);
        old.advance_to(RunCommand::HandedOver);
        assert!(!is_reloading(&registry));
    }
}
