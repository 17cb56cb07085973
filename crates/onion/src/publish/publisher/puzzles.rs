//! The publisher's part in proof of work: sets the *puzzle* (the seed and the suggested effort)
//! that each time period's descriptors state. The descriptors have a puzzle even if only other
//! nodes of the cluster have proof of work.

use super::Publisher;
use super::now::Now;
use super::timetable::Urgency;
use crate::puzzle::Puzzle;

impl Publisher {
    /// Sets the puzzle of each *live* period, that is, each period whose descriptors are published.
    /// If a puzzle has changed, requests a round of new descriptors for its period.
    pub(super) fn follow_puzzles(&mut self, now: Now) {
        let puzzles = self.own_puzzles(now).unwrap_or_else(|| self.puzzles_of_other_nodes(now));
        for (live, puzzle) in self.periods.live.iter_mut().zip(puzzles) {
            let before = std::mem::replace(&mut live.period.keys.puzzle, puzzle);
            // A period without a previous puzzle is new, so its round is already requested.
            if let Some((before, puzzle)) = before.zip(puzzle)
                && before != puzzle
            {
                // A new seed is published at the normal rate, a new effort sooner.
                let is_same_effort = before.effort == puzzle.effort;
                live.request_round(
                    if is_same_effort { Urgency::Paced } else { Urgency::AccessChange },
                    now.instant,
                );
                self.partition_probe.note_change(now.instant);
            }
        }
    }

    /// Whether descriptors suggest an effort above 0. If so, a change of the introduction points
    /// may mean that some node has replaced its points because of a flood.
    pub(super) fn is_effort_suggested(&self) -> bool {
        let mut puzzles = self.periods.live.iter().filter_map(|live| live.period.keys.puzzle);
        puzzles.any(|puzzle| puzzle.effort > 0)
    }

    /// The puzzle of each live period; `None` if the service has no proof of work on this node.
    fn own_puzzles(&mut self, now: Now) -> Option<Vec<Option<Puzzle>>> {
        let pow = self.service.pow.as_ref()?;
        let has_all_keys = self.periods.missing_credentials().is_none();
        self.pow.poll(
            &self.service.settings,
            &self.service.table,
            pow,
            has_all_keys,
            now.instant,
            now.seconds(),
        );
        let periods = self.periods.live.iter().map(|live| &live.period.keys);
        Some(self.pow.puzzles(pow, periods, now.instant, now.seconds()))
    }

    /// The puzzle of each live period, for a node that has no proof of work itself. Every entry is
    /// `None` if no other node has proof of work either.
    fn puzzles_of_other_nodes(&mut self, now: Now) -> Vec<Option<Puzzle>> {
        let effort = self.service.table.cluster_terms().pow_effort;
        let periods = self.periods.live.iter().map(|live| &live.period.keys);
        let puzzles: Vec<Option<Puzzle>> =
            periods.map(|keys| Puzzle::current(keys, effort?, now.seconds())).collect();
        let seed_time_left =
            puzzles.iter().flatten().map(|puzzle| puzzle.time_until_next_seed(now.seconds())).min();
        self.seed_ends_at = seed_time_left.map(|left| now.instant + left);
        puzzles
    }
}
