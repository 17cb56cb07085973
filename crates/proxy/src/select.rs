//! The balancing methods ([`Balance`]): picks a stream's backend among the candidates that its port
//! offers. Picking takes no lock and allocates nothing.

use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::sync::atomic::{AtomicUsize, Ordering};

use rand::RngExt as _;
use rustbalance_types::stream::CircuitId;

use crate::config::Balance;
use crate::limits;

/// The number of 64-bit words in a [`BackendSet`].
const WORDS: usize = limits::BACKENDS_PER_PORT_MAX.div_ceil(64);

/// A set of a port's backends, as a bitmap of their indexes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct BackendSet([u64; WORDS]);

impl BackendSet {
    /// Returns the set of the indexes in `0..length` for which `predicate` is true.
    pub(crate) fn matching(length: usize, mut predicate: impl FnMut(usize) -> bool) -> BackendSet {
        let mut set = BackendSet::default();
        (0..length).filter(|index| predicate(*index)).for_each(|index| set.insert(index));
        set
    }

    pub(crate) fn insert(&mut self, index: usize) {
        self.0[index / 64] |= 1 << (index % 64);
    }

    pub(crate) fn contains(&self, index: usize) -> bool {
        self.0[index / 64] & (1 << (index % 64)) != 0
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == BackendSet::default()
    }
}

/// Picks a backend for each stream of one port.
#[derive(Debug)]
pub(crate) struct Selector {
    balance: Balance,
    weights: Box<[u16]>,
    /// Each backend's [`stable_hash`], so that no circuit's choice depends on a position.
    keys: Box<[u64]>,
    /// One cycle of weighted round robin, as backend indexes. Each backend occurs in proportion to
    /// its weight, evenly spread.
    schedule: Box<[u16]>,
    /// Counts the picks. Modulo the schedule's length, it is the next position in `schedule`.
    next: AtomicUsize,
}

impl Selector {
    /// Creates a selector for backends with these keys and weights; a weight of 0 counts as 1.
    pub(crate) fn new(
        balance: Balance,
        backends: impl Iterator<Item = (u64, u16)> + Clone,
    ) -> Selector {
        let keys = backends.clone().map(|(key, _)| key).collect();
        let weights: Box<[u16]> = backends.map(|(_, weight)| weight.max(1)).collect();
        let schedule = build_schedule(&weights);
        Selector { balance, weights, keys, schedule, next: AtomicUsize::new(0) }
    }

    /// Picks one of `candidates`; `None` if there is none. `open` returns the number of open
    /// connections of the backend with a given index.
    pub(crate) fn pick(
        &self,
        candidates: &BackendSet,
        circuit: CircuitId,
        open: impl Fn(usize) -> u64,
    ) -> Option<usize> {
        if candidates.is_empty() || self.schedule.is_empty() {
            return None;
        }
        // A backend's load is its connections divided by its weight. Loads are compared without a
        // division: a/x < b/y is a*y < b*x.
        let load = |index: usize| (open(index) + 1, u64::from(self.weights[index]));
        let less_loaded = |a: usize, b: usize| {
            let (connections_a, weight_a) = load(a);
            let (connections_b, weight_b) = load(b);
            if connections_a * weight_b < connections_b * weight_a { a } else { b }
        };
        match self.balance {
            Balance::RoundRobin => self.next_candidate(candidates, self.advance()),
            // Start from the round-robin choice, so that equally loaded backends take turns.
            Balance::LeastConnections => {
                let first = self.next_candidate(candidates, self.advance())?;
                let others = (0..self.weights.len()).filter(|index| candidates.contains(*index));
                Some(others.fold(first, |best, index| less_loaded(index, best)))
            }
            Balance::RandomTwo => {
                let draw = || {
                    let position = rand::rng().random_range(0..self.schedule.len());
                    self.next_candidate(candidates, position)
                };
                Some(less_loaded(draw()?, draw()?))
            }
            Balance::Circuit => (0..self.weights.len())
                .filter(|index| candidates.contains(*index))
                .map(|index| (hash_score(circuit, self.keys[index], self.weights[index]), index))
                .min_by(|(a, _), (b, _)| a.total_cmp(b))
                .map(|(_, index)| index),
        }
    }

    /// Returns the next position in the schedule, and advances it.
    fn advance(&self) -> usize {
        self.next.fetch_add(1, Ordering::Relaxed) % self.schedule.len()
    }

    /// Returns the first candidate in the schedule at or after `position`, wrapping around.
    fn next_candidate(&self, candidates: &BackendSet, position: usize) -> Option<usize> {
        let (before, after) = self.schedule.split_at(position);
        let mut indexes = after.iter().chain(before).map(|index| usize::from(*index));
        indexes.find(|index| candidates.contains(*index))
    }
}

/// Returns a hash that is the same throughout the process.
pub(crate) fn stable_hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Returns the score of backend `key` for a circuit; the lowest score wins. This is weighted
/// rendezvous hashing (Schindelhauer and Schomaker 2005): when a backend leaves, only its own
/// circuits move.
fn hash_score(circuit: CircuitId, key: u64, weight: u16) -> f64 {
    // 52 bits make a number between 0 and 1, both excluded.
    let uniform = ((stable_hash((circuit, key)) >> 12) as f64 + 0.5) / (1_u64 << 52) as f64;
    -uniform.ln() / f64::from(weight)
}

