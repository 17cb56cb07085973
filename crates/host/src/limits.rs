//! Size limits for the files that this crate reads, and thresholds for `rustbalance tune`.

pub(crate) use rustbalance_types::limits::*;

/// The maximum size of one file of a tuning profile, the TOML files that list the wanted kernel
/// settings.
pub(crate) const PROFILE_BYTES_MAX: u64 = 1 << 20;

/// The maximum number of files in a tuning profile.
pub(crate) const PROFILE_FILES_MAX: usize = 100;

/// The maximum size of the file in which `tune apply` saves the settings' original values.
pub(crate) const ORIGINALS_BYTES_MAX: u64 = 16 << 20;

/// The maximum size of a file that is read from `/proc`, `/sys`, or the configuration directories
/// of sysctl and systemd.
pub(crate) const SETTING_BYTES_MAX: u64 = 1 << 20;

/// The minimum number of CPUs that should handle a network card's interrupts. `tune` prefers the
/// *free* CPUs of the card's NUMA node, those that RustBalance does not use. If there are fewer
/// than this, it also uses RustBalance's CPUs on that node.
pub(crate) const INTERRUPT_CPUS_MIN: usize = 2;

/// One free CPU is assumed to handle the interrupts for at most this many of RustBalance's CPUs.
/// With too few free CPUs for this ratio, RustBalance's CPUs on the card's NUMA node handle
/// interrupts too. The number is an estimate.
pub(crate) const CPUS_PER_INTERRUPT_CPU_MAX: usize = 4;
