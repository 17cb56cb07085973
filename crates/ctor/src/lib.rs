//! Managed C tor daemons: their files, their processes and their control ports.
//!
//! ```text
//!   daemon (start, back-off, end) --> process (log, CPU)      torrc (text from a value)
//!         '--> control (commands, events) --> lines (bounded)
//! ```
//!
//! The crate `components` runs daemons, and `config::generate` writes a torrc; both know the
//! services. Nothing here knows arti, the contents of a descriptor or a backend. The files written
//! here contain no secret: tor makes its own keys, and the master key is not among them.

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
