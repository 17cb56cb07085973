//! The case `downloads`: the rate of sixteen downloads, a small page beside them, and the CPU for a
//! byte. A page that fails counts as one that took the visitor's whole patience.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use kit::{Client, pause};
use rustbalance_lab::pattern::WrongByte;
use rustbalance_lab::rough::PATIENCE;

use super::figures::{BUSIEST, BYTE, CALM_PAGE, FAILED_DOWNLOADS, PAGE, RATE};
use super::stage::{Chain, Stage, Visitor, WebFile};
use crate::cost::{BUSY, Tree, cost_of};
use crate::sample::{Values, median_of};
use crate::threads::{side_by_side, try_side_by_side};

/// The file that the visitors download.
const FILE_BYTES: usize = 32_000_000;
/// The pause of a visitor whose download has failed.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Measures one subject, which has the machine to itself.
///
/// # Errors
/// When the visitors get no first page, or a wrong byte.
pub(super) fn measure(stage: &Stage, chain: &Chain) -> Result<Values> {
    let level = stage.level;
    let (downloads, readers) = level.pick((2, 1), (16, 4), (16, 4));
    let [slow_start, window] = level.pick([1, 1], [15, 15], [15, 30]).map(Duration::from_secs);
    let file = &WebFile::write(&stage.web, FILE_BYTES)?;
    let visitors = stage.visitors(chain, downloads + readers)?;
    let (downloaders, readers) = visitors.split_at(downloads);
    let calm_ms = page_time(stage, readers, Duration::from_secs(level.pick(0, 2, 4)));
    let [bytes, failed] = [0, 0].map(AtomicUsize::new);
    let is_over = AtomicBool::new(false);
    let download = |visitor: &Visitor| {
        let goes_on = |count| {
            bytes.fetch_add(count, Relaxed);
            !is_over.load(Relaxed)
        };
        while !is_over.load(Relaxed) {
            let begun = Instant::now();
            match visitor.fetch_while(file, goes_on) {
                Err(error) if error.is::<WrongByte>() => return Err(error),
                Err(error) => {
                    eprintln!("a download has failed after {:.1?}: {error:#}", begun.elapsed());
                    failed.fetch_add(1, Relaxed);
                    pause(RETRY_PAUSE);
                }
                Ok(()) => {}
            }
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let downloading = scope.spawn(|| try_side_by_side(downloaders, download));
        pause(slow_start);
        let reading = scope.spawn(|| page_time(stage, readers, window));
        let values = count(stage, chain, &bytes, window);
        let page_ms = reading.join().expect("no visitor panics");
        is_over.store(true, Relaxed);
        downloading.join().expect("no visitor panics")?;
        let failed = failed.load(Relaxed) as f64;
        let mut values = values?;
        values.extend([(PAGE, page_ms), (CALM_PAGE, calm_ms), (FAILED_DOWNLOADS, failed)]);
        Ok(values)
    })
}

/// Returns the rate at which `bytes` grows during `window`, and the CPU time that this takes.
fn count(stage: &Stage, chain: &Chain, bytes: &AtomicUsize, window: Duration) -> Result<Values> {
    let relays = stage.lab.relays().iter().filter_map(|relay| relay.pid());
    let tors = relays.chain(stage.clients.iter().chain([&chain.backend]).map(Client::pid));
    let tors = Vec::from_iter(tors.map(|pid| Tree { roots: vec![pid] }));
    let before = Vec::from_iter(tors.iter().map(Tree::cpu));
    let (bytes, cost) = cost_of(&chain.front_end, || {
        let earlier = bytes.load(Relaxed);
        pause(window);
        Ok((bytes.load(Relaxed) - earlier) as f64)
    })?;
    let used = tors.iter().zip(before).map(|(tor, before)| tor.cpu().saturating_sub(before));
    let used = Vec::from_iter(used);
    let percent = |seconds: f64| 100.0 * seconds / cost.seconds;
    Ok(Values::from([
        (RATE, bytes / 1e6 / cost.seconds),
        (BYTE, 1e9 * cost.cpu_seconds / bytes),
        (BUSY, cost.machine_percent),
        (BUSIEST, percent(used.iter().max().context("a lab has relays")?.as_secs_f64())),
        ("other_tors_percent_of_a_cpu", percent(used.iter().sum::<Duration>().as_secs_f64())),
        ("front_end_percent_of_a_cpu", percent(cost.cpu_seconds)),
    ]))
}

/// Each reader fetches one page after another for so long. Returns their median in milliseconds.
fn page_time(stage: &Stage, readers: &[Visitor], during: Duration) -> f64 {
    let end = Instant::now() + during;
    let read = |reader: &Visitor| {
        let mut times = Vec::new();
        while times.is_empty() || Instant::now() < end {
            let begun = Instant::now();
            let time = reader.fetch(&stage.page).map_or(PATIENCE, |()| begun.elapsed());
            times.push(1e3 * time.as_secs_f64());
        }
        times
    };
    median_of(side_by_side(readers, read).concat()).unwrap_or(f64::NAN)
}
