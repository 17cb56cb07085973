//! Follows the *answer* of one circuit: all that it sends to its client, on any stream, until it
//! has had nothing to send for [`limits::ANSWER_END_SECONDS`]. So a page and its objects are one
//! answer.
//!
//! An answer is *abandoned* if its client leaves while its cells wait for a congested link. It is
//! *complete* if it ends otherwise, and had data. [`crate::pressure`] counts both, and an
//! overloaded link orders the answers by their [`AnswerRank`].

use std::time::{Duration, Instant};

use crate::limits;

/// The operator's verdict on a circuit, the lowest first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum CircuitPreference {
    /// An overloaded link never selects the circuit.
    Banned,
    /// The circuit has no verdict.
    #[default]
    Normal,
    /// An overloaded link selects the circuit before all others.
    Preferred,
}

/// Orders the answers on an overloaded link, by its fields in turn. The highest is selected first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct AnswerRank {
    pub(crate) preference: CircuitPreference,
    /// The verified effort of the client's proof of work.
    pub(crate) effort: u32,
    /// When the circuit began to send after its last pause. The newest has the most patience left.
    pub(crate) began_at: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AnswerStage {
    /// The circuit has no answer.
    None,
    /// The answer has no data yet.
    Begun,
    HasData,
    /// The answer was counted as abandoned. The circuit's other streams may still send.
    Abandoned,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum AnswerSize {
    Large,
    /// All of the answer is queued.
    Small,
}

/// The answer of one circuit.
pub(crate) struct Answer {
    pub(crate) stage: AnswerStage,
    /// Must not change while the circuit waits in an overloaded link's order.
    pub(crate) rank: AnswerRank,
    /// When `rank.preference` becomes normal again.
    pub(crate) preference_until: Instant,
    /// While an overloaded link has selected the answer: as what, and for how many more cells.
    pub(crate) selection: Option<(AnswerSize, u32)>,
    /// The cells that the circuit has sent while it was selected as a large answer.
    selected_cells: u32,
}

impl Answer {
    pub(crate) fn new(effort: u32, now: Instant) -> Answer {
        Answer {
            stage: AnswerStage::None,
            rank: AnswerRank { preference: CircuitPreference::Normal, effort, began_at: now },
            preference_until: now,
            selection: None,
            selected_cells: 0,
        }
    }

    /// Records that the circuit has cells again, after having had nothing to send for `pause`.
    pub(crate) fn resume(&mut self, pause: Duration, now: Instant) {
        if pause >= Duration::from_secs(limits::ANSWER_END_SECONDS) {
            self.begin(now);
        } else if pause >= Duration::from_millis(limits::ANSWER_PAUSE_MS) {
            self.renew_rank(now);
        }
    }

    /// Begins a new answer.
    pub(crate) fn begin(&mut self, now: Instant) {
        self.stage = AnswerStage::Begun;
        self.selection = None;
        self.renew_rank(now);
    }

    /// Records that the link has taken `cells` of the circuit's cells.
    pub(crate) fn note_sent(&mut self, cells: u32) {
        let Some((size, cells_left)) = self.selection else { return };
        self.selection = (cells < cells_left).then(|| (size, cells_left - cells));
        if size == AnswerSize::Large {
            self.selected_cells = self.selected_cells.saturating_add(cells);
            if self.selected_cells >= limits::SELECTED_CELLS_MAX {
                self.rank.effort = 0;
            }
        }
    }

    /// Whether the answer has begun, and was not abandoned.
    pub(crate) fn is_open(&self) -> bool {
        matches!(self.stage, AnswerStage::Begun | AnswerStage::HasData)
    }

    /// Ends a verdict whose time is over.
    pub(crate) fn expire_preference(&mut self, now: Instant) {
        if self.preference_until <= now {
            self.rank.preference = CircuitPreference::Normal;
        }
    }

    fn renew_rank(&mut self, now: Instant) {
        if self.selected_cells < limits::SELECTED_CELLS_MAX {
            self.rank.began_at = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use rustbalance_types::clock;

    use super::{Answer, AnswerSize, Duration};
    use crate::limits::SELECTED_CELLS_MAX;

    #[test]
    fn a_circuit_that_has_had_its_share_rises_neither_by_new_answers_nor_by_its_effort() {
        let start = clock::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut answer = Answer::new(8, start);
        let mut rank_after_half_a_share = |second| {
            answer.selection = Some((AnswerSize::Large, SELECTED_CELLS_MAX));
            answer.note_sent(SELECTED_CELLS_MAX / 2);
            answer.resume(Duration::from_secs(1), at(second));
            answer.begin(at(second));
            (answer.rank.effort, answer.rank.began_at)
        };
        assert_eq!([1, 2].map(&mut rank_after_half_a_share), [(8, at(1)), (0, at(1))]);
    }
}
