//! Starts, configures and watches the real binary, and sends it visitors, for tests and benchmarks
//! alike. It knows the product only from outside, so an edit of the product does not compile it.
//!
//! ```text
//!   Config::new().backends([echo()]).with("drain_s = 5")     the configuration
//!       .start(lab)                                          a Process, in a Place of its own
//!   process.ask("reload");  process.wait_for(..)             commands, status, log
//!   Visitors::pages(clients, onion, rate).finish()           a Tally
//! ```
//!
//! A function panics where it fails, with the process's status and log. One that begins with `try_`
//! returns that as an error, for a benchmark, which loses only a round by it.

#![expect(clippy::missing_errors_doc, reason = "an error here is a text for a test to show")]

mod backends;
mod binary;
pub mod cluster;
mod config;
mod json;
pub mod manual;
mod place;
mod process;
mod tally;
mod upgrade;
mod visitors;

use std::net::SocketAddr;

pub use nix::sys::signal::Signal;
pub use rustbalance_lab::client::fresh_user;
pub use rustbalance_lab::disk::SmallDisk;
pub use rustbalance_lab::measure::has_ended;
pub use rustbalance_lab::{
    Answer, Client, Lab, LabOptions, NO_NETWORK, NginxConfig, Program, or_panic, repository,
    send_signal, skipped, skipped_in_part, wait_until,
};
pub use rustbalance_types::clock;
pub use serde_json::{Value, json};

pub use self::backends::{backend, echo, echoes, reaches};
pub use self::binary::{binary, built, path_in, scratch, use_binary};
pub use self::config::Config;
pub use self::json::Json;
pub use self::place::{Place, Words, read, write};
pub use self::process::{Found, Process, api, eventually};
pub use self::tally::{Request, Tally, median, percentile};
pub use self::visitors::{Visitors, fetch_page, pause};

/// Returns an address of loopback that stays free for a process that binds it later. A port that
/// the kernel chooses would not: any connection may get it as its source port.
pub fn free_address() -> SocketAddr {
    ([127, 0, 0, 1], rustbalance_lab::free_port().expect("loopback has ports")).into()
}

/// Returns whether the test has to be skipped because `purpose` needs root, and reports that.
pub fn lacks_root(purpose: &str) -> bool {
    let lacks = !nix::unistd::geteuid().is_root();
    if lacks {
        skipped(format!("{purpose} needs root"));
    }
    lacks
}

/// Asserts that `text` contains each of `words`.
#[track_caller]
pub fn assert_has(text: &str, words: &[&str]) {
    for word in words {
        assert!(text.contains(word), "{word:?} is not in:\n{text}");
    }
}

/// Asserts that `text` contains none of `words`.
#[track_caller]
pub fn assert_lacks(text: &str, words: &[&str]) {
    for word in words {
        assert!(!text.contains(word), "{word:?} is in:\n{text}");
    }
}
