//! Keeps the idle one-hop circuits of introduction points open, in single onion mode.
//!
//! A relay mistakes such a circuit for that of a finished directory request, and closes it once the
//! relay has sent no cell on the link for a minute (C tor,
//! `circuit_expire_old_circuits_serverside`). Padding does not count. So the link gets a
//! CREATE_FAST at intervals, which the relay answers, and that circuit is closed at once.
//!
//! Each point's circuit has a keepalive task on the circuit's core. The tasks of one link share the
//! time of the next keepalive, so the number of keepalives does not grow with the number of points.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use rustbalance_runtime::{self as runtime, time};
use tor_proto::channel::{Channel, UniqId};
use tor_proto::client::circuit::CircParameters;

use super::pending_tunnel;
use crate::limits;

const INTERVAL: Duration = Duration::from_secs(limits::DIRECT_KEEPALIVE_SECONDS);

/// The keepalive schedule of each link that has a circuit to keep open.
#[derive(Default)]
pub(super) struct Keepalives(Mutex<HashMap<UniqId, Weak<Schedule>>>);

/// When a link's next keepalive is due.
struct Schedule(Mutex<Instant>);

impl Keepalives {
    /// Returns a task that sends keepalives on `channel` until `closed` resolves.
    pub(super) fn until<Closed: Future<Output = ()>>(
        &self,
        closed: Closed,
        channel: Arc<Channel>,
        params: CircParameters,
    ) -> impl Future<Output = ()> + use<Closed> {
        let schedule = self.schedule(channel.unique_id());
        async move {
            tokio::select! {
                () = closed => {}
                () = schedule.run(&channel, &params) => {}
            }
        }
    }

    fn schedule(&self, link: UniqId) -> Arc<Schedule> {
        let mut schedules = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        schedules.get(&link).and_then(Weak::upgrade).unwrap_or_else(|| {
            schedules.retain(|_, schedule| schedule.strong_count() > 0);
            let schedule = Arc::new(Schedule(Mutex::new(time::now() + INTERVAL)));
            schedules.insert(link, Arc::downgrade(&schedule));
            schedule
        })
    }
}

impl Schedule {
    /// Send each keepalive that no other task sends first. A task waits for the relay's answer, so
    /// a silent relay holds one unanswered circuit for each task at most.
    async fn run(&self, channel: &Arc<Channel>, params: &CircParameters) {
        loop {
            match self.take(time::now()) {
                Err(due) => runtime::sleep_until(due).await,
                Ok(()) => {
                    let Some(pending) = pending_tunnel(channel).await else { continue };
                    // A refusal serves as well: the relay has sent a cell.
                    drop(Box::pin(pending.create_firsthop_fast(params.clone())).await);
                }
            }
        }
    }

    /// Claim the keepalive that is due at `now`. If none is due, the error is the time of the next
    /// one.
    fn take(&self, now: Instant) -> Result<(), Instant> {
        let mut due = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if now < *due {
            return Err(*due);
        }
        *due = now + INTERVAL;
        Ok(())
    }
}
