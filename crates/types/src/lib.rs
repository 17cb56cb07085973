//! The types and helpers that all crates of RustBalance share. This crate depends on none of them,
//! and contains no Tor code.
//!
//! | topic | modules |
//! |---|---|
//! | streams and instances | [`stream`], [`circuit_number`], [`role`], [`stage`], [`name32`] |
//! | counting | [`counters`], [`histogram`], [`overload`] |
//! | limiting | [`token_bucket`], [`allowance`], [`limits`] |
//! | the report of a probe | [`probe_report`] |
//! | the configuration | [`config_error`], [`workload`], [`capacity`] |
//! | the log | [`log_book`], [`redact`], [`repeats`], [`lost_lines`] |
//! | stored state | [`state_dir`], [`whole_file`], [`file_version`], [`disk_space`] |
//! | other files, secrets | [`bounded_file`], [`no_follow`], [`socket_file`], [`secret`] |
//! | permissions | `permissions` (a feature), [`trusted_group`], [`mounts`] |
//! | the cryptography of TLS | `tls` (a feature) |
//! | time, locks | [`clock`], [`timers`], [`sync`] |
//! | large slices, addresses, messages | [`copy`], [`ip`], [`text`], [`shell`] |

pub mod allowance;
pub mod bounded_file;
pub mod capacity;
pub mod circuit_number;
pub mod clock;
pub mod config_error;
pub mod copy;
pub mod counters;
pub mod disk_space;
pub mod file_version;
pub mod histogram;
pub mod ip;
pub mod limits;
pub mod log_book;
pub mod lost_lines;
pub mod mounts;
pub mod name32;
pub mod no_follow;
pub mod overload;
#[cfg(feature = "permissions")]
pub mod permissions;
pub mod probe_report;
pub mod redact;
pub mod repeats;
pub mod role;
pub mod secret;
pub mod shell;
pub mod socket_file;
pub mod stage;
pub mod state_dir;
pub mod stream;
pub mod sync;
#[cfg(feature = "testing")]
pub mod testing;
pub mod text;
pub mod timers;
#[cfg(feature = "tls")]
pub mod tls;
pub mod token_bucket;
pub mod trusted_group;
pub mod whole_file;
pub mod workload;
