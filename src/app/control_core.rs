//! The control core: the Tor stack, the publishers, the admin socket, and the order in which
//! things end.
//!
//! Runs on the thread `control`. Nothing on it can stall a data core: they share queues and
//! atomics with it, and no lock that is held across an await.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use tokio::sync::watch;

use super::desk::{Desk, Predecessor, Successor};
use super::order::Order;
use super::parts::Parts;
use super::roster::{Own, ServiceShared};
use super::running::Progress;
use super::vault::storing;
use super::wellness;
use crate::base::state_dir::StateDir;
use crate::limits;
use crate::onion::Publisher;
use crate::onion::fence::Fence;
use crate::onion::remote;
use crate::onion::right::Reason;
use crate::onion::status::{PublisherStatus, ServiceState};
use crate::plane::config::ListenConfig;
use crate::plane::health;
use crate::runtime::{self, CoreId, Driver, pinning};
use crate::tor::stack::CircuitPool;
use crate::tor::{ArtiSettings, OnionClient, TorStack};
use crate::vault::ServiceKeys;

/// What the control core is made with.
pub(super) struct ControlCore {
    /// What runs.
    pub(super) parts: Parts,
    /// What other processes ask of this one, and this one of them.
    pub(super) desk: Arc<Desk>,
    /// The CPU it is pinned to, if any.
    pub(super) cpu: Option<usize>,
    /// arti's configuration.
    pub(super) arti: ArtiSettings,
    /// How long a drain may take.
    pub(super) drain: Duration,
    /// Listeners that wait until the process that has them lets go.
    pub(super) listens: Vec<ListenConfig>,
    /// Where progress goes.
    pub(super) progress: watch::Sender<Progress>,
    /// Tells the data threads to stop.
    pub(super) order: watch::Sender<Order>,
    /// Held until the end, or until another process takes over.
    pub(super) state_dir: Arc<StateDir>,
    /// The process to take over from.
    pub(super) predecessor: Option<Predecessor>,
    /// Whether the state directory is ours: not until the predecessor lets go of it.
    pub(super) owner: watch::Sender<bool>,
}

impl ControlCore {
    /// Start the thread.
    pub(super) fn spawn(self) -> std::io::Result<JoinHandle<()>> {
        std::thread::Builder::new().name("control".to_owned()).spawn(move || self.run())
    }

    /// Run to the end.
    fn run(mut self) {
        if let Some(cpu) = self.cpu
            && let Err(error) = pinning::pin_current_thread(cpu)
        {
            tracing::warn!("{error}; the control core runs unpinned");
        }
        let ended = match Driver::new() {
            Ok(driver) => driver.block_on(self.serve()),
            Err(error) => Err(format!("cannot start the control core: {error}")),
        };
        self.order.send_replace(Order::Stop);
        self.parts.data_cores.join();
        tracing::debug!("released {}", self.state_dir.path().display());
        self.progress.send_modify(|progress| {
            progress.ended = Some(ended.err().unwrap_or_default());
        });
    }

