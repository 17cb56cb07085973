//! `memory`: the memory of the whole process after some work, beside C tor.
//!
//! Memory differs little from one start to the next, so each subject starts once.

use anyhow::Result;
use kit::fresh_user;

use super::rendezvous::{CASES, LARGE};
use crate::bench::{Bench, Level};
use crate::sample::{Sample, Values};
use crate::site::Site;
use crate::subject::{Kind, Subject};
use crate::threads::all_at_once;
use crate::web::Body;

/// The suite's name.
pub(crate) const NAME: &str = "memory";
/// All resident memory after the work.
pub(crate) const RESIDENT: &str = "memory_mb_after_work";
/// The part of it that no file holds.
pub(crate) const ANONYMOUS: &str = "anonymous_mb_after_work";

/// Steps that it takes: one for the large directory, and one for the small.
pub(crate) fn steps(level: Level) -> usize {
    level.pick(1, 2, 2)
}

/// Only the large directory has all `kinds`.
pub(crate) fn run(bench: &mut Bench, kinds: &[Kind]) -> Result<()> {
    let level = bench.level;
    let body = bench.site.web.body(level.pick(10_000, 1_000_000, 1_000_000))?;
    for (case, directory) in CASES.into_iter().take(steps(level)) {
        let mut kinds = if case == LARGE { kinds } else { &Kind::DEFAULTS }.to_vec();
        // Two of our processes differ more than two of C tor.
        kinds.extend((level != Level::Smoke).then_some(Kind::DEFAULT));
        let subjects = bench.start(&kinds, directory)?;
        bench
            .interleave((NAME, case), 1, &subjects, |site, one| measure(site, one, &body, level))?;
    }
    Ok(())
}

/// Returns each bound's name and value.
pub(crate) fn bounded(samples: &[Sample]) -> [(&'static str, Option<f64>); 2] {
    [("memory.two-to-one", RESIDENT), ("memory.anonymous", ANONYMOUS)]
        .map(|(name, figure)| (name, Kind::DEFAULT.times_c_tor(samples, (NAME, LARGE), figure)))
}

/// Sends new clients, of whom one in four downloads a megabyte, and returns the memory then.
fn measure(site: &Site, subject: &Subject, body: &Body, level: Level) -> Result<Values> {
    let Subject { onion, tree, .. } = subject;
    let idle = tree.memory_bytes();
    all_at_once(level.pick(2, 40, 40), 4, |at| match at % 4 {
        0 => body.fetch(site.client(at), onion, &fresh_user()).map(drop),
        _ => site.fetch_page(at, onion, &fresh_user()),
    })?;
    let bytes = [
        ("memory_mb_idle", idle),
        (RESIDENT, tree.memory_bytes()),
        (ANONYMOUS, tree.anonymous_bytes()),
        ("peak_mb", tree.peak_bytes()),
    ];
    Ok(bytes.map(|(name, bytes)| (name, bytes as f64 / 1e6)).into())
}
