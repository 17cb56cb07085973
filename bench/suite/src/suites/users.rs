//! `users`: memory for 32,000 users at the far end, beside another build of RustBalance.
//!
//! Each subject runs alone and once: memory differs little from run to run.

use std::path::Path;

use anyhow::Result;

use super::{builds, wire};
use crate::bench::{Bench, Level};
use crate::far_end::{FarEnd, Mode, Setup};

/// The suite's name.
pub const NAME: &str = "users";
/// The case of the default configuration.
pub const DEFAULT: &str = "full vanguards, CGO, 32,000 users";
/// The case of `wire.users`, in which links take most of the memory.
pub const SINGLE_ONION: &str = "single onion mode, 32,000 users on 5,000 links";
/// The figure of both.
pub const MEMORY: &str = "memory_mb";

/// Steps that it takes: one for each case. A smoke run has single onion mode in `wire`.
pub fn steps(level: Level) -> usize {
    level.pick(1, 2, 2)
}

/// Measure.
///
/// # Errors
/// When a subject does not start, or results cannot be written.
pub fn run(bench: &mut Bench, other: Option<&Path>) -> Result<()> {
    let users = bench.level.pick(4, 32_000, 32_000);
    let cases = [(DEFAULT, builds::DEFAULT), (SINGLE_ONION, Setup::new(Mode::SingleOnion, 5000))];
    for (case, setup) in cases.into_iter().take(steps(bench.level)) {
        for (name, binary) in builds::binaries(&bench.site, other) {
            let (far, subject) = FarEnd::start(&bench.site, name, &binary, setup)?;
            let measured = wire::many_users(&far, &subject, users, setup.relays);
            bench.record_result(NAME, case, name, 0, measured)?;
        }
        bench.step(&format!("{NAME}, {case}"));
    }
    Ok(())
}
