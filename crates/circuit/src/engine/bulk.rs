//! Decides which of a link's circuits with bulk cells gets the next turn.
//!
//! On a link with room, the circuits take turns. On a [congested](crate::pressure) one, the
//! services take turns, and each passes its turns to its own circuits. So a crowd at one service
//! leaves the others their shares. Short replies are sent before all bulk cells. So that a service
//! gains nothing by them, it skips one turn for each turn's worth of such cells that it has sent.
//!
//! A service's circuits get equal shares too. But if far more is asked for than the link carries,
//! equal shares finish no answer before its client leaves. An overloaded service therefore gives
//! its turns to an [`AnswerOrder`]. Only the answers that had [run long](Answer::has_run_long)
//! when the overload began keep their equal shares, so nobody stops a long download by feigning a
//! crowd. Together they get at most half of the turns while the order has an answer to finish.

use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;

use super::answer_order::{AnswerOrder, BulkTurn};
use super::table::{EngineTable, client};
use crate::answer::{Answer, CircuitPreference, ServiceKey};
use crate::circuit::{Circuit, Client};
use crate::event::CircuitKey;
use crate::limits;

/// The circuits of one link that have bulk cells. It may also list circuits that have closed.
#[derive(Default)]
pub(super) struct BulkQueue {
    /// In round-robin order; empty while there are `shares`.
    equal: VecDeque<CircuitKey>,
    shares: Option<Box<ServiceShares>>,
}

/// The circuits of a congested link, by service.
#[derive(Default)]
struct ServiceShares {
    queues: BTreeMap<ServiceKey, ServiceQueue>,
    /// The services that may have circuits, in round-robin order.
    turns: VecDeque<ServiceKey>,
    /// The number of circuits in all `queues`.
    len: usize,
    /// The number of the batch that is being filled.
    batch: u64,
}

/// The circuits of one service.
#[derive(Default)]
struct ServiceQueue {
    /// The circuits with equal shares, in round-robin order.
    equal: VecDeque<CircuitKey>,
    overload: Option<Box<ServiceOverload>>,
    is_in_turns: bool,
    /// The turns that the service's sparse circuits have used up in advance.
    owed_turns: f64,
    /// The last batch in which the service had a turn.
    last_batch: Option<u64>,
}

struct ServiceOverload {
    began_at: Instant,
    order: AnswerOrder,
    /// The fraction of a turn that is owed to the circuits with equal shares.
    equal_credit: f64,
}

