//! The publisher's part in proof of work: each period's descriptors name the current seed and
//! effort.

use std::time::Duration;

use super::Publisher;
use super::outside::Now;
use super::timetable::Urgency;
use crate::limits::POW_RENEWAL_GRACE_SECONDS;

impl Publisher {
    /// Give each live period its puzzle, and want a round where that has changed.
    pub(super) fn follow_puzzles(&mut self, now: Now) {
        let Some(pow) = &self.service.pow else { return };
        self.pow.poll(pow, now.instant, now.seconds());
        if self.pow.begins_renewal(pow, self.service.table.swapped_at(), now.instant) {
            let service = &self.service.settings.name;
            tracing::info!(service, "new introduction points, so that clients fetch the puzzle");
            self.service
                .retire_points(now.instant + Duration::from_secs(POW_RENEWAL_GRACE_SECONDS));
        }
        let periods = self.periods.live.iter().map(|live| &live.period.keys);
        let puzzles = self.pow.puzzles(pow, periods, now.instant, now.seconds());
        for (live, puzzle) in self.periods.live.iter_mut().zip(puzzles) {
            let before = std::mem::replace(&mut live.period.keys.puzzle, puzzle);
            // A period that gets its first puzzle waits for a round already.
            if let Some((before, puzzle)) = before.zip(puzzle)
                && before != puzzle
            {
                let is_same_effort = before.effort == puzzle.effort;
                live.want(
                    if is_same_effort { Urgency::Turn } else { Urgency::Access },
                    now.instant,
                );
            }
        }
    }
}