    /// Serve until told to stop, or until something ends it for good.
    async fn serve(&mut self) -> Result<(), String> {
        self.parts.cores.group.enter(CoreId::CONTROL);
        self.watch_backends();
        let mut order = self.parts.order.clone();
        tokio::select! {
            () = self.parts.cores.all_up() => {}
            _ = order.wait_for(|order| *order != Order::Serve) => return Ok(()),
        }
        let predecessor = self.predecessor.take();
        if let Some(predecessor) = &predecessor {
            self.progress.send_modify(|progress| progress.takes_over = true);
            tokio::select! {
                () = self.desk.begin(predecessor) => {}
                _ = order.wait_for(|order| *order != Order::Serve) => return Ok(()),
            }
        }
        let Parts { cores, stacks, roster, daemons, fronts, memory, turbo, cluster, hydra, .. } =
            &self.parts;
        let stack = TorStack::new(&self.arti, stacks.plan(), stacks.share())
            .map_err(|error| error.to_string())?;
        let replace = predecessor.is_some();
        let mut admin = std::pin::pin!(self.desk.serve(self.owner.subscribe(), replace));
        let onionbalance = self.desk.serve_onionbalance(self.owner.subscribe(), replace);
        let dashboard = self.desk.serve_dashboard(self.owner.subscribe(), replace);
        let publish = self.publish(Arc::clone(&stack), predecessor);
        let watch = self.watch_progress();
        let drained = async {
            let _ = order.wait_for(|order| *order != Order::Serve).await;
            fronts.end();
            self.serve_latecomers(order.clone()).await;
            let streams = async {
                self.drain_streams(order.clone()).await;
                self.drain_daemons(order.clone()).await;
            };
            // Another node publishes without this one's points meanwhile.
            futures::future::join(streams, cluster.end()).await;
        };
        let mut owner = self.owner.subscribe();
        let be_node = async {
            if owner.wait_for(|owner| *owner).await.is_ok() {
                cluster.begin(replace);
            }
            cluster.run(roster, hydra).await;
        };
        let number_of_daemons = turbo.follow_daemons(fronts);
        let (end_daemons, daemons_end) = watch::channel(false);
        let owner = self.owner.subscribe();
        let daemons = daemons.run(&stack, owner, self.parts.order.clone(), daemons_end);
        let mut daemons = std::pin::pin!(daemons);
        let ended = tokio::select! {
            ended = publish => ended,
            error = stack.watch_protocols() => Err(error.to_string()),
            () = watch => Ok(()),
            () = memory.watch(roster, fronts, cores, stack.queue_quota()) => Ok(()),
            () = turbo.run() => Ok(()),
            () = super::defence::watch_outages(&self.parts) => Ok(()),
            () = be_node => Ok(()),
            () = number_of_daemons => Ok(()),
            () = cores.group.watch_lag() => Ok(()),
            error = &mut admin => Err(error),
            () = onionbalance => Ok(()),
            () = dashboard => Ok(()),
            () = drained => Ok(()),
            () = daemons.as_mut() => Ok(()),
        };
        end_daemons.send_replace(true);
        daemons.await;
        stack.store_state();
        ended
    }

    /// Check the backends of every service and look their names up, from the moment it comes: that
    /// needs no Tor, and is done before the first client can come.
    fn watch_backends(&self) {
        let roster = Arc::clone(&self.parts.roster);
        runtime::spawn(async move {
            let watch = |service: Arc<ServiceShared>| {
                runtime::spawn(health::watch(Arc::downgrade(&service.plane)));
                futures::future::ready(())
            };
            roster.for_each(watch).await;
        });
    }

