//! Orders the answers of an [overloaded](crate::pressure) service, so that some of them end before
//! their clients leave.
//!
//! | turns | go to |
//! |---|---|
//! | 5 of 10 | the *selected* large answers |
//! | 3 of 10 | the selected small answers: those that are queued whole |
//! | 2 of 10 | all that wait to be selected, one after another |
//!
//! Whenever no selected answer of a size can send, the waiting one with the highest
//! [rank](AnswerRank) is selected. So just enough are selected to fill the link, whatever their
//! round trips and windows are. A stall on their paths gets too many selected. So among those
//! with the same verdict and effort, the one that has come furthest goes first, and some end in
//! time. A turn that no circuit takes passes on.
//!
//! Most waiting answers will be abandoned, so their turns have only one cell, which keeps their
//! streams alive. The client of a [lasting](AnswerRank::is_lasting) answer has shown its patience.
//! That answer gets whole turns, and is selected only for its verdict or its effort.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Instant;

use super::table::{EngineTable, client};
use crate::answer::{AnswerRank, AnswerSize, CircuitPreference};
use crate::circuit::{Circuit, Client};
use crate::event::CircuitKey;
use crate::limits;

/// A circuit's permission to add cells to a batch.
#[derive(Clone, Copy)]
pub(super) enum BulkTurn {
    /// For as many cells as any other circuit.
    Whole(CircuitKey),
    OneCell(CircuitKey),
}

/// The circuits to which a turn goes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TurnClass {
    Selected(AnswerSize),
    Waiting(AnswerSize),
}

const LARGE: TurnClass = TurnClass::Selected(AnswerSize::Large);
const SMALL: TurnClass = TurnClass::Selected(AnswerSize::Small);
const WAITING_LARGE: TurnClass = TurnClass::Waiting(AnswerSize::Large);
const WAITING_SMALL: TurnClass = TurnClass::Waiting(AnswerSize::Small);

/// The cycle of turns.
const TURNS: [TurnClass; 10] =
    [LARGE, SMALL, LARGE, SMALL, WAITING_LARGE, LARGE, SMALL, LARGE, LARGE, WAITING_SMALL];
/// The classes to which a turn passes on.
const HEIRS: [TurnClass; 4] = [LARGE, SMALL, WAITING_LARGE, WAITING_SMALL];

/// The answers of one service on one link. It may also list circuits that have closed.
#[derive(Default)]
pub(super) struct AnswerOrder {
    /// By [`AnswerSize`].
    queues: [AnswerQueue; 2],
    /// The index of the next turn in [`TURNS`].
    turn: usize,
}

/// Orders the selected answers, by its fields in turn. The lowest goes first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct SelectedPlace {
    preference: Reverse<CircuitPreference>,
    effort: Reverse<u32>,
    /// The cells for which the answer is still selected.
    cells_left: u32,
}

/// The answers of one size.
#[derive(Default)]
struct AnswerQueue {
    selected: BTreeSet<(SelectedPlace, CircuitKey)>,
    /// Whether a selected circuit is in the batch that is being filled. It is not in `selected`
    /// then, but may have more to send.
    has_selected_in_batch: bool,
    waiting: BTreeSet<(AnswerRank, CircuitKey)>,
    /// The waiting answer that had the last turn.
    last_served: Option<(AnswerRank, CircuitKey)>,
}

impl AnswerSize {
    fn of(client: &Client) -> AnswerSize {
        if client.has_blocked_writer() { AnswerSize::Large } else { AnswerSize::Small }
    }
}

impl AnswerOrder {
    pub(super) fn len(&self) -> usize {
        self.queues.iter().map(|queue| queue.selected.len() + queue.waiting.len()).sum()
    }

