//! `users`: memory for 32,000 users at the far end, beside another build of RustBalance.
//!
//! Each subject runs alone and once: memory differs little from run to run.

use std::path::Path;

use anyhow::{Result, ensure};

use super::{builds, wire};
use crate::bench::{Bench, Level};
use crate::far_end::{FarEnd, Mode, Setup};

/// The suite's name.
pub const NAME: &str = "users";
/// The case of the default configuration.
pub const DEFAULT: &str = "full vanguards, CGO, 32,000 users";
/// The case in which links take most of the memory.
pub const SINGLE_ONION: &str = "single onion mode, 32,000 users";
/// The relays among which users choose their rendezvous points by weight. 32,000 users then choose
/// at least as many different ones as on the public network, where those are about 5,850.
const RELAYS: usize = 7000;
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
    let relays = bench.level.pick(builds::DEFAULT.relays, RELAYS, RELAYS);
    let default = Setup { relays, ..builds::DEFAULT };
    let cases = [(DEFAULT, default), (SINGLE_ONION, Setup::new(Mode::SingleOnion, relays))];
    for (case, setup) in cases.into_iter().take(steps(bench.level)) {
        for (name, binary) in builds::binaries(&bench.site, other) {
            let (far, subject) = FarEnd::start(&bench.site, name, &binary, setup)?;
            let measured = wire::many_users(&far, &subject, users, None).and_then(|values| {
                // An earlier release gives some users of single onion mode three hops.
                let is_checked = setup.mode == Mode::SingleOnion && name == builds::SUBJECTS[0];
                let direct = values["users_of_one_hop"];
                ensure!(!is_checked || direct == users as f64, "only {direct} users have one hop");
                Ok(values)
            });
            bench.record_result(NAME, case, name, 0, measured)?;
        }
        bench.step(&format!("{NAME}, {case}"));
    }
    Ok(())
}
