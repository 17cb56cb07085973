//! A slab with generational keys, in which an engine stores its links, circuits and streams.
//!
//! A key is an index and a serial number. When an index is reused, the new value gets another
//! serial number, so the key of a removed value finds nothing.

use slab::Slab;

use crate::circuit::{Circuit, Client};
use crate::event::{CircuitKey, TableKey};

/// The links, circuits or streams of an engine.
pub(super) struct EngineTable<T> {
    /// Each value with its serial number.
    values: Slab<(u32, T)>,
    /// The serial number of the value that was inserted last.
    serial: u32,
}

impl<T> EngineTable<T> {
    /// Returns an empty table.
    pub(super) fn new() -> EngineTable<T> {
        EngineTable { values: Slab::new(), serial: 0 }
    }

    /// Add a value, and return its key.
    pub(super) fn insert(&mut self, value: T) -> TableKey {
        self.serial = self.serial.wrapping_add(1);
        TableKey { index: self.values.insert((self.serial, value)) as u32, serial: self.serial }
    }

    /// Returns the key's value, or `None` if it was removed.
    pub(super) fn get(&self, key: TableKey) -> Option<&T> {
        let (serial, value) = self.values.get(key.index as usize)?;
        (*serial == key.serial).then_some(value)
    }

    /// Returns the key's value mutably, or `None` if it was removed.
    pub(super) fn get_mut(&mut self, key: TableKey) -> Option<&mut T> {
        let (serial, value) = self.values.get_mut(key.index as usize)?;
        (*serial == key.serial).then_some(value)
    }

    /// Remove the key's value, and return it.
    pub(super) fn remove(&mut self, key: TableKey) -> Option<T> {
        self.get(key)?;
        Some(self.values.remove(key.index as usize).1)
    }

    /// Free the unused capacity after the highest index in use.
    pub(super) fn trim(&mut self) {
        self.values.shrink_to_fit();
    }

    /// Iterate mutably over all values.
    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.values.iter_mut().map(|(_, (_, value))| value)
    }

    /// Iterate over all values, with their keys.
    pub(super) fn iter(&self) -> impl Iterator<Item = (TableKey, &T)> {
        let key_of = |index: usize, serial| TableKey { index: index as u32, serial };
        self.values.iter().map(move |(index, (serial, value))| (key_of(index, *serial), value))
    }
}

/// Returns a circuit's client; `None` if the circuit has closed or has no client.
pub(super) fn client(circuits: &mut EngineTable<Circuit>, key: CircuitKey) -> Option<&mut Client> {
    circuits.get_mut(key.0)?.client.as_deref_mut()
}
