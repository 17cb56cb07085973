//! Assigns each request of a trial to an event, and counts the outcomes. No I/O.

use std::fmt::Write as _;
use std::time::{Duration, Instant, SystemTime};

use kit::Request;
use rustbalance_lab::pattern::WrongByte;

use super::figures::{DOWNLOADS_CUT, GAP, LATE, LOST, REMOVED_SERVED, SERVED, WRONG};
use super::streams::Usage;
use crate::sample::Values;

/// The name of the period before the first event.
pub(crate) const NO_EVENT: &str = "no event";
/// A client that is served later than this is late.
pub(crate) const LATE_AFTER: Duration = Duration::from_secs(5);
/// A client that is not served within this time is lost.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// The time from an event's beginning to that of the next one.
pub(crate) struct Period {
    pub event: String,
    pub begun: Instant,
    pub values: Values,
}

/// Everything that clients did in a trial.
pub(crate) struct Traffic {
    /// The new clients.
    pub clients: Vec<Request>,
    /// The downloads and idle streams.
    pub streams: Vec<(Usage, Request)>,
    /// The requests of the removed client.
    pub removed: Vec<Request>,
    /// When the last new client began.
    pub ended: Instant,
}

impl Period {
    pub(crate) fn new(event: &str, begun: Instant) -> Period {
        Period { event: event.to_owned(), begun, values: Values::new() }
    }
}

impl Traffic {
    /// Returns no traffic yet, of a trial whose last client begins at `ended`.
    pub(crate) fn new(ended: Instant) -> Traffic {
        Traffic { clients: Vec::new(), streams: Vec::new(), removed: Vec::new(), ended }
    }

    /// Adds the counts to the periods, which are in order.
    pub(crate) fn count(&self, periods: &mut [Period]) {
        let starts: Vec<Instant> = periods.iter().map(|period| period.begun).collect();
        let index = |time| starts.partition_point(|start| *start <= time).saturating_sub(1);
        let zeros = [SERVED, LATE, LOST, WRONG, GAP, DOWNLOADS_CUT].map(|name| (name, 0.0));
        periods.iter_mut().for_each(|period| period.values.extend(zeros));
        let mut add = |time, figure, counts: bool| {
            *periods[index(time)].values.entry(figure).or_default() += f64::from(counts);
        };
        for client in &self.clients {
            // An event also takes the clients that are under way, unless they are late already.
            add(client.ended.min(client.begun + LATE_AFTER), outcome(client), true);
        }
        for (usage, stream) in &self.streams {
            let figure = match (usage, &stream.result) {
                (Usage::Download, Ok(())) => "downloads_whole",
                (Usage::Download, Err(_)) => DOWNLOADS_CUT,
                (Usage::Idle, _) => "idle_streams_closed",
            };
            add(stream.ended, figure, true);
        }
        for request in self.clients.iter().chain(self.streams.iter().map(|(_, stream)| stream)) {
            let is_wrong = request.result.as_ref().is_err_and(|error| error.is::<WrongByte>());
            add(request.ended, WRONG, is_wrong);
        }
        for request in &self.removed {
            add(request.begun, REMOVED_SERVED, request.result.is_ok());
        }
        let served = self.clients.iter().filter(|client| client.result.is_ok());
        let mut times: Vec<Instant> = served.map(|client| client.ended.min(self.ended)).collect();
        times.extend([starts[0], self.ended]);
        times.sort();
        for pair in times.windows(2) {
            // Of a gap that spans the beginning of an event, the earlier period has only its part.
            let first = index(pair[0]);
            for (at, period) in (first..).zip(&mut periods[first..=index(pair[1])]) {
                let until = starts.get(at + 1).map_or(pair[1], |next| pair[1].min(*next));
                let longest = period.values.entry(GAP).or_default();
                *longest = longest.max((until - pair[0]).as_secs_f64());
            }
        }
    }

    /// Returns the events and the late and failed requests, with their beginnings in UTC.
    pub(crate) fn list(&self, periods: &[Period]) -> String {
        let mut lines: Vec<_> =
            periods.iter().map(|period| (period.begun, format!("== {}", period.event))).collect();
        let clients = self.clients.iter().filter(|client| outcome(client) != SERVED);
        let clients = clients.map(|client| (outcome(client).to_owned(), client));
        let streams = self.streams.iter().filter(|(_, stream)| stream.result.is_err());
        let streams = streams.map(|(usage, stream)| (format!("{usage:?}"), stream));
        for (label, Request { begun, ended, result, .. }) in clients.chain(streams) {
            let error =
                result.as_ref().err().map_or_else(String::new, |error| format!(": {error}"));
            lines.push((*begun, format!("{label} after {:.1?}{error}", *ended - *begun)));
        }
        lines.sort();
        let mut text = String::new();
        for (time, line) in lines {
            let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
            let time = now.saturating_sub(time.elapsed());
            let (hour, minute) = (time.as_secs() / 3600 % 24, time.as_secs() / 60 % 60);
            let seconds = time.as_secs_f64() % 60.0;
            let _ = writeln!(text, "{hour:02}:{minute:02}:{seconds:06.3} {line}");
        }
        text
    }
}

/// Returns the figure that counts this client.
pub(crate) fn outcome(client: &Request) -> &'static str {
    match client.time() {
        time if client.result.is_err() || time > PATIENCE => LOST,
        time if time > LATE_AFTER => LATE,
        _ => SERVED,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_takes_the_clients_under_way_but_not_those_that_were_late_before() {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let request = |begun, ended, result| Request {
            ended: at(ended),
            ..Request::timed(at(begun), || result)
        };
        let failed = || Err(anyhow::anyhow!("no answer"));
        let traffic = Traffic {
            clients: vec![
                request(0, 30, failed()),
                request(7, 8, Ok(())),
                request(9, 20, Ok(())),
                request(9, 39, failed()),
                request(21, 22, Ok(())),
            ],
            streams: vec![(Usage::Download, request(0, 11, Err(WrongByte.into())))],
            removed: vec![request(1, 2, failed()), request(12, 13, Ok(()))],
            ended: at(25),
        };
        let mut periods = [0, 10].map(|second| Period::new("", at(second)));
        traffic.count(&mut periods);
        let figures = [SERVED, LATE, LOST, GAP, WRONG, REMOVED_SERVED];
        let [before, after] = periods.map(|period| figures.map(|figure| period.values[figure]));
        assert_eq!(before, [1.0, 0.0, 1.0, 8.0, 0.0, 0.0]);
        assert_eq!(after, [1.0, 1.0, 1.0, 12.0, 1.0, 1.0]);
    }
}
