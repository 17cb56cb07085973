//! The first row of `scale`: one instance and C tor in the lab, at the same time, each whole
//! process under the same quota. C tor does not accept the far end's certificates.

use anyhow::Result;
use rustbalance_lab::client::fresh_user;
use rustbalance_lab::quota::Quotas;

use super::{Load, NAME};
use crate::bench::{Bench, Level, cost_of};
use crate::sample::Values;
use crate::site::{Site, all_at_once};
use crate::subject::{Kind, Subject};
use crate::suites::bytes;

/// RustBalance's default on one core.
pub(super) const OURS: Kind =
    Kind::RustBalance { instances: 1, stacks: 1, vanguards: "full", io: "auto" };

pub(super) fn case_name(load: Load) -> String {
    format!("in the lab, {}", load.name())
}

/// Measures at half of `percent`, because the lab's relays would be the limit otherwise.
pub(super) fn run(bench: &mut Bench, percent: f64) -> Result<()> {
    let level = bench.level;
    // The small lab of a smoke run has too few relays for full vanguards.
    let is_smoke = level == Level::Smoke;
    let kinds =
        if is_smoke { vec![Kind::rustbalance(1)] } else { vec![Kind::CTor, OURS, Kind::CTor] };
    let percent = if is_smoke { 50.0 } else { percent / 2.0 };
    let subjects = bench.start(&kinds)?;
    let measure = |subject: &Subject, load: Load, amount: f64, work: &dyn Fn() -> Result<()>| {
        let ((), cost) = cost_of(&subject.tree, work)?;
        Ok(Values::from([
            (load.rate(), amount / cost.seconds),
            ("quota_used_percent", 1e4 * cost.cpu_seconds / cost.seconds / percent),
        ]))
    };
    let (streams, bytes) = level.pick((2, 100_000), (16, 600_000), (16, 2_000_000));
    let body = bench.site.body(bytes)?;
    let users = subjects.iter().map(|subject| bench.site.warm_up(&subject.onion, streams));
    let users = users.collect::<Result<Vec<_>>>()?;
    let quotas = subjects.iter().map(|subject| Quotas::for_process(subject.tree.roots[0], percent));
    let _quotas = quotas.collect::<Result<Vec<_>>>()?;
    let windows = bytes::windows(level, level.pick(1, 5, 5));
    let case = (NAME, &*case_name(Load::Bytes));
    bench.measure_together(case, windows.clone(), &subjects, |site, at| {
        let (subject, users) = (&subjects[at], &users[at]);
        measure(subject, Load::Bytes, (streams * bytes) as f64 * 8e-6, &|| {
            all_at_once(streams, streams, |at| site.download(at, &subject.onion, &users[at], &body))
        })
    })?;
    let clients = level.pick(2, 96, 288);
    let serve = |site: &Site, subject: &Subject, count| {
        all_at_once(count, 24, |at| site.fetch_page(at, &subject.onion, &fresh_user()).map(drop))
    };
    // These take the circuits that were built before the quota. A failure here shows again below.
    let count = subjects.len();
    let _ = all_at_once(count, count, |at| serve(&bench.site, &subjects[at], clients / 2));
    bench.measure_together((NAME, &case_name(Load::Clients)), windows, &subjects, |site, at| {
        let subject = &subjects[at];
        measure(subject, Load::Clients, clients as f64, &|| serve(site, subject, clients))
    })
}