impl BulkQueue {
    pub(super) fn len(&self) -> usize {
        self.equal.len() + self.shares.as_ref().map_or(0, |shares| shares.len)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Iterates over the circuits, in no particular order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &CircuitKey> {
        let queues = self.shares.iter().flat_map(|shares| shares.queues.values());
        self.equal.iter().chain(queues.flat_map(ServiceQueue::iter))
    }

    pub(super) fn is_shared_by_service(&self) -> bool {
        self.shares.is_some()
    }

    /// Whether another service than this one waits for a turn.
    pub(super) fn has_other_service(&self, service: ServiceKey) -> bool {
        self.shares.iter().flat_map(|shares| &shares.turns).any(|other| *other != service)
    }

    /// Lets the circuits take turns, whatever their services.
    pub(super) fn share_by_circuit(&mut self) {
        if let Some(shares) = self.shares.take() {
            self.equal.extend(shares.queues.values().flat_map(ServiceQueue::iter));
        }
    }

    /// Lets the services take turns, and orders the answers of those that are `overloaded`.
    pub(super) fn share_by_service(
        &mut self,
        overloaded: &[ServiceKey],
        circuits: &mut EngineTable<Circuit>,
        now: Instant,
    ) {
        let shares = self.shares.get_or_insert_default();
        let mut moved = std::mem::take(&mut self.equal);
        for service in overloaded {
            shares.queues.entry(*service).or_default();
        }
        for (service, queue) in &mut shares.queues {
            let is_overloaded = overloaded.contains(service);
            if is_overloaded != queue.overload.is_some() {
                shares.len -= queue.len();
                moved.extend(queue.iter());
                queue.equal.clear();
                queue.overload = is_overloaded.then(|| ServiceOverload::new(now));
            }
        }
        shares.queues.retain(|_, queue| queue.is_in_turns || queue.overload.is_some());
        for key in moved {
            if let Some(client) = client(circuits, key) {
                self.push(key, client, now);
            }
        }
    }

    /// Queues a circuit for a turn.
    pub(super) fn push(&mut self, key: CircuitKey, client: &mut Client, now: Instant) {
        let Some(shares) = &mut self.shares else { return self.equal.push_back(key) };
        let queue = shares.queues.entry(client.answer.service).or_default();
        if !std::mem::replace(&mut queue.is_in_turns, true) {
            shares.turns.push_back(client.answer.service);
        }
        shares.len += 1;
        client.answer.expire_preference(now);
        match &mut queue.overload {
            Some(overload) if !overload.spares(&client.answer) => {
                overload.order.push(key, client);
            }
            _ => queue.equal.push_back(key),
        }
    }

    /// Removes a circuit that waits to be selected; returns whether it did.
    pub(super) fn remove_waiting(&mut self, key: CircuitKey, answer: &Answer) -> bool {
        let Some(shares) = &mut self.shares else { return false };
        let queue = shares.queues.get_mut(&answer.service);
        let overload = queue.and_then(|queue| queue.overload.as_mut());
        let was_waiting =
            overload.is_some_and(|overload| overload.order.remove_waiting(key, answer.rank));
        shares.len -= usize::from(was_waiting);
        was_waiting
    }

    /// Counts the `cells` of a sparse circuit towards its service's turns of `quantum` cells.
    pub(super) fn charge_sparse(&mut self, service: ServiceKey, cells: usize, quantum: usize) {
        let Some(shares) = &mut self.shares else { return };
        let Some(queue) = shares.queues.get_mut(&service) else { return };
        let turns = cells as f64 / quantum as f64;
        queue.owed_turns = (queue.owed_turns + turns).min(limits::SPARSE_CIRCUITS_MAX as f64);
    }

    /// Call before a batch is filled.
    pub(super) fn begin_batch(&mut self) {
        if let Some(shares) = &mut self.shares {
            shares.batch += 1;
        }
    }

    /// Takes the circuit whose turn it is. Returns `None` if there is no circuit, or if the turn
    /// belongs to one that is in the batch already.
    pub(super) fn pop(
        &mut self,
        circuits: &mut EngineTable<Circuit>,
        now: Instant,
    ) -> Option<BulkTurn> {
        match &mut self.shares {
            Some(shares) => shares.pop(circuits, now),
            None => self.equal.pop_front().map(BulkTurn::Whole),
        }
    }

    /// Frees unused capacity.
    pub(super) fn trim(&mut self) {
        self.equal.shrink_to_fit();
    }
}

impl ServiceShares {
    fn pop(&mut self, circuits: &mut EngineTable<Circuit>, now: Instant) -> Option<BulkTurn> {
        loop {
            let queue = self.queues.get_mut(self.turns.front()?)?;
            if queue.owed_turns >= 1.0 {
                queue.owed_turns -= 1.0;
                self.turns.rotate_left(1);
                continue;
            }
            let is_in_batch = queue.last_batch == Some(self.batch);
            if !is_in_batch && let Some(overload) = &mut queue.overload {
                overload.order.begin_batch();
            }
            self.len -= queue.len();
            let turn = queue.pop(circuits, now);
            self.len += queue.len();
            if turn.is_some() {
                queue.last_batch = Some(self.batch);
                self.turns.rotate_left(1);
                return turn;
            }
            if is_in_batch {
                return None;
            }
            queue.is_in_turns = false;
            self.turns.pop_front();
        }
    }
}

impl ServiceQueue {
    fn len(&self) -> usize {
        self.equal.len() + self.overload.as_ref().map_or(0, |overload| overload.order.len())
    }

    fn iter(&self) -> impl Iterator<Item = &CircuitKey> {
        self.equal.iter().chain(self.overload.iter().flat_map(|overload| overload.order.iter()))
    }

    fn pop(&mut self, circuits: &mut EngineTable<Circuit>, now: Instant) -> Option<BulkTurn> {
        if let Some(overload) = &mut self.overload {
            if overload.equal_credit < 1.0 || self.equal.is_empty() {
                let share = overload.equal_share(self.equal.len(), now);
                if let Some(turn) = overload.order.pop(circuits, now) {
                    overload.equal_credit += share / (1.0 - share);
                    return Some(turn);
                }
                if overload.order.has_selected_in_batch() {
                    return None;
                }
            }
            overload.equal_credit = (overload.equal_credit - 1.0).max(0.0);
        }
        self.equal.pop_front().map(BulkTurn::Whole)
    }
}

impl ServiceOverload {
    fn new(began_at: Instant) -> Box<ServiceOverload> {
        Box::new(ServiceOverload { began_at, order: AnswerOrder::default(), equal_credit: 0.0 })
    }

    /// Whether an answer keeps its equal share.
    fn spares(&self, answer: &Answer) -> bool {
        answer.rank.preference == CircuitPreference::Normal && answer.has_run_long(self.began_at)
    }

    /// Returns the part of the service's turns that goes to `spared` circuits; less than 1.
    fn equal_share(&self, spared: usize, now: Instant) -> f64 {
        let share = spared as f64 / (spared + self.order.len().max(1)) as f64;
        if self.order.has_answer_to_finish(now) { share.min(0.5) } else { share }
    }
}
