//! The corpus breaks no invariant, and starts the fuzzer on every kind of circuit.

use std::sync::Mutex;

use rustbalance_circuit::CloseCause;
use rustbalance_types::testing::replay_corpus;

use super::{HANDSHAKES, Milestone, cells};

#[test]
fn the_corpus_of_cells_reaches_each_handshake_and_use_and_the_causes_of_a_close() {
    let reached = Mutex::new(Vec::new());
    replay_corpus("cells", |input| {
        let milestones = cells(input);
        reached.lock().expect("no panic holds the lock").extend(&milestones);
        !milestones.is_empty()
    });
    let reached: Vec<Milestone> = reached.into_inner().expect("no panic holds the lock");
    let mut missing = Vec::from_iter(CloseCause::ALL.map(|(cause, _)| Milestone::Closed(cause)));
    // That takes more cells than an input may have.
    missing.retain(|milestone| *milestone != Milestone::Closed(CloseCause::Queue));
    for last in HANDSHAKES {
        for hops in [1, 4] {
            missing.push(Milestone::Download { hops, last });
            missing.push(Milestone::Introduction { hops, last });
        }
    }
    missing.retain(|milestone| !reached.contains(milestone));
    assert_eq!(missing, []);
}
