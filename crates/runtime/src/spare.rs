//! A bounded, thread-local store of used buffers. Reusing them saves allocations.
//!
//! A module declares a [`Spare`] in `thread_local!`, and passes that key to the functions here.

use std::cell::RefCell;
use std::thread::LocalKey;

/// The items of one type that one thread keeps for reuse.
#[derive(Debug)]
pub struct Spare<T: 'static> {
    items: RefCell<Vec<T>>,
    items_max: usize,
}

impl<T> Spare<T> {
    /// Creates an empty store for at most `items_max` items.
    pub const fn new(items_max: usize) -> Spare<T> {
        Spare { items: RefCell::new(Vec::new()), items_max }
    }

    /// Take a spare item. `None` if there is none, or the thread is exiting.
    pub fn take(key: &'static LocalKey<Spare<T>>) -> Option<T> {
        key.try_with(|spare| spare.items.borrow_mut().pop()).ok().flatten()
    }

    /// Keep an item for reuse, unless the store is full.
    pub fn recycle(key: &'static LocalKey<Spare<T>>, item: T) {
        // An exiting thread drops the item.
        let _ = key.try_with(|spare| {
            let mut items = spare.items.borrow_mut();
            if items.len() < spare.items_max {
                items.push(item);
            }
        });
    }

    /// Drop all spare items.
    pub fn drop_all(key: &'static LocalKey<Spare<T>>) {
        drop(key.try_with(|spare| spare.items.take()));
    }
}
