//! Offers one subject its clients, polls its guards, and turns both into samples.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::{Duration, Instant};

use kit::{Request, Visitors};
use rustbalance_lab::rough::Rough;

use super::figures::{
    DIALLED, FAILED_ACTIONS, FAULT, LINKS, MARKED, PAGE, READY_UNSERVED, RECOVERY, SLICE,
    SLICE_SECONDS, SLOW, WHOLE,
};
use super::schedule::Schedule;
use super::subject::Subject;
use super::{Clock, NAME};
use crate::sample::{STUCK, Sample, Values, median_of};
use crate::suites::steady::figures::{DOWNLOADS_CUT, LOST};
use crate::suites::steady::tally::{self, NO_EVENT, PATIENCE, Period, Traffic};

/// A client has ended so long after its beginning: it waits for its stream, and for its page.
const SETTLED: Duration = PATIENCE.saturating_mul(2);
/// Service is full from the beginning of so long a time without a lost client.
const FULL_SERVICE: Duration = Duration::from_secs(10);
/// A second is without service if it lies in so long a time without a page.
const NO_SERVICE: Duration = Duration::from_secs(5);

/// The observation of one subject.
pub(crate) struct Watch<'a> {
    rough: &'a Rough,
    subject: &'a Subject,
    schedule: &'a Schedule,
    clock: Clock,
    /// The new clients, until the end.
    load: Option<Visitors>,
    /// Those that have ended.
    traffic: Traffic,
    polls: Vec<Poll>,
    /// Slices that were returned as samples.
    slices_done: u64,
    /// Periods that were returned as samples.
    periods_done: usize,
}

/// The guards' view of the subject at one time.
struct Poll {
    at: Instant,
    /// The most links that one guard held.
    links: usize,
    /// Guards that had marked the address.
    marked: usize,
    /// Relays that the subject had dialled since the schedule's beginning, and its two guards.
    dialled: usize,
}

