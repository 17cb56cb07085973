//! One instance of a service on one data core: its introduction points, the decryption of
//! INTRODUCE2, and the rendezvous that it serves.
//!
//! `node::data_core` makes and runs it on the core's own thread; all its tasks stay there. Each of
//! the three jobs gets only the components of the [`Service`] that it uses.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::join_all;
use rand::RngExt as _;
use rustbalance_runtime as runtime;
use rustbalance_tor::stack::CircuitPool;
use rustbalance_types::role::Role;

use crate::intro::accept;
use crate::intro::points::Points;
use crate::intro_point::backlog::Backlog;
use crate::limits;
use crate::rendezvous::session::ServeStream;
use crate::rendezvous::{self, RendezvousContext};
use crate::service::Service;
use crate::table::{LocalInstance, Stage};

const POINT_CLOSE_GAP: Duration = Duration::from_millis(limits::POINT_CLOSE_GAP_MS);

/// One instance of a service.
pub struct Instance {
    service: Arc<Service>,
    local: Arc<LocalInstance>,
    /// Circuits of this core.
    pool: CircuitPool,
}

impl Instance {
    /// The instance `local` of `service`, with the calling core's circuits.
    pub fn new(service: Arc<Service>, local: Arc<LocalInstance>, pool: CircuitPool) -> Instance {
        Instance { service, local, pool }
    }

    /// Run for as long as the future is polled. Once `leaving` is done the points close, one after
    /// another; clients whose introduction arrived before that are still served. Dropping the
    /// future closes the points as well; client circuits go on in tasks of their own.
    pub async fn run(self, serve: impl ServeStream, leaving: impl Future<Output = ()>) {
        let introductions = match self.service.pow {
            Some(_) => Backlog::with_limit(limits::POW_BACKLOG_MAX, &self.local.counters),
            None => Backlog::new(&self.local.counters),
        };
        // Reset the flag: after a restart of the core, the points of the previous run are gone.
        self.local.set_keeps_points(false);
        self.local.set_alive(true);
        let context = Arc::new(RendezvousContext {
            settings: self.service.settings.clone(),
            dispatcher: Arc::clone(&self.service.dispatcher),
            defence: Arc::clone(&self.service.defence),
            local: Arc::clone(&self.local),
        });
        tokio::join!(
            self.keep_points_while_wanted(&introductions, leaving),
            accept::run(self.service.acceptor(), &self.local, &self.pool, &introductions),
            rendezvous::run(context, &self.pool, &serve),
        );
    }

    /// Keep points up until the instance is `leaving`, except while its role is `Closed`.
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

    /// Keep the instance's points up until it is `leaving`, then close them.
    ///
    /// The points close one at a time, interleaved with the points of other closing instances. If a
    /// C tor relay gets two DESTROYs at once for circuits with the same next relay, it passes the
    /// second on only when it next sends something to that relay. Until then the point acknowledges
    /// introductions that never reach us, and each such client waits for several seconds. An
    /// instance whose points are no longer published closes them more slowly.
    async fn keep_points(&self, introductions: &Arc<Backlog>, leaving: impl Future<Output = ()>) {
        let Service { settings, table, reservations, .. } = &*self.service;
        let points =
            Points::new(settings, table, reservations, &self.local, &self.pool, introductions);
        let slots = usize::from(settings.intro_points_per_instance);
        let leaving = leaving.inspect(|()| {
            // The points of a removed instance end for good. If the process ends or a reload
            // replaces the service, the points stay stored for the successor.
            if self.local.entry.stage() >= Stage::Leaves {
                table.form_points().follow_role(self.local.entry.number, Role::Closed);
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
                    let locals = self.service.local_instances();
                    let closing = locals.iter().filter(|local| {
                        local.keeps_points() && closes_slowly(local) == closes_slowly(&self.local)
                    });
                    let rank = closing.clone().position(|local| Arc::ptr_eq(local, &self.local));
                    let count = closing.count().max(1);
                    let rank = rank.unwrap_or(0);
                    let position = usize::from(slot) * count + rank;
                    runtime::sleep(self.close_delay(position, slots * count)).await;
                };
                tokio::select! {
                    () = points.maintain_slot(slot, inherited) => {}
                    () = time_to_close => {}
                }
            }
        });
        let end_back_offs = async {
            loop {
                self.pool.guard_is_back().await;
                table.end_back_offs();
            }
        };
        let lingering = async {
            tokio::select! {
                () = end_back_offs => {}
                () = points.keep_inherited() => {}
                () = points.expire_lingering() => {}
                () = leaving.clone() => {}
            }
            while points.close_lingering() {
                runtime::sleep(self.close_delay(1, slots)).await;
            }
        };
        tokio::join!(join_all(slot_loops), lingering);
    }

    /// Returns the delay before a point closes. `points` is the number of points that close, and
    /// `position` is this point's place in their order.
    fn close_delay(&self, position: usize, points: usize) -> Duration {
        let position = u32::try_from(position).unwrap_or(u32::MAX);
        let points = points.max(1);
        if !closes_slowly(&self.local) {
            return POINT_CLOSE_GAP.saturating_mul(position);
        }
        let points = u32::try_from(points).unwrap_or(u32::MAX);
        let gap = Duration::from_millis(limits::POINTS_LEAVE_MS_MAX) / points;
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
