//! Follows the *answer* of one circuit: all that it sends to its client, on any stream, until it
//! has had nothing to send for [`limits::ANSWER_END_SECONDS`]. So a page and its objects are one
//! answer.
//!
//! An answer is *abandoned* if its client leaves while its cells wait for a congested link. It is
//! *complete* if it ends otherwise, and had data. [`crate::pressure`] counts both, and an
//! overloaded service orders its answers by their [`AnswerRank`].

use std::time::{Duration, Instant};

use sha2::{Digest as _, Sha256};

use crate::limits;

/// Identifies an onion service, also in the next process of an upgrade. The services have equal
/// shares of a congested link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ServiceKey(pub [u8; 8]);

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

/// The facts about a client's introduction that give its first answer a rank.
#[derive(Clone, Copy, Debug)]
pub struct ClientArrival {
    /// The service that the client visits.
    pub service: ServiceKey,
    /// When the introduction arrived.
    pub at: Instant,
    /// The verified effort of the client's proof of work; 0 without one.
    pub effort: u32,
}

/// Orders the answers on an overloaded link, by its fields in turn. The highest is selected first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct AnswerRank {
    pub(crate) preference: CircuitPreference,
    /// The verified effort of the client's proof of work.
    pub(crate) effort: u32,
    /// When the client began to wait; the newest has the most patience left. That is the time of
    /// its introduction until the circuit has data, and afterwards the end of the last pause.
    pub(crate) began_at: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AnswerStage {
    /// The circuit has no answer.
    None,
    /// The answer has no data yet.
    Begun,
    HasData,
    /// The answer was abandoned. The circuit's other streams may still send.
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
    pub(crate) service: ServiceKey,
    pub(crate) stage: AnswerStage,
    /// Must not change while the circuit waits in an overloaded link's order.
    pub(crate) rank: AnswerRank,
    /// When `rank.preference` becomes normal again.
    pub(crate) preference_until: Instant,
    /// While an overloaded link has selected the answer: as what, and for how many more cells.
    pub(crate) selection: Option<(AnswerSize, u32)>,
    /// The cells that the circuit has sent while it was selected as a large answer.
    selected_cells: u32,
    /// Whether any answer of the circuit has had data.
    has_had_data: bool,
    /// When this answer first had data.
    first_data_at: Option<Instant>,
    /// When an answer of the circuit last counted as abandoned.
    counted_at: Option<Instant>,
}

impl ServiceKey {
    /// Stands for all circuits on which we are the client. Together they have one service's share.
    pub const OUTGOING: ServiceKey = ServiceKey([0; 8]);

    /// Returns the key of the service with this name.
    pub fn named(name: &str) -> ServiceKey {
        let digest = Sha256::digest(name);
        ServiceKey(std::array::from_fn(|index| digest[index]))
    }
}

impl AnswerRank {
    /// Whether the client has waited for [`limits::ANSWER_LASTING`] by the time `at`.
    pub(crate) fn is_lasting(&self, at: Instant) -> bool {
        self.began_at + limits::ANSWER_LASTING <= at
    }
}

impl Answer {
    pub(crate) fn new(ClientArrival { service, at, effort }: ClientArrival) -> Answer {
        Answer {
            service,
            stage: AnswerStage::None,
            rank: AnswerRank { preference: CircuitPreference::Normal, effort, began_at: at },
            preference_until: at,
            selection: None,
            selected_cells: 0,
            has_had_data: false,
            first_data_at: None,
            counted_at: None,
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
        self.first_data_at = None;
        self.renew_rank(now);
    }

    /// Records that the circuit has queued data.
    pub(crate) fn note_data(&mut self, now: Instant) {
        self.first_data_at.get_or_insert(now);
        self.has_had_data = true;
        if self.is_open() {
            self.stage = AnswerStage::HasData;
        }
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

    /// Whether the answer has had data for [`limits::ANSWER_LASTING`] by the time `at`. Unlike its
    /// rank, this outlasts a short pause, and leaves out the time before the first data.
    pub(crate) fn has_run_long(&self, at: Instant) -> bool {
        self.first_data_at.is_some_and(|first| first + limits::ANSWER_LASTING <= at)
    }

    /// Whether the answer has begun, and was not abandoned.
    pub(crate) fn is_open(&self) -> bool {
        matches!(self.stage, AnswerStage::Begun | AnswerStage::HasData)
    }

    /// Whether the link's pressure counts the answer if it is abandoned now.
    pub(crate) fn may_count_as_abandoned(&self, now: Instant) -> bool {
        self.counted_at.is_none_or(|at| at + limits::ABANDONED_AGAIN_AFTER <= now)
    }

    /// Records that the client has abandoned the answer, and keeps its circuit.
    pub(crate) fn abandon(&mut self, now: Instant) {
        self.stage = AnswerStage::Abandoned;
        if self.may_count_as_abandoned(now) {
            self.counted_at = Some(now);
        }
    }

    /// Ends a verdict whose time is over.
    pub(crate) fn expire_preference(&mut self, now: Instant) {
        if self.preference_until <= now {
            self.rank.preference = CircuitPreference::Normal;
        }
    }

    fn renew_rank(&mut self, now: Instant) {
        if self.has_had_data && self.selected_cells < limits::SELECTED_CELLS_MAX {
            self.rank.began_at = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use rustbalance_types::clock;

    use super::{Answer, AnswerSize, ClientArrival, Duration, ServiceKey};
    use crate::limits::SELECTED_CELLS_MAX;

    #[test]
    fn a_first_answer_ranks_by_its_introduction_and_a_later_one_by_its_own_beginning() {
        let start = clock::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let service = ServiceKey::named("site");
        let mut answer = Answer::new(ClientArrival { service, at: start, effort: 0 });
        let mut rank_of_data_at = |second| {
            answer.resume(Duration::from_secs(10), at(second));
            answer.note_data(at(second));
            answer.rank.began_at
        };
        assert_eq!([10, 20].map(&mut rank_of_data_at), [start, at(20)]);
    }

    #[test]
    fn an_answer_runs_from_its_first_data_and_through_short_pauses() {
        let start = clock::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let service = ServiceKey::named("site");
        let mut answer = Answer::new(ClientArrival { service, at: start, effort: 0 });
        let has_run_long = [(100, 100), (4, 159), (1, 160), (5, 165)].map(|(pause, second)| {
            answer.resume(Duration::from_secs(pause), at(second));
            answer.note_data(at(second));
            answer.has_run_long(at(second))
        });
        assert_eq!(has_run_long, [false, false, true, false]);
    }

    #[test]
    fn a_circuit_that_has_had_its_share_rises_neither_by_new_answers_nor_by_its_effort() {
        let start = clock::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let service = ServiceKey::named("site");
        let mut answer = Answer::new(ClientArrival { service, at: start, effort: 8 });
        answer.note_data(start);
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
