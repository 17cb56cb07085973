//! The faults of a backend, and the time until visitors get pages again. The visitors' circuits to
//! the front end stay open, so that time is the front end's alone.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Result, bail};
use kit::{Client, Request, Signal, Tally, Visitors, pause};
use rustbalance_lab::control::Control;

use super::figures::{FAULT_TIME, HAS_RECOVERED, RECOVERY};
use super::stage::{Chain, Stage, Visitor};
use crate::bench::Level;
use crate::processes::signal;
use crate::sample::Values;
use crate::site::WEB;

/// Pages come again with the first of so many requests in a row that get one. Each is of another
/// visitor, so that a front end with several cores or circuits has to have mended them all.
const IN_A_ROW: usize = 8;
/// The time between two requests.
const REQUEST_INTERVAL: Duration = Duration::from_secs(1);
/// The longest wait for pages.
const RECOVERY_MAX: Duration = Duration::from_secs(120);
/// The longest wait for an introduction that can be lost.
const INTRODUCTION_WAIT_MAX: Duration = Duration::from_secs(90);
/// The time after which every program in a fast lab has a consensus of the new time period: the
/// last one of the old period has expired 20 s after its end.
const CONSENSUS_TIME: Duration = Duration::from_secs(45);
/// The pause between two steps at the backend's control port. A C tor relay can hold back the
/// second of two DESTROY cells that it gets at once.
const STEP_PAUSE: Duration = Duration::from_millis(20);

/// A fault of the backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The backend closes its circuits, and does not answer the next introduction.
    Introduction,
    /// The backend closes its circuits, soon after a new time period has begun.
    Period,
    /// The backend freezes with its links open, and another machine publishes its address.
    Takeover,
}

/// Applies a fault to the backend of one subject, and waits for pages.
///
/// # Errors
/// When the visitors get no first page, or the fault cannot be applied.
pub(super) fn measure(stage: &Stage, chain: &Chain, fault: Fault) -> Result<Values> {
    let spare = (fault == Fault::Takeover).then(|| stage.machine()).transpose()?;
    let spare = spare.as_ref().map(|machine| machine.lab.client("spare")).transpose()?;
    let visitors = stage.visitors(chain, IN_A_ROW)?;
    let mut values = Values::new();
    if fault == Fault::Period && stage.level != Level::Smoke {
        let wait = until_next_period(stage.lab.period(), Duration::ZERO) + CONSENSUS_TIME;
        eprintln!("waiting {} s for a new time period", wait.as_secs());
        let requests = request_in_turn(stage, &visitors);
        pause(wait);
        values.insert("failed_requests_before", requests.take_ended().lost() as f64);
    }
    let (first, requests) = (Instant::now(), request_in_turn(stage, &visitors));
    let applied = match (&spare, fault) {
        (Some(spare), _) => take_over(stage, chain, spare)?,
        (None, Fault::Introduction) => lose_introduction(&mut chain.backend.control()?)?,
        (None, _) => close_joined(&mut chain.backend.control()?).map(|()| Instant::now())?,
    };
    let most = stage.level.pick(Duration::ZERO, RECOVERY_MAX, RECOVERY_MAX);
    let (mut ended, mut recovery) = (Tally::default(), most);
    // A row whose pages come by then has ended after this further time.
    let row_time = REQUEST_INTERVAL * IN_A_ROW as u32;
    while applied.elapsed() < recovery + row_time {
        pause(REQUEST_INTERVAL);
        ended.0.extend(requests.take_ended().0);
        ended.0.sort_by_key(|request| request.begun);
        recovery = pages_again(&ended).map_or(most, |at| at.duration_since(applied).min(most));
    }
    // Those under way end with the front end at the latest.
    drop(requests);
    if spare.is_some() {
        // Otherwise a takeover that has failed would count against the front end.
        stage.reach_backend_anew(chain)?;
    }
    values.extend([
        (RECOVERY, recovery.as_secs_f64()),
        (HAS_RECOVERED, f64::from(recovery < most)),
        (FAULT_TIME, (applied - first).as_secs_f64()),
        ("failed_requests", ended.lost() as f64),
    ]);
    Ok(values)
}

/// Returns the wait for the next time period of this length, from a time that is `later` than now.
pub(super) fn until_next_period(period: Duration, later: Duration) -> Duration {
    let then = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default() + later;
    // The periods begin half a period after the epoch.
    period - Duration::from_secs((then + period / 2).as_secs() % period.as_secs())
}

/// Has the visitors take turns to ask for the page. No request waits for another.
fn request_in_turn(stage: &Stage, visitors: &[Visitor]) -> Visitors {
    let (visitors, page) = (visitors.to_vec(), Arc::clone(&stage.page));
    Visitors::every(REQUEST_INTERVAL, move |number, due| {
        Request::timed(due, || visitors[number % visitors.len()].fetch(&page))
    })
}

