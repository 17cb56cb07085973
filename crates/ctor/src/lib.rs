//! Managed C tor daemons: their files, their processes and their control ports.
//!
//! | module | job |
//! |---|---|
//! | [`daemon`] | starts a daemon, restarts it with back-off, and ends it |
//! | `process` | spawns tor on its CPU, and reads its log |
//! | [`control`] | sends commands to the control port, and reads replies and events |
//! | `lines` | reads lines of bounded length |
//! | [`torrc`] | generates the text of a torrc |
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
