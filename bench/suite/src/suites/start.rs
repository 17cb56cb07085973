//! `start`: from a start to the first request that is served, and how a restart looks to clients.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use rustbalance_lab::client::fresh_user;

use crate::bench::{Bench, Level};
use crate::sample::{Sample, Values};
use crate::site::{Site, all_at_once};
use crate::subject::{Kind, Subject};

/// The suite's name.
pub const NAME: &str = "start";
/// The case of a start with a new key.
pub const START: &str = "start";
/// The case of a restart under clients.
pub const RESTART: &str = "restart";

/// The subjects.
fn kinds(level: Level) -> Vec<Kind> {
    let mut kinds = vec![Kind::rustbalance(level.pick(1, 2, 2))];
    kinds.extend((level != Level::Smoke).then_some(Kind::CTor));
    kinds.extend((level != Level::Smoke).then_some(Kind::Classic { daemons: 2 }));
    kinds
}

/// Rounds: each starts every process again.
fn rounds(level: Level) -> usize {
    level.pick(1, 1, 3)
}

/// Steps that it takes.
pub fn steps(level: Level) -> usize {
    kinds(level).len() * rounds(level)
}

/// Measure.
///
/// # Errors
/// When results cannot be written.
pub fn run(bench: &mut Bench) -> Result<()> {
    for round in 0..rounds(bench.level) {
        for kind in kinds(bench.level) {
            let subject = kind.name();
            for (case, outcome) in one(bench, &kind).unwrap_or_else(|why| vec![(START, Err(why))]) {
                let void = outcome.as_ref().err().map(|error| format!("{error:#}"));
                if let Some(why) = &void {
                    bench.say(&format!("void: {subject}: {why}"));
                }
                let (case, subject) = (case.to_owned(), subject.clone());
                let values = outcome.unwrap_or_default();
                bench.record(Sample { suite: NAME, case, subject, round, values, void })?;
            }
            bench.step(&format!("{NAME}, {subject}"));
        }
    }
    Ok(())
}

/// Start one, wait for the first request that is served, restart it where that is one process.
/// Gives each case with its figures, or with the reason why it has none.
///
/// # Errors
/// When the subject does not start, the first time or the second.
fn one(bench: &Bench, kind: &Kind) -> Result<Vec<(&'static str, Result<Values>)>> {
    let started = Instant::now();
    let mut subject = kind.start(&bench.site)?;
    while bench.site.fetch_page(0, &subject.onion, &fresh_user()).is_err() {
        anyhow::ensure!(started.elapsed() < Duration::from_secs(240), "it is never reachable");
    }
    let mut start = Values::from([("seconds_to_served", started.elapsed().as_secs_f64())]);
    start.extend(subject.ready.map(|ready| ("seconds_to_ready", ready.as_secs_f64())));
    let mut cases = vec![(START, Ok(start))];
    // Clients that hold the old descriptor may ask for minutes in vain: too long for a smoke run.
    if !matches!(kind, Kind::Classic { .. }) && bench.level != Level::Smoke {
        let values = restart(&bench.site, &mut subject)?;
        let why = || format!("no client was served within {OUTAGE_MAX:?} of the restart");
        cases.push((RESTART, values.with_context(why)));
    }
    Ok(cases)
}

/// How long before the restart clients ask, so that they hold the descriptor.
const BEFORE: Duration = Duration::from_secs(3);
/// How long after it everything must go well again.
const AFTER: Duration = Duration::from_secs(5);
/// How long clients ask after the restart at most. The relay of an old introduction point may go on
/// to acknowledge introductions for minutes, and so long a C tor client keeps the old descriptor.
const OUTAGE_MAX: Duration = Duration::from_secs(180);

/// Kill a service at once and start it again, while clients go on asking. `None` when no client was
/// served within [`OUTAGE_MAX`].
fn restart(site: &Site, subject: &mut Subject) -> Result<Option<Values>> {
    let onion = subject.onion.clone();
    let ended = AtomicBool::new(false);
    // When each request began, when it ended, and whether it was served.
    let requests = Mutex::new(Vec::new());
    let started = Instant::now();
    let mut killed_at = Duration::ZERO;
    std::thread::scope(|scope| -> Result<()> {
        let asking = scope.spawn(|| {
            all_at_once(usize::MAX, 4, |at| {
                anyhow::ensure!(!ended.load(Ordering::Relaxed), "it is over");
                let began = started.elapsed();
                let served = site.fetch_page(at, &onion, &fresh_user()).is_ok();
                let request = (began, started.elapsed(), served);
                requests.lock().unwrap_or_else(std::sync::PoisonError::into_inner).push(request);
                Ok(())
            })
        });
        let waited = |until: Duration| std::thread::sleep(until.saturating_sub(started.elapsed()));
        waited(BEFORE);
        killed_at = started.elapsed();
        let result = subject.restart(site);
        while result.is_ok() && started.elapsed() < killed_at + OUTAGE_MAX {
            let list = requests.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
            let back = list.iter().find(|(began, _, served)| *began > killed_at && *served);
            let back = back.map(|(_, ended, _)| *ended);
            drop(list);
            if back.is_some_and(|back| started.elapsed() > back + AFTER) {
                break;
            }
            waited(started.elapsed() + Duration::from_millis(100));
        }
        ended.store(true, Ordering::Relaxed);
        // It ends with the error that ended it.
        let _ = asking.join();
        result
    })?;
    let list = requests.into_inner().unwrap_or_else(std::sync::PoisonError::into_inner);
    let failed = list.iter().filter(|(_, _, served)| !served).count();
    let back = list.iter().filter(|(began, _, served)| *began > killed_at && *served);
    let back = back.map(|(_, ended, _)| *ended).min();
    let Some(back) = back else { return Ok(None) };
    Ok(Some(Values::from([
        ("seconds_without_service", (back - killed_at).as_secs_f64()),
        ("requests_failed", failed as f64),
        ("requests", list.len() as f64),
    ])))
}
