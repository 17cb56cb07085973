//! Tracks a shortage of memory, and counts the clients that were refused and the circuits that were
//! closed because of it. Only the control thread sets the state. All threads read it: sockets call
//! [`is_scarce`], and the code that accepts new clients calls [`Overload::refuses`].

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::limits;

/// The severity of a shortage, from mildest to worst. The resource is memory, or the number of
/// circuits that one core may have open.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Shortage {
    /// Usage is above [`limits::SHORT_PERCENT`]. Circuits without a stream are closed.
    Short,
    /// The resource is nearly used up: soon new clients would have to be refused.
    Scarce,
    /// The resource is used up.
    Full,
}

impl Shortage {
    /// Returns the severity when `used` out of `max` is in use; `None` if there is no shortage.
    /// `Scarce` begins at `scarce_percent` of `max`. `max` is rounded down to a multiple of 10,000,
    /// so scale small counts up first.
    pub fn of(used: u64, max: u64, scarce_percent: u64) -> Option<Shortage> {
        let above = |percent: u64| used / 100 >= max / 10_000 * percent;
        if above(100) {
            Some(Shortage::Full)
        } else if above(scarce_percent) {
            Some(Shortage::Scarce)
        } else {
            above(limits::SHORT_PERCENT).then_some(Shortage::Short)
        }
    }
}

/// Whether memory is scarce. This is global, because a socket does not know its service.
static SCARCE: AtomicBool = AtomicBool::new(false);

/// Set whether memory is [scarce](Shortage::Scarce). While it is, sockets read ahead less.
pub fn set_scarce(scarce: bool) {
    SCARCE.store(scarce, Ordering::Relaxed);
}

/// Whether memory is scarce.
#[inline]
pub fn is_scarce() -> bool {
    SCARCE.load(Ordering::Relaxed)
}

/// Why a circuit was closed to make room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClosedFor {
    /// The circuit never had a stream.
    Unused,
    /// All streams of the circuit had ended.
    Idle,
    /// The circuit held the most bytes.
    Bytes,
}

/// Whether new clients are refused for lack of memory, and counts of what was refused or closed.
#[derive(Debug, Default)]
pub struct Overload {
    is_refusing: AtomicBool,
    refused_total: AtomicU64,
    /// The number of closed circuits for each [`ClosedFor`].
    closed_totals: [AtomicU64; 3],
}

impl Overload {
    /// Whether a new client has to be refused. If so, this also counts the refusal.
    pub fn refuses(&self) -> bool {
        let is_refusing = self.is_refusing();
        if is_refusing {
            self.refused_total.fetch_add(1, Ordering::Relaxed);
        }
        is_refusing
    }

    /// Whether new clients are being refused.
    pub fn is_refusing(&self) -> bool {
        self.is_refusing.load(Ordering::Relaxed)
    }

    /// Set whether new clients are refused from now on.
    pub fn set_refusing(&self, is_refusing: bool) {
        self.is_refusing.store(is_refusing, Ordering::Relaxed);
    }

    /// Count a circuit that was closed for this reason.
    pub fn note_closed(&self, reason: ClosedFor) {
        self.closed_totals[reason as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Clients refused so far.
    pub fn refused_total(&self) -> u64 {
        self.refused_total.load(Ordering::Relaxed)
    }

    /// Circuits closed so far for this reason.
    pub fn closed_total(&self, reason: ClosedFor) -> u64 {
        self.closed_totals[reason as usize].load(Ordering::Relaxed)
    }
}
