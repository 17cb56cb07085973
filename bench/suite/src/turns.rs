//! The order in which subjects take turns. A subject's place can favour it, so the order is random,
//! and each subject takes every place before any takes one twice.

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;

/// Returns the indices of `count` subjects in their order for a `round`, which counts from 0. All
/// rounds of a case have the same `seed`.
pub(crate) fn order(count: usize, round: usize, seed: u64) -> Vec<usize> {
    let mut order = Vec::from_iter(0..count);
    let Some(cycle) = round.checked_div(count) else { return order };
    order.shuffle(&mut StdRng::seed_from_u64(seed.wrapping_add(cycle as u64)));
    order.rotate_left(round % count);
    order
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::order;

    #[test]
    fn every_subject_takes_every_place_and_follows_different_ones() {
        let rounds = Vec::from_iter((0..50).map(|round| order(5, round, 1)));
        for cycle in rounds.chunks(5) {
            let places = cycle.iter().flat_map(|order| order.iter().enumerate());
            assert_eq!(BTreeSet::from_iter(places).len(), 25, "{cycle:?}");
        }
        let pairs = rounds.iter().flat_map(|order| order.windows(2));
        assert!(BTreeSet::from_iter(pairs).len() > 15);
    }
}
