//! Gives each client circuit one number that is unique in the process, as tor does. The crate
//! `onion` allocates the numbers. `proxy` sends them to backends in tor's form of the PROXY
//! protocol header (the *PROXY line*). `node` finds the circuit for a number.
//!
//! Numbers run from 1 to `CIRCUIT_NUMBER_MAX`. The process has one counter, so a number is reused
//! only after all others. The counter begins at random, because a backend sees the numbers of
//! several nodes, and remembers them over a restart.
//!
//! For a circuit of an in-process instance, the number is the `serial` of its [`CircuitId`]. Other
//! circuits arrive through a *listener*, a socket on which another program brings clients. That
//! program chooses the serial, so such a circuit gets a separate number when it first needs one.
//!
//! A PROXY line encodes a circuit as an IPv6 address. tor's address for number N equals our address
//! for the [`CircuitId`] `0/N` (instance 0, serial N). So every admin command that takes an ID
//! reads `0/N` as the circuit with number N, on any instance; see [`id`].

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::limits::{
    CIRCUIT_NUMBER_MAX, CIRCUIT_NUMBER_PROCESS_OFFSET, LISTEN_INSTANCE_FIRST, LISTENER_NUMBERS_MAX,
};
use crate::stream::CircuitId;
use crate::sync::Mutex;

/// The counter of circuit numbers. Shared by all threads that serve clients.
struct NumberSource(AtomicU32);

/// The numbers of listeners' circuits. A listener never learns that a circuit has ended, so old
/// entries are dropped instead: when `recent` holds half of [`LISTENER_NUMBERS_MAX`] circuits, it
/// replaces `older`. Each new stream puts its circuit into `recent`. A circuit that was dropped
/// gets a new number with its next stream.
#[derive(Default)]
struct ListenerNumbers {
    recent: NumberTable,
    older: NumberTable,
}

/// Maps circuits to numbers, and back.
#[derive(Default)]
struct NumberTable {
    numbers: HashMap<CircuitId, u32>,
    circuits: HashMap<u32, CircuitId>,
}

static COUNTER: LazyLock<NumberSource> = LazyLock::new(NumberSource::random);
static LISTENER_NUMBERS: LazyLock<Mutex<ListenerNumbers>> = LazyLock::new(Mutex::default);

/// Allocate the number of a new circuit.
pub fn allocate() -> u32 {
    COUNTER.allocate()
}

/// Returns the counter's current value, from which the next number is allocated.
pub fn peek_next() -> u32 {
    COUNTER.0.load(Ordering::Relaxed) & CIRCUIT_NUMBER_MAX
}

/// Whether `number` was allocated before `other`, if less than half of all numbers lie between.
pub fn precedes(number: u32, other: u32) -> bool {
    number.wrapping_sub(other) & CIRCUIT_NUMBER_MAX > CIRCUIT_NUMBER_MAX / 2
}

/// Move the counter far ahead of another process's counter, so that their numbers do not collide.
/// `other_next` is that process's [`peek_next`]. Call this before the first circuit opens.
pub fn begin_apart_from(other_next: u32) {
    COUNTER.begin_apart_from(other_next);
}

/// Returns the number of a circuit. A listener's circuit gets one now if it has none.
pub fn of(circuit: CircuitId) -> u32 {
    if circuit.instance < LISTEN_INSTANCE_FIRST {
        circuit.serial
    } else {
        LISTENER_NUMBERS.lock().number(circuit, &COUNTER)
    }
}

/// Returns the ID `0/number`, by which a command names the circuit with this number. The ID does
/// not depend on the instance, or the process, that carries the circuit.
pub fn id(number: u32) -> CircuitId {
    CircuitId { instance: 0, serial: number }
}

/// Returns the circuit with this number, if it is a listener's circuit and still remembered.
pub fn listener_circuit(number: u32) -> Option<CircuitId> {
    LISTENER_NUMBERS.lock().circuit(number)
}