impl<'a> Watch<'a> {
    /// Begins the load.
    pub(crate) fn begin(
        rough: &'a Rough,
        subject: &'a Subject,
        schedule: &'a Schedule,
        clock: Clock,
        rate: u32,
    ) -> Watch<'a> {
        subject.machine.forget_dialled();
        Watch {
            rough,
            subject,
            schedule,
            clock,
            load: Some(Visitors::pages(&subject.clients, &subject.onion, rate)),
            traffic: Traffic::new(clock.at(schedule.seconds)),
            polls: Vec::new(),
            slices_done: 0,
            periods_done: 0,
        }
    }

    /// Polls the guards, and returns the samples that have become complete.
    pub(crate) fn poll(&mut self, now: Instant) -> Vec<Sample> {
        let machine = &self.subject.machine;
        let guards = || self.rough.all_guards();
        let mut dialled: BTreeSet<String> = machine.dialled();
        dialled.extend(self.rough.guards().iter().map(|guard| guard.nickname.clone()));
        self.polls.push(Poll {
            at: now,
            links: guards().map(|guard| guard.links_from(machine)).max().unwrap_or_default(),
            marked: guards().filter(|guard| guard.has_marked(machine).unwrap_or(false)).count(),
            dialled: dialled.len(),
        });
        self.traffic.clients.extend(self.load.iter().flat_map(|load| load.take_ended().0));
        self.samples(|end| end + SETTLED <= now)
    }

    /// Waits for the last clients, and returns the remaining samples and that of the whole run.
    pub(crate) fn finish(mut self, failed_actions: usize) -> Vec<Sample> {
        self.traffic.clients.extend(self.load.take().into_iter().flat_map(|load| load.finish().0));
        let mut samples = self.samples(|_| true);
        let mut values = self.figures(&[0], 0);
        values.insert(FAILED_ACTIONS, failed_actions as f64);
        samples.push(self.sample(WHOLE, 0, values));
        samples
    }

    /// Returns the samples of the further slices and periods whose end `is_complete` accepts.
    fn samples(&mut self, is_complete: impl Fn(Instant) -> bool) -> Vec<Sample> {
        let Schedule { seconds, steps, .. } = self.schedule;
        let mut samples = Vec::new();
        while let from = self.slices_done * SLICE_SECONDS
            && from < *seconds
            && is_complete(self.clock.at(from + SLICE_SECONDS))
        {
            let span = self.clock.at(from)..self.clock.at(from + SLICE_SECONDS);
            let mut values = self.of_span(&span);
            let lost = self.begun_in(&span).filter(|client| is_lost(client)).count();
            let has_fault =
                steps.iter().any(|step| step.at < from + SLICE_SECONDS && from < step.end());
            values.insert(STUCK, self.subject.check.stuck_during(&span) as f64);
            values.extend([(LOST, lost as f64), (FAULT, f64::from(has_fault))]);
            samples.push(self.sample(SLICE, self.slices_done as usize, values));
            self.slices_done += 1;
        }
        let starts: Vec<u64> = [0].into_iter().chain(steps.iter().map(|step| step.at)).collect();
        while let index = self.periods_done
            && index < starts.len()
            && let until = self.clock.at(*starts.get(index + 1).unwrap_or(seconds))
            && is_complete(until)
        {
            let mut values = self.figures(&starts, index);
            let step = index.checked_sub(1).map(|index| &steps[index]);
            if let Some(step) = step {
                let after = self.clock.at(step.end())..until;
                let lost = self.begun_in(&after).filter(|client| is_lost(client));
                let lost = lost.map(|client| client.begun).collect();
                values.insert(RECOVERY, time_to_full_service(after.start, lost).as_secs_f64());
            }
            let name = step.map_or_else(|| NO_EVENT.to_owned(), |step| step.name());
            eprintln!("{name}, {}: {} lost", self.subject.program.name(), values[LOST]);
            samples.push(self.sample(&name, index, values));
            self.periods_done += 1;
        }
        samples
    }

    /// Returns the figures of one of the periods that begin at the seconds `starts`.
    fn figures(&self, starts: &[u64], index: usize) -> Values {
        let mut periods =
            Vec::from_iter(starts.iter().map(|at| Period::new("", self.clock.at(*at))));
        self.traffic.count(&mut periods);
        let until = periods.get(index + 1).map_or(self.traffic.ended, |next| next.begun);
        let Period { begun, mut values, .. } = periods.swap_remove(index);
        values.remove(DOWNLOADS_CUT);
        values.extend(self.of_span(&(begun..until)));
        values
    }

    /// Returns the figures that slices and periods share.
    fn of_span(&self, span: &Range<Instant>) -> Values {
        let polls = || self.polls.iter().filter(|poll| span.contains(&poll.at));
        let most = |count: fn(&Poll) -> usize| polls().map(count).max().unwrap_or_default() as f64;
        let mut values = Values::from([
            (SLOW, self.begun_in(span).filter(|client| client.is_slow()).count() as f64),
            (LINKS, most(|poll| poll.links)),
            (MARKED, most(|poll| poll.marked)),
            (DIALLED, most(|poll| poll.dialled)),
            (READY_UNSERVED, self.seconds_ready_without_service(span) as f64),
        ]);
        let served = self.begun_in(span).filter(|client| !is_lost(client));
        values
            .extend(median_of(served.map(|one| one.time().as_secs_f64())).map(|time| (PAGE, time)));
        values
    }

    /// Counts the seconds without service in which the subject said that it was ready.
    fn seconds_ready_without_service(&self, span: &Range<Instant>) -> usize {
        let served = self.traffic.clients.iter().filter(|client| client.result.is_ok());
        let mut pages: Vec<Instant> = served.map(|client| client.ended).collect();
        pages.extend([self.clock.begun, self.traffic.ended]);
        pages.sort();
        let is_unserved = |time: &Instant| {
            let next = pages.partition_point(|page| page <= time);
            pages[next] - pages[next - 1] >= NO_SERVICE
        };
        let seconds = (0..).map(|second| span.start + Duration::from_secs(second));
        let seconds = seconds.take_while(|time| *time < span.end.min(self.traffic.ended));
        seconds.filter(|time| is_unserved(time) && self.subject.was_ready(*time)).count()
    }

    /// Returns the clients that began within `span`.
    fn begun_in(&self, span: &Range<Instant>) -> impl Iterator<Item = &Request> {
        self.traffic.clients.iter().filter(move |client| span.contains(&client.begun))
    }

    /// Returns a sample of the subject.
    fn sample(&self, case: &str, round: usize, values: Values) -> Sample {
        Sample::new((NAME, case), self.subject.program.name(), round, values)
    }
}

/// Returns whether a client got no page in time.
fn is_lost(client: &Request) -> bool {
    tally::outcome(client) == LOST
}

/// Returns the time from a fault's end to full service. `lost` has the beginnings of the clients
/// that were lost from that end to the next step.
fn time_to_full_service(end: Instant, mut lost: Vec<Instant>) -> Duration {
    lost.sort();
    let mut last = end;
    for time in lost {
        if time - last >= FULL_SERVICE {
            break;
        }
        last = time;
    }
    last - end
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, time_to_full_service};

    #[test]
    fn a_loss_after_ten_good_seconds_is_no_part_of_the_recovery() {
        let end = Instant::now();
        let after = |lost: &[u64]| {
            let lost = lost.iter().map(|second| end + Duration::from_secs(*second));
            time_to_full_service(end, lost.collect()).as_secs()
        };
        assert_eq!([after(&[]), after(&[12]), after(&[14, 1, 8, 30])], [0, 0, 14]);
    }
}
