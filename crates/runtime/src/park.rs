//! Whether a core sleeps: tells a thread that gives the core work whether it has to wake the core.
//!
//! ```text
//!   the core:         sets the flag   | fence | checks for work once more -> sleeps if none
//!   another thread:   queues the work | fence | checks the flag           -> wakes the core if set
//! ```
//!
//! At least one of the two checks sees what the other side did first, because both fences are
//! sequentially consistent: a core never sleeps while there is work for which no thread wakes it.
//! The first thread that sees the core asleep clears the flag, so many threads wake it only once.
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
    /// The core is about to sleep. It checks for work after this, and sleeps only if there is none.
    pub(crate) fn fall_asleep(&self) {
        self.asleep.store(true, Ordering::Relaxed);
        fence(Ordering::SeqCst);
    }

    /// The core is awake: no thread has to wake it.
    pub(crate) fn wake_up(&self) {
        self.asleep.store(false, Ordering::Relaxed);
    }

    /// Whether a thread that has just left work has to wake the core. `true` for one thread only.
    pub(crate) fn must_be_woken(&self) -> bool {
        fence(Ordering::SeqCst);
        self.asleep.load(Ordering::Relaxed) && self.asleep.swap(false, Ordering::AcqRel)
    }
}
