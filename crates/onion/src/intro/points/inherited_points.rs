//! Re-establishes introduction points that are inherited from before a reload or a restart and have
//! no slot: they were already lingering, or their slot or instance is gone. They stay open (linger)
//! for clients that have an older descriptor. A *slot* is a place for one of the points that an
//! instance publishes.

use std::time::Instant;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use rustbalance_types::role::Role;

use super::Points;
use super::retry::{PointEvent, RetryState};
use crate::intro_point::store::{FormPhase, PointClaim, PointPlace};

impl Points {
    /// Establish the inherited points without a slot, for as long as the future is polled. The
    /// slots claim their own points first.
    pub(crate) async fn keep_inherited(&self) {
        let mut changes = self.store.changes();
        let mut establishing = FuturesUnordered::new();
        let mut has_yielded = false;
        loop {
            let phase = self.store.phase();
            // Release while a newer form or process takes the points over, and once afterwards.
            if std::mem::replace(&mut has_yielded, phase == FormPhase::Yielded) || has_yielded {
                self.lingering.release_closed();
            }
            while phase == FormPhase::Active
                && let Some(claim) = self.store.claim(|place| self.inherits(place))
            {
                claim.linger_at(self.local.entry.number);
                establishing.push(self.establish_lingering(claim));
            }
            tokio::select! {
                _ = changes.changed() => {}
                Some(()) = establishing.next() => {}
            }
        }
    }

    /// Whether this instance inherits the point at `place`. If the point's own instance drains or
    /// holds no points any more, one of the published instances inherits it.
    fn inherits(&self, place: &PointPlace) -> bool {
        let mut locals = self.table.point_holders();
        locals.retain(|local| !local.is_draining());
        if locals.iter().any(|local| local.entry.number == place.instance) {
            return place.instance == self.local.entry.number;
        }
        locals.retain(|local| local.role() == Role::Named);
        let heir = usize::from(place.instance).checked_rem(locals.len());
        heir.is_some_and(|heir| locals[heir].number() == self.local.number())
    }

    async fn establish_lingering(&self, claim: PointClaim) {
        let mut retry = RetryState::new();
        while !retry.gives_up() && Instant::now() < claim.place().ends {
            let established = async {
                let relay = self.relay_of(&claim)?;
                self.establish(None, &claim, &relay).await
            };
            match established.await {
                Ok(point) => return self.linger(claim, point),
                Err(PointEvent::Spent | PointEvent::Yielded) => return,
                Err(event) => retry.apply(event),
            };
            self.back_off(&mut retry).await;
        }
        claim.end();
    }
}