/// Builds the round-robin schedule. Index `i` occurs `weights[i]` times, after the weights are
/// divided by their greatest common divisor. For an even spread, each position goes to the index
/// that is furthest behind its share.
fn build_schedule(weights: &[u16]) -> Box<[u16]> {
    let common = weights.iter().copied().fold(0, gcd).max(1);
    let weights: Vec<i64> = weights.iter().map(|weight| i64::from(weight / common)).collect();
    let total: i64 = weights.iter().sum();
    let mut behind = vec![0_i64; weights.len()];
    let next_index = |_| {
        behind.iter_mut().zip(&weights).for_each(|(behind, weight)| *behind += weight);
        // In a tie the lowest index wins, so that backends of equal weight are used in order.
        let furthest = (0..weights.len()).rev().max_by_key(|index| behind[*index]).unwrap_or(0);
        behind[furthest] -= total;
        furthest as u16
    };
    (0..total).map(next_index).collect()
}

fn gcd(a: u16, b: u16) -> u16 {
    if b == 0 { a } else { gcd(b, a % b) }
}

#[cfg(test)]
mod tests {
    use rustbalance_types::stream::CircuitId;

    use super::{BackendSet, Selector, build_schedule};
    use crate::config::Balance;
    use crate::limits;

    /// All of `length`.
    fn all(length: usize) -> BackendSet {
        BackendSet::matching(length, |_| true)
    }

    /// A circuit.
    fn circuit(serial: u32) -> CircuitId {
        CircuitId { instance: 1, serial }
    }

    /// How often each of `length` backends is picked in `rounds`.
    fn picked(
        selector: &Selector,
        candidates: &BackendSet,
        length: usize,
        rounds: u32,
    ) -> Vec<u32> {
        let mut picked = vec![0; length];
        for serial in 0..rounds {
            let index = selector.pick(candidates, circuit(serial), |_| 0).expect("a candidate");
            assert!(candidates.contains(index));
            picked[index] += 1;
        }
        picked
    }

    #[test]
    fn a_turn_is_spread_evenly_and_as_short_as_can_be() {
        assert_eq!(*build_schedule(&[1, 1, 1]), [0, 1, 2]);
        assert_eq!(*build_schedule(&[100, 100]), [0, 1]);
        assert_eq!(*build_schedule(&[5, 1, 1]), [0, 0, 1, 0, 2, 0, 0]);
        assert!(build_schedule(&[]).is_empty());
        let longest = vec![limits::BACKEND_WEIGHT_MAX; limits::BACKENDS_PER_PORT_MAX - 1];
        let longest: Vec<u16> = longest.into_iter().chain([99]).collect();
        assert_eq!(build_schedule(&longest).len(), 255 * 100 + 99);
    }

    #[test]
    fn the_last_backend_of_a_port_can_be_a_candidate() {
        let last = limits::BACKENDS_PER_PORT_MAX - 1;
        let mut set = BackendSet::default();
        set.insert(last);
        assert!(set.contains(last) && !set.contains(last - 1) && !set.is_empty());
        let selector =
            Selector::new(Balance::RoundRobin, (0..).zip(std::iter::repeat_n(1, last + 1)));
        assert_eq!(selector.pick(&set, circuit(0), |_| 0), Some(last));
        assert_eq!(selector.pick(&BackendSet::default(), circuit(0), |_| 0), None);
    }

    #[test]
    fn round_robin_gives_each_its_weight_and_skips_who_is_out() {
        let selector = Selector::new(Balance::RoundRobin, (0..).zip([3, 1, 2]));
        assert_eq!(picked(&selector, &all(3), 3, 600), [300, 100, 200]);
        let two = BackendSet::matching(3, |index| index != 0);
        let shares = picked(&selector, &two, 3, 600);
        assert!(shares[0] == 0 && shares[1] > 0 && shares[2] > shares[1], "{shares:?}");
    }

    #[test]
    fn least_connections_counts_for_the_weight() {
        let selector = Selector::new(Balance::LeastConnections, (0..).zip([1, 4]));
        let pick = |open: [u64; 2]| selector.pick(&all(2), circuit(0), |index| open[index]);
        assert_eq!(pick([0, 1]), Some(1));
        assert_eq!(pick([0, 4]), Some(0));
        assert_eq!(pick([9, 20]), Some(1));
        // Equals take turns.
        let equal = Selector::new(Balance::LeastConnections, (0..).zip([1, 1]));
        assert_eq!(picked(&equal, &all(2), 2, 10), [5, 5]);
    }

    #[test]
    fn the_better_of_two_keeps_loads_together() {
        let selector = Selector::new(Balance::RandomTwo, (0..).zip(std::iter::repeat_n(1, 10)));
        let mut open = [0_u64; 10];
        for serial in 0..10_000 {
            let index = selector.pick(&all(10), circuit(serial), |index| open[index]);
            open[index.expect("a candidate")] += 1;
        }
        let (least, most) = (open.iter().min().expect("ten"), open.iter().max().expect("ten"));
        // Drawn at random they would be some 180 apart.
        assert!(most - least < 20, "{open:?}");
    }

    #[test]
    fn a_circuit_stays_and_moves_only_when_its_backend_goes() {
        let selector = Selector::new(Balance::Circuit, (0..).zip([1, 1, 2]));
        let shares = picked(&selector, &all(3), 3, 4000);
        for (share, expected) in shares.iter().zip([1000, 1000, 2000]) {
            assert!(share.abs_diff(expected) < 150, "{shares:?}");
        }
        let without = BackendSet::matching(3, |index| index != 1);
        for serial in 0..1000 {
            let before = selector.pick(&all(3), circuit(serial), |_| 0).expect("a candidate");
            assert_eq!(selector.pick(&all(3), circuit(serial), |_| 7), Some(before));
            let after = selector.pick(&without, circuit(serial), |_| 0).expect("a candidate");
            assert!(after == before || before == 1, "{serial}: {before} then {after}");
        }
    }
}
