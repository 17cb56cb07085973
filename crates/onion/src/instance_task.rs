//! Runs one instance of a service on one data core. An instance has three jobs: it keeps its
//! introduction points established, decrypts their INTRODUCE2 messages, and serves rendezvous.
//!
//! `node::data_core` creates and runs the instance on the core's own thread, and all the instance's
//! tasks stay there. Each of the three jobs gets only the components of the [`Service`] that it
//! uses.
//!
//! A *slot* keeps one introduction point established. A lingering point has left its slot.

mod close_delay;

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::join_all;
use rustbalance_runtime as runtime;
use rustbalance_tor::engine::ServiceKey;
use rustbalance_tor::stack::CircuitPool;
use rustbalance_types::role::Role;

use crate::admission::accept;
use crate::instance_table::{LocalInstance, Stage};
use crate::intro_point::backlog::Backlog;
use crate::limits;
use crate::point_manager::{PointManager, SlotPoint};
use crate::rendezvous::session::ServeStream;
use crate::rendezvous::{self, RendezvousContext};
use crate::service::Service;

/// Runs one instance of a service.
pub struct InstanceTask {
    service: Arc<Service>,
    /// The instance's entry in the service's instance table, which other cores see too.
    local: Arc<LocalInstance>,
    /// Builds circuits on this core.
    pool: CircuitPool,
}

impl InstanceTask {
    /// Creates the instance for the table entry `local` of `service`. `pool` must belong to the
    /// calling core.
    pub fn new(
        service: Arc<Service>,
        local: Arc<LocalInstance>,
        pool: CircuitPool,
    ) -> InstanceTask {
        InstanceTask { service, local, pool }
    }

    /// Runs the instance for as long as the future is polled. `serve` handles the clients' streams.
    /// When the future `leaving` completes, the points close one after another. Clients whose
    /// introduction arrived before that are still served. Dropping the returned future closes the
    /// points as well, but client circuits continue in tasks of their own.
    pub async fn run(self, serve: impl ServeStream, leaving: impl Future<Output = ()>) {
        let introductions = self.new_backlog();
        // Record that the instance has no open points. After a restart of the core, the table may
        // still say that it has.
        self.local.set_keeps_points(false);
        self.local.set_alive(true);
        let context = Arc::new(RendezvousContext {
            service_key: ServiceKey::named(&self.service.settings.name),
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

    /// Creates the queue of INTRODUCE2 messages that wait for decryption.
    fn new_backlog(&self) -> Arc<Backlog> {
        let waiting_max = match self.service.pow {
            Some(_) => limits::POW_BACKLOG_MAX,
            None => limits::INTRODUCTIONS_WAITING_MAX,
        };
        let load_factor = self.service.table.shared_load_factor();
        Backlog::with_limit(waiting_max, load_factor, &self.local.counters)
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

    /// Keeps the instance's points established until `closing` completes, then closes them one at
    /// a time, at the delays of [`close_delay`].
    async fn keep_points(&self, introductions: &Arc<Backlog>, closing: impl Future<Output = ()>) {
        let Service { settings, table, reservations, .. } = &*self.service;
        let points = PointManager::new(
            settings,
            table,
            reservations,
            &self.local,
            &self.pool,
            introductions,
        );
        let closing = closing.inspect(|()| self.forget_points_if_removed()).shared();
        let slots = (0..settings.intro_points_per_instance)
            .map(|slot| self.keep_slot(&points, slot, points.inherit(slot), closing.clone()));
        tokio::join!(join_all(slots), self.keep_lingering(&points, closing.clone()));
    }

    /// Keeps a point in `slot`, at first the `inherited` one, until its turn to close has come.
    async fn keep_slot(
        &self,
        points: &PointManager,
        slot: u8,
        inherited: Option<SlotPoint>,
        closing: impl Future<Output = ()>,
    ) {
        let turn_to_close = async {
            closing.await;
            runtime::sleep(close_delay::of_slot(&self.service, &self.local, slot)).await;
        };
        tokio::select! {
            () = points.maintain_slot(slot, inherited) => {}
            () = turn_to_close => {}
        }
    }

    /// Tends the lingering points until `closing` completes, then closes them, the oldest first.
    async fn keep_lingering(&self, points: &Arc<PointManager>, closing: impl Future<Output = ()>) {
        tokio::select! {
            () = self.retry_when_a_guard_is_back() => {}
            () = points.establish_inherited() => {}
            () = points.expire_lingering() => {}
            () = closing => {}
        }
        while points.close_oldest_lingering() {
            runtime::sleep(close_delay::of_lingering(&self.service, &self.local)).await;
        }
    }

    /// Lets the points that wait after a failure retry as soon as a guard is reachable again.
    async fn retry_when_a_guard_is_back(&self) {
        loop {
            self.pool.guard_is_back().await;
            self.service.table.end_back_offs();
        }
    }

    /// If the instance is being removed, tells the point store never to establish its points again.
    /// If the process ends or a reload replaces the service, they stay stored for the next one.
    /// Points that a frontend may still list stay too, and linger at the instance's successor.
    fn forget_points_if_removed(&self) {
        if self.local.entry.stage() >= Stage::Leaves && !self.service.settings.has_frontend() {
            self.service.table.point_store().follow_role(self.local.entry.number, Role::Closed);
        }
    }
}
