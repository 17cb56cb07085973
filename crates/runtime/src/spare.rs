//! Vectors and buffers that a core keeps for reuse, to save allocations.

use std::cell::RefCell;
use std::thread::LocalKey;

/// The spare items of one kind, of one thread.
#[derive(Debug)]
pub struct Spare<T: 'static> {
    kept: RefCell<Vec<T>>,
    items_max: usize,
}

impl<T> Spare<T> {
    /// Creates an empty store for at most `items_max` items.
    pub const fn new(items_max: usize) -> Spare<T> {
        Spare { kept: RefCell::new(Vec::new()), items_max }
    }

    /// Take a spare item. `None` if there is none, or the thread is exiting.
    pub fn take(key: &'static LocalKey<Spare<T>>) -> Option<T> {
        key.try_with(|spare| spare.kept.borrow_mut().pop()).ok().flatten()
    }

    /// Keep an item for reuse, unless the store is full.
    pub fn give_back(key: &'static LocalKey<Spare<T>>, item: T) {
        // An exiting thread drops the item.
        let _ = key.try_with(|spare| {
            let mut kept = spare.kept.borrow_mut();
            if kept.len() < spare.items_max {
                kept.push(item);
            }
        });
    }

    /// Drop all spare items.
    pub fn drop_all(key: &'static LocalKey<Spare<T>>) {
        drop(key.try_with(|spare| spare.kept.take()));
    }
}
