//! Circuit numbers as tor has them: a single number identifies a client's circuit, whichever
//! instance carries it. `onion` allocates them, `proxy` writes them into tor's PROXY line,
//! `components` finds their circuits.
//!
//! A number is 1 to [`CIRCUIT_NUMBER_MAX`]. The process has one counter, so a number is reused only
//! after all others. For a circuit of an instance, the number is the `serial` of its [`CircuitId`].
//! For a listener's circuit another program chooses the serial, so the circuit gets a number when a
//! PROXY line needs one.
//!
//! A PROXY line encodes a circuit as an IPv6 address, and tor's address for number N is the same as
//! ours for the ID `0/N`. So every command that takes an ID reads `0/N` as the circuit with number
//! N, on any instance; see [`id`].

use std::collections::HashMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};

use crate::limits::{
    CIRCUIT_NUMBER_MAX, CIRCUIT_NUMBERS_APART, LISTEN_INSTANCE_FIRST, LISTENER_NUMBERS_MAX,
};
use crate::stream::CircuitId;

/// The counter of circuit numbers. Written by every data core, once for each circuit.
struct NumberSource(AtomicU32);

/// The numbers of listeners' circuits. No listener learns of a circuit's end, so a circuit is
/// forgotten when at least half of [`LISTENER_NUMBERS_MAX`] others have had a stream since its last
/// one. Its next stream then gets a new number.
#[derive(Default)]
struct ListenerNumbers {
    recent: NumberTable,
    older: NumberTable,
}

#[derive(Default)]
struct NumberTable {
    numbers: HashMap<CircuitId, u32>,
    circuits: HashMap<u32, CircuitId>,
}

static COUNTER: NumberSource = NumberSource(AtomicU32::new(1));
static LISTENER_NUMBERS: LazyLock<Mutex<ListenerNumbers>> = LazyLock::new(Mutex::default);

/// Allocate the number of a new circuit.
pub fn allocate() -> u32 {
    COUNTER.allocate()
}

/// Returns the counter's current value, from which the next number is allocated.
pub fn next() -> u32 {
    COUNTER.0.load(Ordering::Relaxed) & CIRCUIT_NUMBER_MAX
}

/// Start numbering far from the old process of an upgrade; `old_next` is that process's [`next`].
/// Call before the first circuit opens.
pub fn begin_apart_from(old_next: u32) {
    COUNTER.begin_apart_from(old_next);
}

/// The number of a circuit.
pub fn of(circuit: CircuitId) -> u32 {
    match circuit.instance < LISTEN_INSTANCE_FIRST {
        true => circuit.serial,
        false => listener_numbers().number(circuit, &COUNTER),
    }
}

/// The ID by which a command names the circuit with this number, also across an upgrade.
pub fn id(number: u32) -> CircuitId {
    CircuitId { instance: 0, serial: number }
}

/// The listener's circuit that has this number, if one has.
pub fn listener_circuit(number: u32) -> Option<CircuitId> {
    listener_numbers().circuit(number)
}

fn listener_numbers() -> MutexGuard<'static, ListenerNumbers> {
    LISTENER_NUMBERS.lock().unwrap_or_else(PoisonError::into_inner)
}

impl NumberSource {
    fn allocate(&self) -> u32 {
        loop {
            // To tor's controllers, 0 means no circuit.
            let number = self.0.fetch_add(1, Ordering::Relaxed) & CIRCUIT_NUMBER_MAX;
            if number != 0 {
                return number;
            }
        }
    }

    fn begin_apart_from(&self, old_next: u32) {
        self.0.store(old_next.wrapping_add(CIRCUIT_NUMBERS_APART), Ordering::Relaxed);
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
}
