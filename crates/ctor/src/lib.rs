//! Managed C tor daemons: their files, their processes and their control ports.
//!
//! ```text
//!   daemon (start, back-off, end) --> process (log, CPU)      torrc (text from a value)
//!         '--> control (commands, events) --> lines (bounded)
//! ```
//!
//! The crate `components` runs the daemons, and `config::generate` writes torrcs; both pass in the
//! services. This crate does not use arti, parse descriptors or connect to backends. The files that
//! it writes contain no secret: tor generates the instances' keys itself, and never gets the master
//! key.

pub mod control;
pub mod daemon;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
pub mod limits;
mod lines;
mod process;
pub mod torrc;

pub use self::daemon::{Carried, Close, DaemonReport, DaemonSettings};
pub use self::process::find_program;
pub use self::torrc::{HiddenPort, HiddenService, Torrc, TorrcError};
