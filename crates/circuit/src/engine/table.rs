//! Values by keys that never name a later value in the same place.

use slab::Slab;

use crate::event::Key;

/// The links, circuits or streams of an engine.
pub(super) struct Table<T> {
    /// Each value with its serial.
    values: Slab<(u32, T)>,
    /// The serial of the last value.
    serial: u32,
}

impl<T> Table<T> {
    /// Without a value.
    pub(super) fn new() -> Table<T> {
        Table { values: Slab::new(), serial: 0 }
    }

    /// Add a value.
    pub(super) fn insert(&mut self, value: T) -> Key {
        self.serial = self.serial.wrapping_add(1);
        Key { index: self.values.insert((self.serial, value)) as u32, serial: self.serial }
    }

    /// The value, unless it was removed.
    pub(super) fn get(&self, key: Key) -> Option<&T> {
        let (serial, value) = self.values.get(key.index as usize)?;
        (*serial == key.serial).then_some(value)
    }

    /// The same, to change it.
    pub(super) fn get_mut(&mut self, key: Key) -> Option<&mut T> {
        let (serial, value) = self.values.get_mut(key.index as usize)?;
        (*serial == key.serial).then_some(value)
    }

    /// Take the value out.
    pub(super) fn remove(&mut self, key: Key) -> Option<T> {
        self.get(key)?;
        Some(self.values.remove(key.index as usize).1)
    }

    /// Free the places after the last value.
    pub(super) fn trim(&mut self) {
        self.values.shrink_to_fit();
    }

    /// All values, to change them.
    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.values.iter_mut().map(|(_, (_, value))| value)
    }

    /// All values.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Key, &T)> {
        let keyed = |index: usize, serial| Key { index: index as u32, serial };
        self.values.iter().map(move |(index, (serial, value))| (keyed(index, *serial), value))
    }
}