/// Returns when pages came again: the beginning of [`IN_A_ROW`] requests that all got one, plus the
/// time of the slowest. So requests that wait in the front end count until their pages arrive.
fn pages_again(ended: &[Request]) -> Option<Instant> {
    // A row is longer if a request within it is still under way.
    let length = REQUEST_INTERVAL * (IN_A_ROW as u32 - 1);
    let rows =
        ended.windows(IN_A_ROW).filter(|row| row[IN_A_ROW - 1].begun == row[0].begun + length);
    let served = rows.filter(|row| row.iter().all(|request| request.result.is_ok()));
    served.filter_map(|row| Some(row[0].begun + row.iter().map(Request::time).max()?)).min()
}

/// Closes the backend's circuits until it has an introduction, whose circuit to the rendezvous
/// point is closed before it arrives. Returns when that was.
fn lose_introduction(tor: &mut Control) -> Result<Instant> {
    let end = Instant::now() + INTRODUCTION_WAIT_MAX;
    let mut lost = None;
    while Instant::now() < end {
        // C tor builds such a circuit again as it closes the first.
        while let Some(circuit) = circuits(tor, "HSSR_CONNECTING")?.first() {
            close(tor, circuit);
            lost = lost.or(Some(Instant::now()));
        }
        close_joined(tor)?;
        if let Some(lost) = lost {
            return Ok(lost);
        }
        pause(STEP_PAUSE);
    }
    bail!("no introduction has reached the backend since it closed its circuits")
}

/// Closes the circuits that the backend has to its clients.
fn close_joined(tor: &mut Control) -> Result<()> {
    for circuit in circuits(tor, "HSSR_JOINED")? {
        close(tor, &circuit);
        pause(STEP_PAUSE);
    }
    Ok(())
}

/// Returns the numbers of the circuits with this `HS_STATE` (control-spec 4.1.1).
fn circuits(tor: &mut Control, state: &str) -> Result<Vec<String>> {
    let answer = tor.command("GETINFO circuit-status")?.join("\n");
    let field = format!("HS_STATE={state}");
    let lines = answer.trim_start_matches("circuit-status=").lines();
    let lines = lines.filter(|line| line.split(' ').any(|word| word == field));
    Ok(lines.filter_map(|line| Some(line.split_once(' ')?.0.to_owned())).collect())
}

fn close(tor: &mut Control, circuit: &str) {
    // It may have closed by itself.
    let _ = tor.command(&format!("CLOSECIRCUIT {circuit}"));
}

/// Freezes the backend, and gives its key to the `spare` tor. Returns when the first HSDir had the
/// descriptor of that one.
fn take_over(stage: &Stage, chain: &Chain, spare: &Client) -> Result<Instant> {
    signal(chain.backend.pid(), Signal::SIGSTOP)?;
    let mut tor = spare.control()?;
    tor.command("SETEVENTS HS_DESC")?;
    tor.command(&format!(
        "SETCONF HiddenServiceDir={:?} HiddenServicePort=\"{WEB} {}\"",
        chain.backend_dir,
        stage.web.unix_backend()
    ))?;
    tor.wait_for_event("HS_DESC UPLOADED ")?;
    Ok(Instant::now())
}

#[cfg(test)]
mod tests {
    use anyhow::Context as _;

    use super::{Duration, Instant, Request, pages_again};

    /// Returns the seconds until pages come again, for a request in each of 60 s.
    fn seconds(time_of: impl Fn(u64) -> Option<u64>) -> Option<u64> {
        let first = Instant::now();
        let requests = (0..60).map(|second| {
            let (begun, time) = (first + Duration::from_secs(second), time_of(second));
            let request = Request::timed(begun, || time.map(drop).context("no page"));
            Request { ended: begun + Duration::from_secs(time.unwrap_or(0)), ..request }
        });
        Some((pages_again(&Vec::from_iter(requests))? - first).as_secs())
    }

    #[test]
    fn pages_come_again_when_every_visitor_has_one() {
        assert_eq!(seconds(|_| Some(2)), Some(2));
        assert_eq!(seconds(|second| (second >= 40).then_some(2)), Some(42));
        // All requests wait in the front end, or those of one of two cores.
        let waits = |second: u64| Some(30_u64.saturating_sub(second).max(2));
        assert_eq!(seconds(waits), Some(30));
        assert_eq!(
            seconds(|second| if second % 2 == 0 { waits(second) } else { Some(2) }),
            Some(29)
        );
        assert_eq!(seconds(|second| (second % 8 != 0).then_some(2)), None);
    }
}
