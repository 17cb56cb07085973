//! Vectors and buffers that a core keeps for later use: each costs an allocation.

use std::cell::RefCell;
use std::thread::LocalKey;

/// The spare items of one kind, of one thread.
#[derive(Debug)]
pub struct Spare<T: 'static> {
    kept: RefCell<Vec<T>>,
    most: usize,
}

impl<T> Spare<T> {
    /// None yet, and never more than `most`.
    pub const fn new(most: usize) -> Spare<T> {
        Spare { kept: RefCell::new(Vec::new()), most }
    }

    /// Take one, if there is one. A thread that is ending has none any more.
    pub fn take(here: &'static LocalKey<Spare<T>>) -> Option<T> {
        here.try_with(|spare| spare.kept.borrow_mut().pop()).ok().flatten()
    }

    /// Give one back: it is kept unless `most` are kept already.
    pub fn give_back(here: &'static LocalKey<Spare<T>>, one: T) {
        // A thread that is ending keeps nothing.
        let _ = here.try_with(|spare| {
            let mut kept = spare.kept.borrow_mut();
            if kept.len() < spare.most {
                kept.push(one);
            }
        });
    }

    /// Drop them all.
    pub fn drop_all(here: &'static LocalKey<Spare<T>>) {
        drop(here.try_with(|spare| spare.kept.take()));
    }
}
