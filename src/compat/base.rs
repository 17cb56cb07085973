//! Re-exports that keep the paths of earlier releases under `rustbalance::base` working.

pub mod allowance {
    pub use rustbalance_types::allowance::Allowance;
}

pub mod clock {
    pub use rustbalance_types::clock::{NoLength, length, rfc3339, unix_seconds};
}

pub mod counters {
    pub use rustbalance_types::counters::{InstanceCounters, OpenGuard};
}

pub mod histogram {
    pub use rustbalance_types::histogram::{Durations, Histogram};
}

pub mod log_book {
    pub use rustbalance_types::log_book::{Entries, Entry, LevelRefused, LogBook};
}

pub mod lost_lines {
    pub use rustbalance_types::lost_lines::{note, total};
}

pub mod overload {
    pub use rustbalance_types::overload::{ClosedFor, Overload, Shortage, is_scarce, set_scarce};
}

pub mod redact {
    pub use rustbalance_types::redact::{REDACTED, Redacted, redacted, scrub};
}

pub mod repeats {
    pub use rustbalance_types::repeats::{Causes, LeftOut, Repeats};
}

pub mod secret {
    pub use rustbalance_types::secret::{SecretBytes, SecretText, read};
}

pub mod socket_file {
    pub use rustbalance_types::socket_file::{SocketFile, is_in_use, is_listened_on, is_socket};
}

pub mod state_dir {
    pub use rustbalance_types::state_dir::{StateDir, StateDirError};
}

pub mod stream {
    pub use rustbalance_types::stream::{
        Apart, CircuitId, ClientStream, EndReason, IncomingStream, NoCircuitId, OnionRead,
        OnionStream, OnionWrite, OpenOnion, Party,
    };
}

pub mod whole_file {
    pub use rustbalance_types::whole_file::{replace, sync_name};
}
