//! Decides which of a link's circuits with bulk cells gets the next turn.
//!
//! The circuits take turns, so each gets an equal share. But if far more is asked for than the link
//! carries, equal shares finish no answer before its client leaves. An
//! [overloaded](crate::pressure) link therefore divides its turns like this:
//!
//! | turns | go to |
//! |---|---|
//! | 5 of 8 | the *selected* large answers |
//! | 2 of 8 | the selected small answers: those that are queued whole |
//! | 1 of 8 | all that wait to be selected, one after another |
//!
//! Whenever no selected answer of a size can send, the waiting one with the highest
//! [rank](AnswerRank) is selected. So just enough are selected to fill the link, whatever their
//! round trips and windows are. A stall on their paths gets too many selected. So among those
//! with the same verdict and effort, the one that has come furthest goes first, and some end in
//! time. A turn that no circuit takes passes on.

use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};
use std::time::Instant;

use super::client;
use super::table::EngineTable;
use crate::answer::{AnswerRank, AnswerSize, CircuitPreference};
use crate::circuit::{Circuit, Client};
use crate::event::CircuitKey;
use crate::limits;

/// The circuits of one link that have bulk cells. It may also list circuits that have closed.
#[derive(Default)]
pub(super) struct BulkQueue {
    /// In round-robin order; empty while the link is overloaded.
    equal: VecDeque<CircuitKey>,
    overloaded: Option<Box<OverloadOrder>>,
}

/// The circuits to which a turn of an overloaded link goes.
#[derive(Clone, Copy)]
enum TurnClass {
    Selected(AnswerSize),
    Waiting(AnswerSize),
}

const LARGE: TurnClass = TurnClass::Selected(AnswerSize::Large);
const SMALL: TurnClass = TurnClass::Selected(AnswerSize::Small);
const WAITING_LARGE: TurnClass = TurnClass::Waiting(AnswerSize::Large);
const WAITING_SMALL: TurnClass = TurnClass::Waiting(AnswerSize::Small);

/// The cycle of turns.
const TURNS: [[TurnClass; 8]; 2] = [
    [LARGE, SMALL, LARGE, LARGE, SMALL, LARGE, LARGE, WAITING_LARGE],
    [LARGE, SMALL, LARGE, LARGE, SMALL, LARGE, LARGE, WAITING_SMALL],
];
/// The classes to which a turn passes on.
const HEIRS: [TurnClass; 4] = [LARGE, SMALL, WAITING_LARGE, WAITING_SMALL];

#[derive(Default)]
struct OverloadOrder {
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

impl BulkQueue {
    pub(super) fn len(&self) -> usize {
        let of_size = |queue: &AnswerQueue| queue.selected.len() + queue.waiting.len();
        self.equal.len() + self.answer_queues().iter().map(of_size).sum::<usize>()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Iterates over the circuits, in no particular order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &CircuitKey> {
        let ordered = self.answer_queues().iter().flat_map(|queue| {
            let selected = queue.selected.iter().map(|(_, key)| key);
            selected.chain(queue.waiting.iter().map(|(_, key)| key))
        });
        self.equal.iter().chain(ordered)
    }

    pub(super) fn is_overloaded(&self) -> bool {
        self.overloaded.is_some()
    }

    /// Changes between equal shares and the order of an overloaded link.
    pub(super) fn set_overloaded(
        &mut self,
        is_overloaded: bool,
        circuits: &mut EngineTable<Circuit>,
        now: Instant,
    ) {
        if is_overloaded == self.is_overloaded() {
            return;
        }
        let new =
            BulkQueue { equal: VecDeque::new(), overloaded: is_overloaded.then(Box::default) };
        for key in std::mem::replace(self, new).iter() {
            if let Some(client) = client(circuits, *key) {
                self.push(*key, client, now);
            }
        }
    }

    /// Queues a circuit for a turn.
    pub(super) fn push(&mut self, key: CircuitKey, client: &mut Client, now: Instant) {
        let Some(order) = &mut self.overloaded else { return self.equal.push_back(key) };
        client.answer.expire_preference(now);
        if let Some((size, cells_left)) = client.answer.selection {
            let AnswerRank { preference, effort, .. } = client.answer.rank;
            let place = SelectedPlace {
                preference: Reverse(preference),
                effort: Reverse(effort),
                cells_left,
            };
            order.queue(size).selected.insert((place, key));
        } else {
            order.queue(AnswerSize::of(client)).waiting.insert((client.answer.rank, key));
        }
    }

    /// Removes a circuit that waits to be selected; returns whether it did.
    pub(super) fn remove_waiting(&mut self, key: CircuitKey, rank: AnswerRank) -> bool {
        let queues = self.overloaded.iter_mut().flat_map(|order| &mut order.queues);
        queues.into_iter().any(|queue| queue.waiting.remove(&(rank, key)))
    }

    /// Call before a batch is filled.
    pub(super) fn begin_batch(&mut self) {
        for queue in self.overloaded.iter_mut().flat_map(|order| &mut order.queues) {
            queue.has_selected_in_batch = false;
        }
    }

    /// Takes the circuit whose turn it is. Returns `None` if there is no circuit, or if the turn
    /// belongs to one that is in the batch already.
    pub(super) fn pop(&mut self, circuits: &mut EngineTable<Circuit>) -> Option<CircuitKey> {
        let Some(order) = &mut self.overloaded else { return self.equal.pop_front() };
        let turns = TURNS.as_flattened();
        for class in std::iter::once(turns[order.turn]).chain(HEIRS) {
            let key = match class {
                TurnClass::Waiting(size) => order.queue(size).next_waiting(),
                TurnClass::Selected(size) => {
                    let queue = order.queue(size);
                    if queue.selected.is_empty() && queue.has_selected_in_batch {
                        return None;
                    }
                    order.next_selected(size, circuits)
                }
            };
            if key.is_some() {
                order.turn = (order.turn + 1) % turns.len();
                return key;
            }
        }
        None
    }

    /// Frees unused capacity.
    pub(super) fn trim(&mut self) {
        self.equal.shrink_to_fit();
    }

    fn answer_queues(&self) -> &[AnswerQueue] {
        self.overloaded.as_ref().map_or(&[], |order| &order.queues)
    }
}

impl OverloadOrder {
    fn queue(&mut self, size: AnswerSize) -> &mut AnswerQueue {
        &mut self.queues[size as usize]
    }

    /// Takes the next selected answer of a size, and selects another if there is none.
    fn next_selected(
        &mut self,
        size: AnswerSize,
        circuits: &mut EngineTable<Circuit>,
    ) -> Option<CircuitKey> {
        loop {
            let queue = self.queue(size);
            let selected = queue.selected.pop_first().map(|(_, key)| key);
            let key = selected.or_else(|| queue.take_highest())?;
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
    /// Takes the waiting answer with the highest rank, unless that one is banned.
    fn take_highest(&mut self) -> Option<CircuitKey> {
        self.waiting.last().filter(|(rank, _)| rank.preference != CircuitPreference::Banned)?;
        self.waiting.pop_last().map(|(_, key)| key)
    }

    /// Takes the waiting answers one after another, from the highest rank to the lowest.
    fn next_waiting(&mut self) -> Option<CircuitKey> {
        let below = self.last_served.and_then(|last| self.waiting.range(..last).next_back());
        let next = *below.or_else(|| self.waiting.last())?;
        self.waiting.remove(&next);
        self.last_served = Some(next);
        Some(next.1)
    }
}
