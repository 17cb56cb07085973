//! Re-establishes the stored introduction points that no slot takes over after a reload or a
//! restart. A *slot* holds one of the points that an instance publishes. A point has no slot if it
//! was already replaced, or if its slot or its instance no longer exists. Such a point lingers.

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use rustbalance_types::clock;
use rustbalance_types::role::Role;

use super::PointManager;
use super::retry::{PointEvent, RetryState};
use crate::intro_point::store::{GenerationPhase, PointClaim, PointPlace};

impl PointManager {
    /// Establish the inherited points without a slot, for as long as the future is polled. Call it
    /// after the slots have claimed their own points from the store.
    pub(crate) async fn establish_inherited(&self) {
        let mut changes = self.store.changes();
        let mut establishing = FuturesUnordered::new();
        let mut was_yielded = false;
        loop {
            let phase = self.store.phase();
            // In the phase `Yielded`, a newer generation or another process takes the points over.
            // Forget the points that were taken over. Do so in each pass during that phase, and in
            // the first pass after the phase.
            let is_yielded = phase == GenerationPhase::Yielded;
            if is_yielded || was_yielded {
                self.lingering.forget_closed();
            }
            was_yielded = is_yielded;
            while phase == GenerationPhase::Active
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

    /// Whether this instance inherits the stored point at `place`. A point normally stays with the
    /// instance that had it. If that instance is draining or keeps no points any more, the point
    /// goes to one of the instances that descriptors list (`Role::Published`).
    fn inherits(&self, place: &PointPlace) -> bool {
        let mut candidates = self.table.point_holders();
        candidates.retain(|local| !local.is_draining());
        if candidates.iter().any(|local| local.entry.number == place.instance) {
            return place.instance == self.local.entry.number;
        }
        candidates.retain(|local| local.role() == Role::Published);
        let heir = usize::from(place.instance).checked_rem(candidates.len());
        heir.is_some_and(|heir| candidates[heir].number() == self.local.number())
    }

    /// Establishes one inherited point and lets it linger. Ends the point for good if its relay
    /// fails too often, or its time runs out first.
    async fn establish_lingering(&self, claim: PointClaim) {
        let mut retry = RetryState::new();
        while !retry.gives_up_relay() && clock::now() < claim.place().ends {
            let established = async {
                let relay = self.current_relay(&claim)?;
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
