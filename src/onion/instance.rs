//! One instance of a service on one data core: its introduction points, the decryption of
//! INTRODUCE2, and the rendezvous that it serves.
//!
//! `app::data_core` makes and runs it on the core's own thread; all its tasks stay there.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::join_all;
use rand::RngExt as _;

use super::backlog::Backlog;
use super::instance_entry::Stage;
use super::points::Points;
use super::role::Role;
use super::service::{Seat, Service};
use super::session::ServeStream;
use super::{introduction, rendezvous};
use crate::limits;
use crate::runtime;
use crate::tor::stack::CircuitPool;

/// Time between the closing of two points.
const POINT_CLOSE_GAP: Duration = Duration::from_millis(limits::POINT_CLOSE_GAP_MS);

/// One instance of a service.
pub struct Instance {
    /// What the cores share.
    service: Arc<Service>,
    /// The instance's seat at it.
    seat: Arc<Seat>,
    /// Circuits of this core.
    pool: CircuitPool,
}

impl Instance {
    /// The instance at this seat of `service`, with the calling core's circuits.
    pub fn new(service: Arc<Service>, seat: Arc<Seat>, pool: CircuitPool) -> Instance {
        Instance { service, seat, pool }
    }

    /// Run for as long as the future is polled. Once `leaving` is done the points close, one after
    /// another; clients whose introduction arrived before that are still served. Dropping the
    /// future closes the points as well; client circuits go on in tasks of their own.
    pub async fn run(self, serve: impl ServeStream, leaving: impl Future<Output = ()>) {
        let introductions = Backlog::new(&self.seat.counters);
        // After a restart of the core: what the run before had is gone.
        self.seat.set_keeps_points(false);
        self.seat.set_alive(true);
        tokio::join!(
            self.keep_points_while_wanted(&introductions, leaving),
            introduction::run(&self.service, &self.seat, &self.pool, &introductions),
            rendezvous::run(&self.service, &self.seat, &self.pool, &serve),
        );
    }

    /// Keep points up until the instance is `leaving`, but for times in which it shall have none.
    async fn keep_points_while_wanted(
        &self,
        introductions: &Arc<Backlog>,
        leaving: impl Future<Output = ()>,
    ) {
        let leaving = leaving.shared();
        loop {
            tokio::select! {
                biased;
                () = leaving.clone() => return,
                () = self.seat.is_to_close(false) => {}
            }
            let closing = async {
                tokio::select! {
                    () = leaving.clone() => {}
                    () = self.seat.is_to_close(true) => {}
                }
            };
            self.seat.set_keeps_points(true);
            self.keep_points(introductions, closing).await;
            self.seat.set_keeps_points(false);
        }
    }

    /// Keep the instance's points up until it is `leaving`, then close them.
    ///
    /// One after another, and in turn with the other instances that do so: a C tor relay that gets
    /// two DESTROYs at once, for circuits with the same next relay, passes the second on only when
    /// it next sends something to that relay. Until then the point acknowledges introductions that
    /// never reach us, and each such client waits for several seconds.
    /// An instance whose points no descriptor names any more takes more time for it.
    async fn keep_points(&self, introductions: &Arc<Backlog>, leaving: impl Future<Output = ()>) {
        let points = Points::new(&self.service, &self.seat, &self.pool, introductions);
        let slots = usize::from(self.service.settings.intro_points_per_instance);
        let leaving = leaving.shared();
        let keepers = (0..slots).map(|slot| {
            let (points, leaving) = (Arc::clone(&points), leaving.clone());
            async move {
                let turn = async {
                    leaving.await;
                    let seats = self.service.seats();
                    let closing = seats
                        .iter()
                        .filter(|one| one.keeps_points() && has_time(one) == has_time(&self.seat));
                    let place = closing.clone().position(|one| Arc::ptr_eq(one, &self.seat));
                    let (count, place) = (closing.count().max(1), place.unwrap_or(0));
                    runtime::sleep(self.close_after(slot * count + place, slots * count)).await;
                };
                tokio::select! {
                    () = points.keep_slot(slot) => {}
                    () = turn => {}
                }
            }
        });
        let replaced = async {
            tokio::select! {
                () = points.expire_lingering() => {}
                () = leaving.clone() => {}
            }
            while points.close_lingering() {
                runtime::sleep(self.close_after(1, slots)).await;
            }
        };
        tokio::join!(join_all(keepers), replaced);
    }

    /// When a point closes whose turn is this among so many, from the moment when all shall close.
    fn close_after(&self, turn: usize, points: usize) -> Duration {
        let (turn, points) = (u32::try_from(turn).unwrap_or(u32::MAX), points.max(1));
        if !has_time(&self.seat) {
            return POINT_CLOSE_GAP.saturating_mul(turn);
        }
        let points = u32::try_from(points).unwrap_or(u32::MAX);
        let gap = Duration::from_millis(limits::POINTS_LEAVE_MS_MAX) / points;
        let gap = gap.clamp(POINT_CLOSE_GAP, Duration::from_millis(limits::POINT_LEAVE_GAP_MS_MAX));
        // Several services close theirs at the same time.
        gap.saturating_mul(turn) + gap.mul_f64(rand::rng().random_range(0.0..0.5))
    }
}

/// Whether an instance has time to close its points, as no descriptor names them: not where the
/// process ends.
fn has_time(seat: &Seat) -> bool {
    seat.entry.stage() == Stage::Leaves || seat.role() == Role::Closed
}
