//! Bounds of `rustbalance tune`: what it reads.

/// Bytes of one file of a profile.
pub const PROFILE_BYTES_MAX: u64 = 1 << 20;

/// Files of one profile.
pub const PROFILE_FILES_MAX: usize = 100;

/// Bytes of the file that has the originals.
pub const ORIGINALS_BYTES_MAX: u64 = 16 << 20;

/// Bytes of one file of the kernel's, or below sysctl.d.
pub const SETTING_BYTES_MAX: u64 = 1 << 20;