    /// Iterates over the circuits, in no particular order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &CircuitKey> {
        self.queues.iter().flat_map(|queue| {
            let selected = queue.selected.iter().map(|(_, key)| key);
            selected.chain(queue.waiting.iter().map(|(_, key)| key))
        })
    }

    /// Whether a selected answer is in the batch that is being filled.
    pub(super) fn has_selected_in_batch(&self) -> bool {
        self.queues.iter().any(|queue| queue.has_selected_in_batch)
    }

    /// Whether an answer is selected, or can be.
    pub(super) fn has_answer_to_finish(&self, now: Instant) -> bool {
        self.has_selected_in_batch()
            || self.queues.iter().any(|queue| !queue.selected.is_empty() || queue.can_select(now))
    }

    /// Queues a circuit for a turn.
    pub(super) fn push(&mut self, key: CircuitKey, client: &Client) {
        if let Some((size, cells_left)) = client.answer.selection {
            let AnswerRank { preference, effort, .. } = client.answer.rank;
            let place = SelectedPlace {
                preference: Reverse(preference),
                effort: Reverse(effort),
                cells_left,
            };
            self.queue(size).selected.insert((place, key));
        } else {
            self.queue(AnswerSize::of(client)).waiting.insert((client.answer.rank, key));
        }
    }

    /// Removes a circuit that waits to be selected; returns whether it did.
    pub(super) fn remove_waiting(&mut self, key: CircuitKey, rank: AnswerRank) -> bool {
        self.queues.iter_mut().any(|queue| queue.waiting.remove(&(rank, key)))
    }

    /// Call before the first turn of a batch.
    pub(super) fn begin_batch(&mut self) {
        for queue in &mut self.queues {
            queue.has_selected_in_batch = false;
        }
    }

    /// Takes the circuit whose turn it is. Returns `None` if there is no circuit, or if the turn
    /// belongs to one that is in the batch already.
    pub(super) fn pop(
        &mut self,
        circuits: &mut EngineTable<Circuit>,
        now: Instant,
    ) -> Option<BulkTurn> {
        let own_class = TURNS[self.turn];
        for class in std::iter::once(own_class).chain(HEIRS) {
            let turn = match class {
                TurnClass::Waiting(size) => self.queue(size).next_waiting().map(|(rank, key)| {
                    let is_whole = class != own_class || rank.is_lasting(now);
                    if is_whole { BulkTurn::Whole(key) } else { BulkTurn::OneCell(key) }
                }),
                TurnClass::Selected(size) => {
                    let queue = self.queue(size);
                    if queue.selected.is_empty() && queue.has_selected_in_batch {
                        return None;
                    }
                    self.next_selected(size, circuits, now).map(BulkTurn::Whole)
                }
            };
            if turn.is_some() {
                self.turn = (self.turn + 1) % TURNS.len();
                return turn;
            }
        }
        None
    }

    fn queue(&mut self, size: AnswerSize) -> &mut AnswerQueue {
        &mut self.queues[size as usize]
    }

    /// Takes the next selected answer of a size, and selects another if there is none.
    fn next_selected(
        &mut self,
        size: AnswerSize,
        circuits: &mut EngineTable<Circuit>,
        now: Instant,
    ) -> Option<CircuitKey> {
        loop {
            let queue = self.queue(size);
            let selected = queue.selected.pop_first().map(|(_, key)| key);
            let key = selected.or_else(|| queue.take_highest(now))?;
            let Some(client) = client(circuits, key) else { continue };
            // An answer looks small until its backend has written more than the queue holds.
            if size == AnswerSize::Small && AnswerSize::of(client) == AnswerSize::Large {
                client.answer.selection = None;
                self.queue(AnswerSize::Large).waiting.insert((client.answer.rank, key));
                continue;
            }
            if selected.is_none() {
                let cells = match size {
                    AnswerSize::Large => limits::SELECTED_CELLS_MAX,
                    AnswerSize::Small => {
                        client.queued_cells().min(limits::QUEUED_DATA_CELLS_MAX) as u32
                    }
                };
                client.answer.selection = Some((size, cells));
            }
            self.queue(size).has_selected_in_batch = true;
            return Some(key);
        }
    }
}

impl AnswerQueue {
    /// Whether the waiting answer with the highest rank may be selected. If not, no other may.
    fn can_select(&self, now: Instant) -> bool {
        self.waiting.last().is_some_and(|(rank, _)| match rank.preference {
            CircuitPreference::Banned => false,
            CircuitPreference::Normal => rank.effort > 0 || !rank.is_lasting(now),
            CircuitPreference::Preferred => true,
        })
    }

    /// Takes the waiting answer with the highest rank, if that one may be selected.
    fn take_highest(&mut self, now: Instant) -> Option<CircuitKey> {
        self.can_select(now).then(|| self.waiting.pop_last()).flatten().map(|(_, key)| key)
    }

    /// Takes the waiting answers one after another, from the highest rank to the lowest.
    fn next_waiting(&mut self) -> Option<(AnswerRank, CircuitKey)> {
        let below = self.last_served.and_then(|last| self.waiting.range(..last).next_back());
        let next = *below.or_else(|| self.waiting.last())?;
        self.waiting.remove(&next);
        self.last_served = Some(next);
        Some(next)
    }
}
