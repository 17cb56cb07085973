//! Runs one instance of a service on one data core. An instance has three jobs: it keeps its
//! introduction points established, decrypts their INTRODUCE2 messages, and serves rendezvous.
//!
//! `node::data_core` creates and runs the instance on the core's own thread, and all the instance's
//! tasks stay there. Each of the three jobs gets only the components of the [`Service`] that it
//! uses.
//!
//! A *slot* keeps one introduction point established. A lingering point has left its slot.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::join_all;
use rand::RngExt as _;
use rustbalance_runtime as runtime;
use rustbalance_tor::stack::CircuitPool;
use rustbalance_types::role::Role;

use crate::admission::accept;
use crate::instance_table::{LocalInstance, Stage};
use crate::intro_point::backlog::Backlog;
use crate::limits;
use crate::point_manager::PointManager;
use crate::rendezvous::session::ServeStream;
use crate::rendezvous::{self, RendezvousContext};
use crate::service::Service;

/// The shortest time between the closing of two points.
const POINT_CLOSE_GAP: Duration = Duration::from_millis(limits::POINT_CLOSE_GAP_MS);

/// One instance of a service.
pub struct Instance {
    service: Arc<Service>,
    /// The instance's entry in the service's instance table, which other cores see too.
    local: Arc<LocalInstance>,
    /// Builds circuits on this core.
    pool: CircuitPool,
}

impl Instance {
    /// Creates the instance for the table entry `local` of `service`. `pool` must belong to the
    /// calling core.
    pub fn new(service: Arc<Service>, local: Arc<LocalInstance>, pool: CircuitPool) -> Instance {
        Instance { service, local, pool }
    }

    /// Runs the instance for as long as the future is polled. `serve` handles the clients' streams.
    /// When the future `leaving` completes, the points close one after another. Clients whose
    /// introduction arrived before that are still served. Dropping the returned future closes the
    /// points as well, but client circuits continue in tasks of their own.
    pub async fn run(self, serve: impl ServeStream, leaving: impl Future<Output = ()>) {
        let waiting_max = match self.service.pow {
            Some(_) => limits::POW_BACKLOG_MAX,
            None => limits::INTRODUCTIONS_WAITING_MAX,
        };
        let load_factor = self.service.table.shared_load_factor();
        let introductions = Backlog::with_limit(waiting_max, load_factor, &self.local.counters);
        // Record that the instance has no open points. After a restart of the core, the table may
        // still say that it has.
        self.local.set_keeps_points(false);
        self.local.set_alive(true);
        let context = Arc::new(RendezvousContext {
            settings: self.service.settings.clone(),
            dispatcher: Arc::clone(&self.service.dispatcher),
            defence: Arc::clone(&self.service.defence),
            local: Arc::clone(&self.local),
            build_times: Default::default(),
        });
        tokio::join!(
            runtime::when_woken(self.keep_points_while_wanted(&introductions, leaving)),
            accept::run(
                self.service.acceptor(),
                &self.service.backlogs,
                &self.local,
                &self.pool,
                &introductions
            ),
            rendezvous::run(context, &self.pool, &serve),
        );
    }

    /// Keeps points established until `leaving` completes. The role `Closed` tells an instance to
    /// have no points. With that role the points close, and new ones open when the role changes.
    async fn keep_points_while_wanted(
        &self,
        introductions: &Arc<Backlog>,
        leaving: impl Future<Output = ()>,
    ) {
        let leaving = leaving.shared();
        loop {
            // Wait until the role is not `Closed`.
            tokio::select! {
                biased;
                () = leaving.clone() => return,
                () = self.local.wait_for_closed_state(false) => {}
            }
            // Done when the instance leaves, or its role becomes `Closed`.
            let closing = async {
                tokio::select! {
                    () = leaving.clone() => {}
                    () = self.local.wait_for_closed_state(true) => {}
                }
            };
            self.local.set_keeps_points(true);
            self.keep_points(introductions, closing).await;
            self.local.set_keeps_points(false);
        }
    }

