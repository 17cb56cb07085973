//! Runs C tor daemons as child processes: writes their files, starts them, and talks to their
//! control ports. Each daemon is an instance of an onion service: it has keys and introduction
//! points of its own, and answers for the service's address, as under OnionBalance.
//!
//! | module | job |
//! |---|---|
//! | [`daemon`] | starts a daemon, restarts it with back-off, and ends it |
//! | `process` | spawns tor on its CPU, and reads its log |
//! | [`control`] | sends commands to the control port, and reads replies and events |
//! | `lines` | reads lines of bounded length |
//! | [`torrc`] | generates the text of a torrc |
//!
//! The crate `node` calls this crate to run the daemons, and `cli::generate` calls it to
//! write torrc files. Both callers say which onion services a daemon carries. This crate does not
//! use arti, parse descriptors or connect to backends. The files that it writes contain no secret:
//! tor generates the instances' keys itself, and never gets a service's master key.

mod control;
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