    /// Get a directory, give the stack to the data cores, take over from the process that runs, if
    /// one does, and publish.
    async fn publish(
        &self,
        stack: Arc<TorStack>,
        predecessor: Option<Predecessor>,
    ) -> Result<(), String> {
        let Parts { bootstrap, stacks, roster, visits, .. } = &self.parts;
        let tell = |progress| bootstrap.note(progress);
        // From the first directory on: circuits are asked for only when the share is known.
        let apart = async {
            if stacks.count() > 1 {
                stack.keep_guards_apart().await;
            }
            std::future::pending::<()>().await;
        };
        let apart = async {
            futures::future::join(apart, stack.keep_directory()).await;
        };
        let mut apart = std::pin::pin!(apart);
        tokio::select! {
            () = stack.watch_bootstrap(tell) => {}
            () = &mut apart => {}
            done = stack.bootstrap() => done.map_err(|error| error.to_string())?,
        }
        bootstrap.note_directory();
        stack.bind_guards();
        // arti writes them once a minute: a process that is killed before has the same ones again.
        stack.store_state();
        stacks.enter(0, &stack);
        let pool = stack.circuit_pool().map_err(|error| error.to_string())?;
        // From now on: a process that takes over has to have their points as well.
        let guests = roster.for_each(|service| bring_guests(service, pool.clone()));
        let mut guests = std::pin::pin!(guests);
        let successor = tokio::select! {
            successor = self.take_over(predecessor) => successor?,
            () = &mut guests => None,
            () = &mut apart => None,
        };
        bootstrap.wait_for(None);
        let client = OnionClient::new(&pool, &self.arti).map_err(|error| error.to_string())?;
        visits.enter(CoreId::CONTROL, client);
        let attended = roster.for_each(|service| self.attend(service, stack.clone(), pool.clone()));
        let settled = async {
            match successor {
                Some(successor) => self.desk.settle(successor, &self.progress).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = futures::future::join3(attended, guests, apart) => Ok(()),
            error = settled => Err(error),
        }
    }

    /// Publish a service until it is told to leave; then wait until its clients have left.
    async fn attend(&self, service: Arc<ServiceShared>, stack: Arc<TorStack>, pool: CircuitPool) {
        let Some(own) = service.take_own() else { return };
        let latecomers = async {
            service.told(Order::HandedOver).await;
            // Clients that hold an older descriptor still come to the points in it.
            let _ = tokio::time::timeout(self.drain, service.told(Order::Drain)).await;
        };
        let Parts { stacks, memory, vault, cluster, hydra, .. } = &self.parts;
        hydra.settle(&service);
        let fence = cluster.fence(&service);
        tokio::select! {
            () = cluster.attend(&service) => {}
            () = storing::keep(&service, vault) => {}
            () = publish_one(&service, own, fence, stack, pool) => {}
            () = hydra.watch(&service) => {}
            () = wellness::watch(&service, stacks, &memory.overload) => {}
            () = latecomers => {}
        }
        let replaced = service.order() == Order::HandedOver;
        service.tell(Order::Drain);
        let all_left = async {
            while service.service.is_busy() || service.service.open_circuits() > 0 {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        match replaced {
            // Another form of the address serves on, so open streams are not cut.
            true => all_left.await,
            false => drop(tokio::time::timeout(self.drain, all_left).await),
        }
        service.service.close_circuits();
        service.tell(Order::Stop);
        self.parts.roster.remove(&service);
        match replaced {
            true => tracing::debug!(service = service.name(), "its older form has ended"),
            false => tracing::info!(service = service.name(), "the service has ended"),
        }
    }

    /// Take over from the process that runs, if one does. The state directory is ours afterwards,
    /// and the counters of the services are those that were published last.
    async fn take_over(
        &self,
        predecessor: Option<Predecessor>,
    ) -> Result<Option<Successor>, String> {
        let Some(predecessor) = predecessor else { return Ok(None) };
        self.parts.bootstrap.wait_for(Some("about to take over"));
        let successor = self.desk.take_over(predecessor).await?;
        self.owner.send_replace(true);
        super::clients::read_all(&self.parts.roster);
        for error in self.parts.fronts.take_over(&self.listens) {
            // Clients over Tor, and of all other listeners, are served all the same.
            tracing::error!("{error}; free the address, and SIGHUP tries again");
        }
        Ok(Some(successor))
    }

    /// Keep `progress` true, for as long as the future is polled.
    async fn watch_progress(&self) {
        let mut bootstrap = self.parts.bootstrap.subscribe();
        let mut roster = self.parts.roster.subscribe();
        loop {
            roster.mark_unchanged();
            let served = self.parts.roster.served();
            let mut publishers: Vec<_> =
                served.iter().map(|service| service.publisher.subscribe()).collect();
            let onions: Vec<_> = served.iter().map(|service| service.onion.clone()).collect();
            let waiting_for = bootstrap.borrow_and_update().clone();
            let states: Vec<PublisherStatus> =
                publishers.iter_mut().map(|one| one.borrow_and_update().clone()).collect();
            self.progress.send_if_modified(|progress| {
                let before = progress.clone();
                progress.onions.clone_from(&onions);
                progress.ready |= !states.is_empty() && states.iter().all(|one| one.is_up);
                // A process without a service cannot take over from one that may have some.
                progress.stands_by |= (!states.is_empty() || *self.owner.borrow())
                    && states.iter().all(|one| one.is_up || one.stands_by);
                let worst = states.iter().find(|one| one.state != ServiceState::Ready);
                progress.state = worst.map_or(ServiceState::Ready, |one| one.state);
                progress.text = waiting_for
                    .clone()
                    .or_else(|| worst.and_then(|one| one.reason.clone()))
                    .unwrap_or_default();
                *progress != before
            });
            let changed = publishers.iter_mut().map(|one| one.changed().boxed());
            // There may be no service yet: its keys come from another node.
            let never = futures::future::pending().boxed();
            tokio::select! {
                _ = bootstrap.changed() => {}
                _ = roster.changed() => {}
                _ = futures::future::select_all(changed.chain([never])) => {}
            }
        }
    }

    /// After a hand-over, go on for as long as a drain may take: clients that hold an older
    /// descriptor still come to the points in it.
    async fn serve_latecomers(&self, mut order: watch::Receiver<Order>) {
        if *order.borrow() != Order::HandedOver {
            return;
        }
        self.progress.send_modify(|progress| progress.handed_over = true);
        let told_more = order.wait_for(|order| *order >= Order::Drain);
        if tokio::time::timeout(self.drain, told_more).await.is_err() {
            self.order.send_modify(|order| *order = (*order).max(Order::Drain));
        }
    }

    /// Wait until no client is served any more and the links have been quiet for a moment, or the
    /// deadline, or the order to stop. Quiet, because a stream that has closed may still have cells
    /// in its circuit's queue, which go out as the client acknowledges others.
    async fn drain_streams(&self, mut order: watch::Receiver<Order>) {
        let deadline = Instant::now() + self.drain;
        tokio::select! {
            () = self.clients_leave(deadline) => {}
            _ = order.wait_for(|order| *order == Order::Stop) => {}
        }
    }

    /// After the last stream, a daemon still has cells in its circuits' queues, as our links have.
    async fn drain_daemons(&self, mut order: watch::Receiver<Order>) {
        if !self.parts.daemons.numbers().is_empty() {
            let quiet = Duration::from_millis(limits::DRAIN_QUIET_MS);
            let stop = order.wait_for(|order| *order == Order::Stop);
            let _ = tokio::time::timeout(quiet, stop).await;
        }
    }

    /// See [`Self::drain_streams`].
    async fn clients_leave(&self, deadline: Instant) {
        let busy = || {
            let services = self.parts.roster.all();
            services.iter().any(|one| one.service.is_busy()) || self.parts.fronts.handoff.is_busy()
        };
        let sent = || -> u64 {
            let links = self.parts.cores.group.links();
            links.iter().map(|link| link.bytes_out.load(Ordering::Relaxed)).sum()
        };
        let quiet = Duration::from_millis(limits::DRAIN_QUIET_MS);
        let (mut before, mut since) = (sent(), Instant::now());
        while Instant::now() < deadline {
            let now = sent();
            if busy() || now.abs_diff(before) > limits::DRAIN_QUIET_BYTES {
                (before, since) = (now, Instant::now());
            } else if since.elapsed() >= quiet || self.parts.cores.group.links().is_empty() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

/// Publish one service, for as long as the future is polled. A service that replaces another form
/// of itself publishes once it has points; the old form serves on until then.
async fn publish_one(
    service: &ServiceShared,
    own: Own,
    fence: Option<Arc<dyn Fence>>,
    stack: Arc<TorStack>,
    pool: CircuitPool,
) {
    let Own { mut revisions, mut replaces } = own;
    if !replaces.is_empty() {
        has_points(service).await;
        can_publish(service).await;
        for old in &replaces {
            old.service.publish_right.withhold(Reason::Replaced);
        }
    }
    // Another process, or another form, may have published since they were read.
    if let Err(error) = revisions.reload() {
        tracing::warn!("{error}");
    }
    let onion = Arc::clone(&service.service);
    let (publisher, mut status) = Publisher::new(onion, service.keys.subscribe(), revisions);
    let publisher = publisher.beside(fence);
    let forward = async {
        while status.changed().await.is_ok() {
            let now = status.borrow_and_update().clone();
            if now.is_up {
                replaces.drain(..).for_each(|old| old.tell(Order::HandedOver));
            }
            service.publisher.send_replace(now);
        }
    };
    futures::future::join(publisher.run(stack, pool), forward).await;
}

/// Wait until there is something to publish with: a form that comes while the keys are locked has
/// nothing, and the older form publishes on with the credentials that it has.
async fn can_publish(service: &ServiceShared) {
    let has_some = |keys: &Arc<ServiceKeys>| match &**keys {
        ServiceKeys::Locked(locked) => locked.stored.is_some(),
        _ => true,
    };
    // The sender is the service's.
    let _ = service.keys.subscribe().wait_for(has_some).await;
}

/// Bring the points of a service's instances elsewhere, until it is told to leave.
async fn bring_guests(service: Arc<ServiceShared>, pool: CircuitPool) {
    tokio::select! {
        // Ends at once where there are none.
        () = remote::keep(&service.service, &pool) => {}
        () = service.told(Order::HandedOver) => {}
    }
}

/// Wait until every instance has an introduction point, or some have and it has been long enough.
async fn has_points(service: &ServiceShared) {
    let longest = Instant::now() + Duration::from_secs(limits::HANDOVER_POINTS_SECONDS_MAX);
    let enough = || match Instant::now() < longest {
        true => service.service.has_points_everywhere(),
        false => service.service.has_points(),
    };
    while !enough() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
