//! The bounds of this crate, and the relations between them.

pub(crate) use rustbalance_config::limits::*;
pub(crate) use rustbalance_types::limits::*;

/// Bytes of one file of a profile.
pub const PROFILE_BYTES_MAX: u64 = 1 << 20;

/// Files of one profile.
pub const PROFILE_FILES_MAX: usize = 100;

/// Bytes of the file that has the originals.
pub const ORIGINALS_BYTES_MAX: u64 = 16 << 20;

/// Bytes of one file of the kernel's, or below sysctl.d.
pub const SETTING_BYTES_MAX: u64 = 1 << 20;

/// CPUs that serve a network card, at least. With fewer free ones on the card's node, the service's
/// own CPUs there serve the card too.
pub(crate) const INTERRUPT_CPUS_MIN: usize = 2;

/// The same holds when the service has more CPUs than this for each free one. An estimate.
pub(crate) const CPUS_PER_INTERRUPT_CPU_MAX: usize = 4;
