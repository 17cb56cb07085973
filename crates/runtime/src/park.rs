//! A flag that prevents lost wake-ups. A core (a thread with its own executor) sets the flag before
//! it sleeps. Another thread that queues work for the core checks the flag, and wakes the core only
//! if the flag is set. The executor's run queue and the I/O driver's request queue each have one.
//!
//! ```text
//!   the core:         sets the flag   | fence | checks for work once more -> sleeps if none
//!   another thread:   queues the work | fence | checks the flag           -> wakes the core if set
//! ```
//!
//! Both fences are sequentially consistent. So the core sees the work, or the other thread sees the
//! flag, or both. The first thread that sees the flag clears it, so the core is woken only once,
//! even if many threads queue work.
//!
//! `bench/model` runs this file under [loom](https://docs.rs/loom), in every order of steps that
//! the memory model allows.

#[cfg(not(loom))]
use std::sync::atomic::{AtomicBool, Ordering, fence};

#[cfg(loom)]
use loom::sync::atomic::{AtomicBool, Ordering, fence};

/// The flag that says whether a core sleeps, or is about to.
#[derive(Debug, Default)]
pub(crate) struct Parking {
    asleep: AtomicBool,
}

impl Parking {
    /// Set the flag. The core must check for work once more afterwards, and may sleep only if there
    /// is none.
    pub(crate) fn fall_asleep(&self) {
        self.asleep.store(true, Ordering::Relaxed);
        fence(Ordering::SeqCst);
    }

    /// Clear the flag: the core is awake, so no thread has to wake it.
    pub(crate) fn wake_up(&self) {
        self.asleep.store(false, Ordering::Relaxed);
    }

    /// Whether the caller, which has just queued work, has to wake the core. Clears the flag, so
    /// only one caller gets `true`.
    pub(crate) fn must_be_woken(&self) -> bool {
        fence(Ordering::SeqCst);
        self.asleep.load(Ordering::Relaxed) && self.asleep.swap(false, Ordering::AcqRel)
    }
}