impl NumberSource {
    fn random() -> NumberSource {
        // The standard library seeds each `RandomState` from the kernel.
        NumberSource(AtomicU32::new(RandomState::new().hash_one(()) as u32))
    }

    fn allocate(&self) -> u32 {
        loop {
            // To tor's controllers, 0 means no circuit.
            let number = self.0.fetch_add(1, Ordering::Relaxed) & CIRCUIT_NUMBER_MAX;
            if number != 0 {
                return number;
            }
        }
    }

    fn begin_apart_from(&self, other_next: u32) {
        self.0.store(other_next.wrapping_add(CIRCUIT_NUMBER_PROCESS_OFFSET), Ordering::Relaxed);
    }
}

impl ListenerNumbers {
    fn number(&mut self, circuit: CircuitId, counter: &NumberSource) -> u32 {
        if let Some(number) = self.recent.numbers.get(&circuit) {
            return *number;
        }
        let number =
            self.older.numbers.get(&circuit).copied().unwrap_or_else(|| counter.allocate());
        if self.recent.numbers.len() >= LISTENER_NUMBERS_MAX / 2 {
            self.older = std::mem::take(&mut self.recent);
        }
        self.recent.numbers.insert(circuit, number);
        self.recent.circuits.insert(number, circuit);
        number
    }

    fn circuit(&self, number: u32) -> Option<CircuitId> {
        self.recent.circuits.get(&number).or_else(|| self.older.circuits.get(&number)).copied()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::atomic::AtomicU32;

    use super::{CircuitId, LISTENER_NUMBERS_MAX, ListenerNumbers, NumberSource};

    #[test]
    fn numbers_stay_positive_in_32_signed_bits() {
        for last in [i32::MAX as u32, u32::MAX] {
            let counter = NumberSource(AtomicU32::new(last));
            assert_eq!([(); 3].map(|()| counter.allocate()), [i32::MAX as u32, 1, 2]);
        }
    }

    #[test]
    fn eight_processes_in_a_row_share_no_number_though_each_old_one_goes_on() {
        let mut seen = BTreeSet::new();
        let mut old = NumberSource(AtomicU32::new(1));
        for _ in 0..8 {
            let new = NumberSource(AtomicU32::new(1));
            new.begin_apart_from(old.allocate());
            for number in [(); 100].map(|()| old.allocate()) {
                assert!(i32::try_from(number).is_ok() && seen.insert(number), "{number}");
            }
            old = new;
        }
    }

    #[test]
    fn a_listeners_circuit_keeps_its_own_number_while_it_has_streams() {
        let counter = NumberSource(AtomicU32::new(1));
        let mut numbers = ListenerNumbers::default();
        let [busy, idle] = [1024, 1025].map(|instance| CircuitId { instance, serial: 7 });
        assert_eq!([busy, idle].map(|circuit| numbers.number(circuit, &counter)), [1, 2]);
        assert_eq!(numbers.circuit(2), Some(idle));
        for serial in 0..2 * LISTENER_NUMBERS_MAX as u32 {
            numbers.number(CircuitId { instance: 1026, serial }, &counter);
            if serial % 10_000 == 0 {
                assert_eq!(numbers.number(busy, &counter), 1);
            }
        }
        assert_eq!([1, 2].map(|number| numbers.circuit(number)), [Some(busy), None]);
        let remembered = numbers.recent.circuits.len() + numbers.older.circuits.len();
        assert!(remembered <= LISTENER_NUMBERS_MAX, "{remembered}");
    }

    #[test]
    fn counters_begin_all_over_the_range() {
        let quarters = BTreeSet::from([(); 200].map(|()| NumberSource::random().allocate() >> 29));
        assert_eq!(quarters, BTreeSet::from([0, 1, 2, 3]));
    }

    #[test]
    fn the_order_of_numbers_holds_where_the_counter_wraps() {
        let last = i32::MAX as u32;
        assert!(super::precedes(1, 2) && super::precedes(last, 1));
        assert!(!super::precedes(2, 2) && !super::precedes(1, last));
    }
}
