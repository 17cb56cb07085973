//! A small flood in the lab: a few dozen unpaid introductions a second, at RustBalance and at C tor
//! at the same time. Each service accepts one client a second, so most of its CPU time goes into
//! waking up and refusing.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rustbalance_lab::{OnionServiceSpec, wait_until};

use super::NAME;
use crate::bench::{Bench, C_TORS, Level, cost_of};
use crate::sample::{Sample, Values, paired_ratio};
use crate::site::Site;
use crate::subject::{self, Subject};
use crate::suites::{builds, bytes};

const CASE: &str = "in the lab, a small unpaid flood";
/// The CPU time of the whole process for each introduction.
pub const COST: &str = "cpu_us_per_introduction";
/// The argument of `introducer` for 30 introductions a second.
const PACE_MS: &str = "200";

/// A running `introducer`.
struct IntroducerProcess {
    child: Mutex<Child>,
    dir: PathBuf,
}

/// Returns the bound's name and value.
pub fn bounded(samples: &[Sample]) -> (&'static str, Option<f64>) {
    ("flood.small", paired_ratio(samples, (NAME, CASE), (builds::SUBJECTS[0], &C_TORS), COST))
}

/// Measures so many windows.
///
/// # Errors
/// When a subject or its flood does not start, or results cannot be written.
pub fn run(bench: &mut Bench, rounds: usize, other: Option<&Path>) -> Result<()> {
    let (site, level) = (&bench.site, bench.level);
    let subjects = start_subjects(site, level, other)?;
    let floods = subjects.iter().map(|subject| IntroducerProcess::start(site, subject));
    let floods = floods.collect::<Result<Vec<_>>>()?;
    // The queues fill, and RustBalance renews its points so that clients fetch the puzzle.
    let settled = level.pick(1, 900, 900);
    wait_until("the floods settle", 240, || {
        let is_settled = |(flood, subject): (&IntroducerProcess, &Subject)| {
            store_descriptor(site, subject, &flood.dir).is_ok()
                && flood.sent().is_ok_and(|sent| sent >= settled)
        };
        std::thread::sleep(Duration::from_secs(level.pick(0, 5, 5)));
        let settled = floods.iter().zip(&subjects).filter(|pair| is_settled(*pair));
        (settled.count() == floods.len()).then_some(())
    })?;
    let before = counts(site, &floods, &subjects)?;
    let windows = bytes::windows(level, rounds);
    bench.measure_together((NAME, CASE), windows, &subjects, |_, at| {
        let first = floods[at].sent()?;
        let (last, cost) = cost_of(&subjects[at].tree, || {
            let is_enough = |sent: &u64| *sent >= first + level.pick(1, 30, 30);
            wait_until("introductions", 60, || floods[at].sent().ok().filter(is_enough))
        })?;
        let sent = (last - first) as f64;
        Ok(Values::from([
            (COST, cost.cpu_seconds * 1e6 / sent),
            ("offered_per_second", sent / cost.seconds),
        ]))
    })?;
    // A relay also answers an introduction for a point that has closed. And a service that accepts
    // no client would look cheaper.
    for (before, after) in before.into_iter().zip(counts(&bench.site, &floods, &subjects)?) {
        let [sent, queued] = [0, 1].map(|at| after[at].saturating_sub(before[at]));
        ensure!(
            level == Level::Smoke || (94 * sent..=99 * sent).contains(&(100 * queued)),
            "RustBalance has refused or queued {queued} of {sent} introductions, and not 29 in 30"
        );
    }
    Ok(())
}

/// Returns for each RustBalance process how many introductions were sent, and how many [`queued`].
fn counts(
    site: &Site,
    floods: &[IntroducerProcess],
    subjects: &[Subject],
) -> Result<Vec<[u64; 2]>> {
    let ours = floods.iter().zip(subjects).filter(|(_, subject)| subject.config(0).is_some());
    ours.map(|(flood, subject)| Ok([flood.sent()?, queued(site, subject)?])).collect()
}

/// Starts RustBalance, the other binary and two C tor daemons, all with vanguards lite.
fn start_subjects(site: &Site, level: Level, other: Option<&Path>) -> Result<Vec<Subject>> {
    let tables = format!(
        "{}[service.pow]\nenabled = true\nqueue_rate = 1\nqueue_burst = 1\n\
         [turbo]\ninstances = 2\n[arti.vanguards]\nmode = \"lite\"\n{}",
        subject::service(site),
        site.lab.arti_toml()
    );
    let mut subjects = Vec::new();
    for (name, binary) in builds::binaries(site, other).into_iter().take(2) {
        subjects.push(Subject::with_tables(name, site, &binary, &tables)?);
    }
    let spec = OnionServiceSpec {
        ports: site.targets().to_vec(),
        vanguards_lite: true,
        extra: "HiddenServicePoWDefensesEnabled 1\nHiddenServicePoWQueueRate 1\n\
                HiddenServicePoWQueueBurst 1"
            .to_owned(),
    };
    for name in C_TORS.into_iter().take(level.pick(0, 2, 2)) {
        let service = site.lab.onion_service(&spec)?;
        subjects.push(Subject::of_processes(name.to_owned(), service.hostname, vec![service.pid]));
    }
    subjects.iter().try_for_each(|subject| site.wait_until_served(&subject.onion))?;
    Ok(subjects)
}

/// Returns how many introductions wait in RustBalance's queue, or were dropped from it.
fn queued(site: &Site, subject: &Subject) -> Result<u64> {
    let status = subject.status(site, 0)?;
    let count = |name| status["services"][0]["pow"][name].as_u64();
    let counts = ["queue", "expired_total", "trimmed_total"].into_iter().map(count);
    counts.sum::<Option<u64>>().context("the status has no counts of the queue")
}

/// Fetches the subject's descriptor, and puts it where its `introducer` reads it.
fn store_descriptor(site: &Site, subject: &Subject, dir: &Path) -> Result<()> {
    let descriptor = site.client(0).control()?.fetch_descriptor(&subject.onion)? + "\n";
    std::fs::write(dir.join("descriptor.new"), descriptor)?;
    Ok(std::fs::rename(dir.join("descriptor.new"), dir.join("descriptor"))?)
}

impl IntroducerProcess {
    fn start(site: &Site, subject: &Subject) -> Result<IntroducerProcess> {
        let dir = subject::new_directory(site, "introducer")?;
        std::fs::write(dir.join("arti.toml"), site.lab.arti_toml())?;
        wait_until("the descriptor", 180, || store_descriptor(site, subject, &dir).ok())?;
        let program = site.program("introducer")?;
        let mut command = site.lab.command(program.to_str().context("the path is not UTF-8")?);
        command.arg(&dir).args([&subject.onion, PACE_MS]);
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        Ok(IntroducerProcess { child: Mutex::new(child), dir })
    }

    /// Returns the number of introductions so far.
    fn sent(&self) -> Result<u64> {
        let mut child = self.child.lock().expect("no thread panics with the lock");
        writeln!(child.stdin.as_ref().context("its input is piped")?)?;
        let mut line = String::new();
        BufReader::new(child.stdout.as_mut().context("its output is piped")?)
            .read_line(&mut line)?;
        line.trim().parse().context("the introducer has ended")
    }
}

impl Drop for IntroducerProcess {
    fn drop(&mut self) {
        if let Ok(child) = self.child.get_mut() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
