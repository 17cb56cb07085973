//! Keeps the idle one-hop circuits of introduction points open, in single onion mode.
//!
//! A relay mistakes an idle one-hop circuit for a leftover of a directory request. The circuit is
//! closed once the relay has sent no cell on the link for a minute (C tor,
//! `circuit_expire_old_circuits_serverside`). Padding does not count. So this module makes the
//! relay send a cell at intervals. A *keepalive* is a CREATE_FAST on the same link, which the relay
//! answers; the circuit that it creates is closed at once.
//!
//! Each point's circuit has a keepalive task on the circuit's core. The tasks of one link share the
//! time of the next keepalive, so the number of keepalives does not grow with the number of points.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use rustbalance_runtime::{self as runtime, time};
use rustbalance_types::sync::Mutex;
use tor_proto::channel::{Channel, UniqId};
use tor_proto::client::circuit::CircParameters;

use super::pending_tunnel;
use crate::limits;

const INTERVAL: Duration = Duration::from_secs(limits::DIRECT_KEEPALIVE_SECONDS);

/// The keepalive schedule of each link that has a circuit to keep open.
#[derive(Default)]
pub(super) struct Keepalives(Mutex<HashMap<UniqId, Weak<Schedule>>>);

/// When a link's next keepalive is due.
pub(super) struct Schedule(Mutex<Instant>);

impl Keepalives {
    /// Returns the schedule of `link`, and creates it if the link has none.
    pub(super) fn schedule(&self, link: UniqId) -> Arc<Schedule> {
        let mut schedules = self.0.lock();
        schedules.get(&link).and_then(Weak::upgrade).unwrap_or_else(|| {
            schedules.retain(|_, schedule| schedule.strong_count() > 0);
            let schedule = Arc::new(Schedule(Mutex::new(time::cached_now() + INTERVAL)));
            schedules.insert(link, Arc::downgrade(&schedule));
            schedule
        })
    }
}

impl Schedule {
    /// Send a keepalive whenever one is due, unless another task of the link has claimed it. The
    /// task then waits for the answer, so it leaves at most one circuit pending at a silent relay.
    pub(super) async fn run(&self, channel: &Arc<Channel>, params: &CircParameters) {
        loop {
            match self.claim(time::cached_now()) {
                Err(due) => runtime::sleep_until(due).await,
                Ok(()) => {
                    let Some(pending) = pending_tunnel(channel).await else { continue };
                    // Ignore the result: a refusal is also a cell from the relay.
                    drop(Box::pin(pending.create_firsthop_fast(params.clone())).await);
                }
            }
        }
    }

    /// Claim the keepalive that is due at `now`. If none is due, the error is the time of the next
    /// one.
    fn claim(&self, now: Instant) -> Result<(), Instant> {
        let mut due = self.0.lock();
        if now < *due {
            return Err(*due);
        }
        *due = now + INTERVAL;
        Ok(())
    }
}
