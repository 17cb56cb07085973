//! The table of the I/O operations that a ring (a core's io_uring or epoll driver) has in flight.
//!
//! An operation owns the memory and the file descriptors that the kernel uses for it. It stays in
//! its slot of the table until its last completion has arrived, so dropping a future never frees
//! memory that the kernel uses.
//!
//! A slot's *generation* counts how often the slot was freed. A completion carries the index and
//! the generation in its `user_data`, so a late completion never reaches the slot's next operation.

use slab::Slab;

/// Identifies an operation in flight. The low 32 bits are the index of its slot, and the high 32
/// bits are the slot's generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct OpKey(u64);

impl OpKey {
    /// A `user_data` that matches no operation. Cancellation requests carry it, so that their own
    /// completions are ignored.
    pub(super) const NONE: u64 = u64::MAX;

    /// Returns the key as io_uring's `user_data`, which the kernel copies into each completion.
    pub(super) fn user_data(self) -> u64 {
        self.0
    }

    fn index(self) -> usize {
        (self.0 & u64::from(u32::MAX)) as usize
    }

    /// How often the slot had been used before.
    fn generation(self) -> u32 {
        (self.0 >> 32) as u32
    }
}

#[derive(Debug)]
pub(super) struct OpSlots<T> {
    /// The slots in use. A slot is `None` while the ring holds its operation, to start it or to
    /// handle a completion.
    used: Slab<Option<T>>,
    /// The current generation of each slot, by index.
    generations: Vec<u32>,
}

impl<T> Default for OpSlots<T> {
    fn default() -> OpSlots<T> {
        OpSlots { used: Slab::new(), generations: Vec::new() }
    }
}

impl<T> OpSlots<T> {
    /// Reserve an empty slot, and return its key. The caller fills it with [`OpSlots::put_back`].
    pub(super) fn reserve(&mut self) -> OpKey {
        let index = self.used.insert(None);
        if index == self.generations.len() {
            self.generations.push(0);
        }
        // With the index `u32::MAX` a key could equal `OpKey::NONE`.
        assert!(index < u32::MAX as usize, "a ring has fewer operations in flight");
        self.key(index)
    }

    /// Returns the current key of the slot at `index`.
    fn key(&self, index: usize) -> OpKey {
        OpKey(u64::from(self.generations[index]) << 32 | index as u64)
    }

    /// Take the operation that `user_data` identifies out of its slot, which stays reserved.
    /// Returns `None` if the operation has already ended.
    pub(super) fn take(&mut self, user_data: u64) -> Option<(OpKey, T)> {
        let key = OpKey(user_data);
        if self.generations.get(key.index()) != Some(&key.generation()) {
            return None;
        }
        self.used.get_mut(key.index())?.take().map(|operation| (key, operation))
    }

    /// Returns the operation with this key, or `None` if it has ended.
    pub(super) fn get(&self, key: OpKey) -> Option<&T> {
        let is_current = self.generations.get(key.index()) == Some(&key.generation());
        self.used.get(key.index()).filter(|_| is_current)?.as_ref()
    }

    /// Store an operation in its reserved slot.
    pub(super) fn put_back(&mut self, key: OpKey, operation: T) {
        self.used[key.index()] = Some(operation);
    }

    /// Free the slot of an operation that has ended. Its key then matches no operation.
    pub(super) fn free(&mut self, key: OpKey) {
        self.used.remove(key.index());
        let generation = &mut self.generations[key.index()];
        *generation = generation.wrapping_add(1);
    }

    /// Returns the number of operations in flight.
    pub(super) fn len(&self) -> usize {
        self.used.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &T> {
        self.iter_with_keys().map(|(_, operation)| operation)
    }

    pub(super) fn iter_with_keys(&self) -> impl Iterator<Item = (OpKey, &T)> {
        self.used.iter().filter_map(|(index, operation)| {
            operation.as_ref().map(|operation| (self.key(index), operation))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::OpSlots;

    #[test]
    fn a_late_completion_does_not_reach_the_next_owner_of_the_slot() {
        let mut slots = OpSlots::default();
        let first = slots.reserve();
        slots.put_back(first, "first");
        assert_eq!(slots.take(first.user_data()), Some((first, "first")));
        slots.free(first);
        let second = slots.reserve();
        slots.put_back(second, "second");
        assert_eq!(first.index(), second.index());
        assert_eq!(slots.take(first.user_data()), None);
        assert_eq!(slots.take(second.user_data()), Some((second, "second")));
    }

    #[test]
    fn an_operation_that_is_worked_on_keeps_its_slot() {
        let mut slots = OpSlots::default();
        let first = slots.reserve();
        slots.put_back(first, 1);
        assert_eq!(slots.take(first.user_data()), Some((first, 1)));
        assert_eq!(slots.take(first.user_data()), None);
        assert_ne!(slots.reserve().index(), first.index());
        assert_eq!(slots.len(), 2);
    }

    #[test]
    fn no_operation_has_the_key_of_none() {
        let mut slots: OpSlots<()> = OpSlots::default();
        assert_eq!(slots.take(super::OpKey::NONE), None);
        assert_ne!(slots.reserve().user_data(), super::OpKey::NONE);
    }
}
