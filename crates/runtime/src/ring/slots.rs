//! Operations that the kernel knows of.
//!
//! An operation owns the memory and the descriptors that the kernel uses for it, and stays here
//! until its last completion has come: dropping a future never frees memory that the kernel uses.
//! A completion carries the slot's index and its generation (`user_data`), so that a late
//! completion never reaches the next owner of the slot.

use slab::Slab;

/// Identifies an operation in flight. The lower half is the slot's index, the upper its generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct OpKey(u64);

impl OpKey {
    /// The key of no operation: cancellations have it, and their completions are ignored.
    pub(super) const NONE: u64 = u64::MAX;

    /// The value that the kernel keeps.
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
    /// The operations. While an operation is being worked on its slot is empty.
    used: Slab<Option<T>>,
    generations: Vec<u32>,
}

impl<T> Default for OpSlots<T> {
    fn default() -> OpSlots<T> {
        OpSlots { used: Slab::new(), generations: Vec::new() }
    }
}

impl<T> OpSlots<T> {
    /// A slot for an operation that will be put there with [`OpSlots::put_back`].
    pub(super) fn reserve(&mut self) -> OpKey {
        let index = self.used.insert(None);
        if index == self.generations.len() {
            self.generations.push(0);
        }
        // All ones would make `OpKey::NONE`.
        assert!(index < u32::MAX as usize, "a ring has fewer operations in flight");
        self.key(index)
    }

    /// The key of the operation in a slot.
    fn key(&self, index: usize) -> OpKey {
        OpKey(u64::from(self.generations[index]) << 32 | index as u64)
    }

    /// Take the operation of `user_data` to work on it; its slot stays reserved. `None` when it has
    /// ended already.
    pub(super) fn take(&mut self, user_data: u64) -> Option<(OpKey, T)> {
        let key = OpKey(user_data);
        if self.generations.get(key.index()) != Some(&key.generation()) {
            return None;
        }
        self.used.get_mut(key.index())?.take().map(|operation| (key, operation))
    }

    /// An operation; `None` when it has ended.
    pub(super) fn get(&self, key: OpKey) -> Option<&T> {
        let current = self.generations.get(key.index()) == Some(&key.generation());
        self.used.get(key.index()).filter(|_| current)?.as_ref()
    }

    pub(super) fn put_back(&mut self, key: OpKey, operation: T) {
        self.used[key.index()] = Some(operation);
    }

    /// The operation has ended: the slot is free for another.
    pub(super) fn free(&mut self, key: OpKey) {
        self.used.remove(key.index());
        let generation = &mut self.generations[key.index()];
        *generation = generation.wrapping_add(1);
    }

    /// Operations in flight.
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
