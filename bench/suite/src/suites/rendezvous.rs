//! `rendezvous`: CPU for a new client, beside C tor. It depends on the directory, so the large one
//! has four controls.

use anyhow::Result;
use kit::fresh_user;
use rustbalance_lab::directory::LargeOptions;

use super::bytes;
use super::wire::CLIENT;
use crate::bench::{Bench, Level};
use crate::cost::cost_of;
use crate::sample::{Sample, Values};
use crate::site::Site;
use crate::subject::{Kind, Subject};
use crate::threads::all_at_once;

/// The suite's name.
pub(crate) const NAME: &str = "rendezvous";
/// The case that is like the public network.
pub(crate) const LARGE: &str = "10,261 relays";
/// The case with the lab's own directory.
pub(crate) const SMALL: &str = "16 relays";
/// The control for the processor's caches: the subjects of [`LARGE`] take turns, under more load.
pub(crate) const IN_TURNS: &str = "10,261 relays, one subject at a time";

/// Each case and its directory.
pub(crate) const CASES: [(&str, Option<LargeOptions>); 4] = [
    (LARGE, Some(LargeOptions::PUBLIC)),
    (SMALL, None),
    (
        "10,261 relays without families",
        Some(LargeOptions { has_families: false, ..LargeOptions::PUBLIC }),
    ),
    (
        "10,261 relays that can all be drawn",
        Some(LargeOptions { generated_weight: 1, ..LargeOptions::PUBLIC }),
    ),
];

/// Clients that wait for one subject at the same time.
const AT_ONCE: usize = 4;

/// Steps that it takes.
pub(crate) fn steps(level: Level) -> usize {
    level.pick(1, 2, CASES.len()) + rounds_in_turns(level)
}

/// Returns each bound's name and value.
pub(crate) fn bounded(samples: &[Sample]) -> [(&'static str, Option<f64>); 2] {
    [("rendezvous.default", LARGE), ("rendezvous.small", SMALL)]
        .map(|(name, case)| (name, Kind::DEFAULT.times_c_tor(samples, (NAME, case), CLIENT)))
}

/// Only the first case has all `kinds`.
pub(crate) fn run(bench: &mut Bench, kinds: &[Kind], rounds: usize) -> Result<()> {
    let level = bench.level;
    let clients = level.pick(4, 12, 24);
    for (case, directory) in CASES.into_iter().take(level.pick(1, 2, CASES.len())) {
        let subjects =
            bench.start(if case == LARGE { kinds } else { &Kind::DEFAULTS }, directory)?;
        let windows = bytes::windows(level, rounds);
        bench.measure_together((NAME, case), windows, &subjects, |site, at| {
            serve(site, &subjects[at], clients, AT_ONCE)
        })?;
        if case == LARGE {
            bench.interleave(
                (NAME, IN_TURNS),
                rounds_in_turns(level),
                &subjects,
                |site, one| serve(site, one, 6 * clients, 6 * AT_ONCE),
            )?;
        }
    }
    Ok(())
}

fn rounds_in_turns(level: Level) -> usize {
    level.pick(0, 1, 3)
}

/// Sends so many new clients, and returns the figures.
fn serve(site: &Site, subject: &Subject, clients: usize, at_once: usize) -> Result<Values> {
    let visit = |at| site.fetch_page(at, &subject.onion, &fresh_user());
    let ((), cost) = cost_of(&subject.tree, || all_at_once(clients, at_once, visit))?;
    Ok(Values::from([
        (CLIENT, cost.cpu_seconds * 1e3 / clients as f64),
        ("clients_per_second", clients as f64 / cost.seconds),
    ]))
}
