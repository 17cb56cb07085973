//! What several areas use: times of day, counters, histograms, the log book, the stream trait,
//! secret bytes, redaction, sockets in the file system, the state directory, files that are
//! replaced as a whole or written without following links, and limits on repeated warnings.

pub mod allowance;
#[doc(hidden)]
pub mod bounded_file;
pub mod clock;
pub mod counters;
pub mod histogram;
pub mod log_book;
pub mod lost_lines;
pub mod no_follow;
pub mod overload;
pub mod redact;
pub mod repeats;
pub mod secret;
pub mod socket_file;
pub mod state_dir;
pub mod stream;
pub mod whole_file;