    /// Keeps the instance's points established until `leaving` completes, then closes them.
    ///
    /// The points close one at a time, interleaved with the points of other closing instances. The
    /// reason is a behaviour of C tor: if a relay gets two DESTROYs at once for circuits with the
    /// same next relay, it forwards the second only when it next sends something to that next
    /// relay. Until then the point acknowledges introductions that never reach us, and each such
    /// client waits for several seconds.
    ///
    /// The points close more slowly if no descriptor lists them any more ([`closes_slowly`]).
    async fn keep_points(&self, introductions: &Arc<Backlog>, leaving: impl Future<Output = ()>) {
        let Service { settings, table, reservations, .. } = &*self.service;
        let points = PointManager::new(
            settings,
            table,
            reservations,
            &self.local,
            &self.pool,
            introductions,
        );
        let slots = usize::from(settings.intro_points_per_instance);
        let leaving = leaving.inspect(|()| {
            // From `Stage::Leaves` on, the instance is being removed. Tell the point store never to
            // establish the instance's points again. If instead the process ends or a reload
            // replaces the service, the points stay stored, and the next process or generation
            // reuses them.
            if self.local.entry.stage() >= Stage::Leaves {
                table.point_store().follow_role(self.local.entry.number, Role::Closed);
            }
        });
        let leaving = leaving.shared();
        let slot_loops = (0..settings.intro_points_per_instance).map(|slot| {
            let inherited = points.inherit(slot);
            let points = Arc::clone(&points);
            let leaving = leaving.clone();
            async move {
                let time_to_close = async {
                    leaving.await;
                    runtime::sleep(self.slot_close_delay(slot.into(), slots)).await;
                };
                tokio::select! {
                    () = points.maintain_slot(slot, inherited) => {}
                    () = time_to_close => {}
                }
            }
        });
        // When a guard is reachable again, let the points that wait after a failure retry at once.
        let end_back_offs = async {
            loop {
                self.pool.guard_is_back().await;
                table.end_back_offs();
            }
        };
        let lingering_loop = async {
            tokio::select! {
                () = end_back_offs => {}
                () = points.establish_inherited() => {}
                () = points.expire_lingering() => {}
                () = leaving.clone() => {}
            }
            while points.close_oldest_lingering() {
                runtime::sleep(self.close_delay(1, slots)).await;
            }
        };
        tokio::join!(join_all(slot_loops), lingering_loop);
    }

    /// Returns the delay before the point of `slot` closes. Each instance has `slots` slots.
    ///
    /// The instances that close at the same speed take turns: they close the points of their first
    /// slots one after another, then those of their second slots, and so on.
    fn slot_close_delay(&self, slot: usize, slots: usize) -> Duration {
        let mut closing = self.service.local_instances().to_vec();
        closing.retain(|local| {
            local.keeps_points() && closes_slowly(local) == closes_slowly(&self.local)
        });
        let rank = closing.iter().position(|local| Arc::ptr_eq(local, &self.local)).unwrap_or(0);
        let count = closing.len().max(1);
        self.close_delay(slot * count + rank, slots * count)
    }

    /// Returns the delay before a point closes. `point_count` is the number of points that close,
    /// and `position` is this point's place in their order.
    fn close_delay(&self, position: usize, point_count: usize) -> Duration {
        let position = u32::try_from(position).unwrap_or(u32::MAX);
        let point_count = point_count.max(1);
        if !closes_slowly(&self.local) {
            return POINT_CLOSE_GAP.saturating_mul(position);
        }
        let point_count = u32::try_from(point_count).unwrap_or(u32::MAX);
        let gap = Duration::from_millis(limits::POINTS_LEAVE_MS_MAX) / point_count;
        let gap = gap.clamp(POINT_CLOSE_GAP, Duration::from_millis(limits::POINT_LEAVE_GAP_MS_MAX));
        // Add jitter, since several services close their points at the same time.
        gap.saturating_mul(position) + gap.mul_f64(rand::rng().random_range(0.0..0.5))
    }
}

/// Whether an instance may close its points slowly: none of them is published, and the process
/// keeps running.
fn closes_slowly(local: &LocalInstance) -> bool {
    local.entry.stage() == Stage::Leaves || local.role() == Role::Closed
}
