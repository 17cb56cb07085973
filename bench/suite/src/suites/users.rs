//! `users`: memory for 32,000 users at the far end, also beside another build.
//!
//! Each subject runs alone and once: memory differs little from run to run.

use std::path::Path;

use anyhow::{Result, ensure};
use serde_json::json;

use super::builds;
use super::wire::CLIENT;
use crate::bench::Bench;
use crate::cost::cost_of;
use crate::far_end::{FarEnd, Mode, Setup};
use crate::sample::{Sample, Values, median};
use crate::site::PAGE_BYTES;

/// The suite's name.
pub(crate) const NAME: &str = "users";
/// The case of the default configuration.
pub(crate) const DEFAULT: &str = "full vanguards, CGO, 32,000 users";
/// The case in which links take most of the memory.
pub(crate) const SINGLE_ONION: &str = "single onion mode, 32,000 users";
/// The relays among which users choose their rendezvous points by weight. 32,000 users then choose
/// at least as many different ones as on the public network, where those are about 5,850.
const RELAYS: usize = 7000;
/// The figure of both.
pub(crate) const MEMORY: &str = "memory_mb";

/// Steps that it takes: one for each case.
pub(crate) const STEPS: usize = 2;

pub(crate) fn run(bench: &mut Bench, other: Option<&Path>) -> Result<()> {
    let users = bench.level.pick(4, 32_000, 32_000);
    let relays = bench.level.pick(builds::DEFAULT.relays, RELAYS, RELAYS);
    let default = Setup { relays, ..builds::DEFAULT };
    let cases = [(DEFAULT, default), (SINGLE_ONION, Setup::new(Mode::SingleOnion, relays))];
    for (case, setup) in cases {
        for (name, binary) in builds::binaries(other) {
            let far = FarEnd::start(&bench.site.lab, name, binary, setup)?;
            let measured = many_users(&far, users).and_then(|values| {
                // An earlier release gives some users of single onion mode three hops.
                let is_checked = setup.mode == Mode::SingleOnion && name == builds::SUBJECTS[0];
                let direct = values["users_of_one_hop"];
                ensure!(!is_checked || direct == users as f64, "only {direct} users have one hop");
                Ok(values)
            });
            bench.record_round((NAME, case), 0, [(name, measured)])?;
        }
        bench.step(&format!("{NAME}, {case}"));
    }
    Ok(())
}

/// Returns each bound's name and value.
pub(crate) fn bounded(samples: &[Sample]) -> [(&'static str, Option<f64>); 2] {
    let mb = |case| median(samples, (NAME, case), &builds::SUBJECTS[..1], MEMORY);
    [("users.default", mb(DEFAULT)), ("users.single-onion", mb(SINGLE_ONION))]
}

/// Users join at relays that they choose by weight, and stay. Then each fetches one more page.
fn many_users(far: &FarEnd, users: usize) -> Result<Values> {
    let tree = &far.subject.tree;
    let (_, joining) = cost_of(tree, || far.send("join", json!({ "users": users })))?;
    let joined_bytes = tree.memory_bytes();
    let fetch = json!({ "users": users, "bytes": PAGE_BYTES });
    let (answer, pages) = cost_of(tree, || far.transfer("fetch", fetch))?;
    let count = |name: &'static str| (name, answer[name].as_f64().unwrap_or(f64::NAN));
    Ok(Values::from([
        count("users"),
        count("users_of_one_hop"),
        count("links"),
        (MEMORY, tree.memory_bytes().max(joined_bytes) as f64 / 1e6),
        (CLIENT, joining.cpu_seconds * 1e3 / users as f64),
        ("cpu_ms_per_page", pages.cpu_seconds * 1e3 / users as f64),
    ]))
}
