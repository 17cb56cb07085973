//! Judges whether a link carries less than its clients ask for. All engines on a link share one
//! [`LinkPressure`]: each reports about once a second while it sends, and any thread may read it.
//!
//! | state | while | effect |
//! |---|---|---|
//! | *congested* | an engine's cells wait for over a second | services share it; clients avoid it |
//! | *full* | it has been congested for [`limits::FULL_SECONDS`] | the status says so |
//! | *overloaded* | most [answers](crate::answer) of a service are abandoned | these go in order |
//!
//! A link that sends nothing at all gets no report, and so is in none of these states.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use rustbalance_types::sync::Mutex;

use crate::answer::ServiceKey;
use crate::limits;

/// How far the demand on one link exceeds what it carries.
#[derive(Debug, Default)]
pub struct LinkPressure(Mutex<PressureRecord>);

/// The states of a link at one moment; see the module's table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkCondition {
    /// Whether cells wait for over a second.
    pub is_congested: bool,
    /// Whether that has lasted.
    pub is_full: bool,
    /// Whether the link finishes some answers of a service before it serves others.
    pub is_overloaded: bool,
}

#[derive(Debug, Default)]
struct PressureRecord {
    /// The first and the last report of the latest congestion.
    congestion: Option<Range<Instant>>,
    /// The services with recent answers, as of `faded_at`.
    services: BTreeMap<ServiceKey, ServicePressure>,
    faded_at: Option<Instant>,
    abandoned_total: u64,
}

/// The recent answers of one service on one link.
#[derive(Debug, Default)]
struct ServicePressure {
    abandoned: f64,
    /// The part of `abandoned` that counts by [`limits::ABANDONED_APART`].
    abandoned_apart: f64,
    abandoned_at: Option<Instant>,
    complete: f64,
    /// While the service is overloaded: when the counts last showed a crowd.
    overloaded_at: Option<Instant>,
    /// When the previous process of an upgrade said that the service is overloaded.
    inherited_at: Option<Instant>,
}

impl LinkPressure {
    /// Returns the link's states.
    pub fn condition(&self, now: Instant) -> LinkCondition {
        let mut record = self.0.lock();
        record.judge(now);
        record.condition(now)
    }

    /// Returns the services that the next process of an upgrade should [inherit](Self::inherit).
    pub fn export(&self, now: Instant) -> Vec<ServiceKey> {
        self.services(now, ServicePressure::is_or_was_overloaded)
    }

    /// Takes over the overloaded services of the previous process. The clients may reach this
    /// process only much later, so each service is overloaded as soon as the link is congested.
    pub fn inherit(&self, overloaded: &[ServiceKey], now: Instant) {
        let mut record = self.0.lock();
        for service in overloaded {
            record.services.entry(*service).or_default().inherited_at = Some(now);
        }
    }

    /// Returns the answers that were abandoned so far, and the clients that were turned away.
    pub fn abandoned_total(&self) -> u64 {
        self.0.lock().abandoned_total
    }

    /// Returns the overloaded services, in order.
    pub(crate) fn overloaded_services(&self, now: Instant) -> Vec<ServiceKey> {
        self.services(now, ServicePressure::is_overloaded)
    }

    /// Records that an engine's cells have waited for over a second.
    pub(crate) fn note_congested(&self, now: Instant) {
        let mut record = self.0.lock();
        let goes_on = record.has_report_within(limits::FULL_GAP, now);
        let earlier = record.congestion.take().filter(|_| goes_on);
        // Cores' clocks differ a little.
        record.congestion = Some(earlier.map_or(now..now, |span| span.start..span.end.max(now)));
    }

    /// Counts an abandoned answer.
    pub(crate) fn note_abandoned(&self, service: ServiceKey, now: Instant) {
        let mut record = self.0.lock();
        record.fade(now);
        record.abandoned_total += 1;
        let service = record.services.entry(service).or_default();
        let gap = service.abandoned_at.map(|at| now.saturating_duration_since(at));
        service.abandoned += 1.0;
        service.abandoned_apart +=
            gap.map_or(1.0, |gap| gap.div_duration_f64(limits::ABANDONED_APART).min(1.0));
        service.abandoned_at = service.abandoned_at.max(Some(now));
        record.judge(now);
    }

    /// Counts the complete answers of some services.
    pub(crate) fn note_complete(&self, counts: &BTreeMap<ServiceKey, u32>, now: Instant) {
        let mut record = self.0.lock();
        record.fade(now);
        for (service, count) in counts {
            record.services.entry(*service).or_default().complete += f64::from(*count);
        }
    }

    fn services(&self, now: Instant, condition: fn(&ServicePressure) -> bool) -> Vec<ServiceKey> {
        let mut record = self.0.lock();
        record.judge(now);
        let services = record.services.iter().filter(|(_, service)| condition(service));
        services.map(|(key, _)| *key).collect()
    }
}

impl PressureRecord {
    /// Whether congestion was reported less than `span` before `at`, or after `at`.
    fn has_report_within(&self, span: Duration, at: Instant) -> bool {
        self.congestion.as_ref().is_some_and(|congestion| at < congestion.end + span)
    }

    fn condition(&self, now: Instant) -> LinkCondition {
        let full_after = Duration::from_secs(limits::FULL_SECONDS);
        let has_lasted =
            self.congestion.as_ref().is_some_and(|span| span.start + full_after <= span.end);
        let is_overloaded = self.services.values().any(ServicePressure::is_overloaded);
        LinkCondition {
            is_congested: self.has_report_within(Duration::from_millis(limits::CONGESTED_MS), now),
            is_full: self.has_report_within(limits::FULL_GAP, now) && (has_lasted || is_overloaded),
            is_overloaded,
        }
    }

    /// Brings the counts to the time `now`.
    fn fade(&mut self, now: Instant) {
        if !self.services.is_empty()
            && let Some(faded_at) = self.faded_at
        {
            let seconds = now.saturating_duration_since(faded_at).as_secs_f64();
            let kept = limits::ANSWERS_KEPT_EACH_SECOND.powf(seconds);
            for service in self.services.values_mut() {
                service.abandoned *= kept;
                service.abandoned_apart *= kept;
                service.complete *= kept;
            }
        }
        self.faded_at = self.faded_at.max(Some(now));
    }

    /// Decides which services are overloaded at the time `now`.
    fn judge(&mut self, now: Instant) {
        self.fade(now);
        let is_still_full = self.has_report_within(limits::FULL_GAP, now);
        self.services.retain(|_, service| {
            service.judge(is_still_full, now);
            service.is_or_was_overloaded()
                || service.abandoned + service.complete >= limits::ANSWERS_FORGOTTEN_BELOW
        });
    }
}

impl ServicePressure {
    fn is_overloaded(&self) -> bool {
        self.overloaded_at.is_some()
    }

    fn is_or_was_overloaded(&self) -> bool {
        self.is_overloaded() || self.inherited_at.is_some()
    }

    fn judge(&mut self, is_still_full: bool, now: Instant) {
        let hold = Duration::from_secs(limits::OVERLOAD_HOLD_SECONDS);
        self.inherited_at = self.inherited_at.filter(|at| now < *at + hold);
        let (counted, threshold) = match self.overloaded_at {
            Some(_) => (self.abandoned, limits::OVERLOAD_ENDS_BELOW),
            None => (self.abandoned_apart, limits::OVERLOAD_FROM),
        };
        if counted >= threshold.count
            && self.abandoned >= threshold.share * (self.abandoned + self.complete)
        {
            if !self.is_overloaded() || self.abandoned_apart >= limits::OVERLOAD_HELD_FROM {
                self.overloaded_at = Some(now);
            }
        } else {
            let last_cause_at = self.overloaded_at.max(self.inherited_at);
            self.overloaded_at = last_cause_at.filter(|at| is_still_full && now < *at + hold);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use rustbalance_types::clock;

    use super::{LinkCondition, LinkPressure, ServiceKey};

    const SITE: ServiceKey = ServiceKey([1; 8]);
    const OTHER: ServiceKey = ServiceKey([2; 8]);

    /// Returns a link on which an answer of [`SITE`] was abandoned in each of `count` half seconds,
    /// after `complete` complete ones; and the time of the last.
    fn after_answers(complete: u32, count: u32) -> (LinkPressure, Instant) {
        let mut now = clock::now();
        let pressure = LinkPressure::default();
        pressure.note_complete(&[(SITE, complete), (OTHER, 1000)].into(), now);
        for _ in 0..count {
            now += Duration::from_millis(500);
            pressure.note_abandoned(SITE, now);
        }
        (pressure, now)
    }

    #[test]
    fn a_link_is_full_after_ten_seconds_of_congestion_and_not_after_two_short_spells() {
        let start = clock::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let pressure = LinkPressure::default();
        let states = |seconds| {
            let LinkCondition { is_congested, is_full, .. } = pressure.condition(at(seconds));
            (is_congested, is_full)
        };
        assert_eq!(states(0), (false, false));
        [0, 1, 10, 11].into_iter().for_each(|second| pressure.note_congested(at(second)));
        assert_eq!(states(11), (true, false));
        (12..=20).for_each(|second| pressure.note_congested(at(second)));
        assert_eq!([20, 24, 25].map(states), [(true, true), (false, true), (false, false)]);
    }

    #[test]
    fn a_service_is_overloaded_from_two_thirds_abandoned_until_under_a_tenth() {
        let is_overloaded = |complete_before, abandoned, complete_after, seconds| {
            let (pressure, now) = after_answers(complete_before, abandoned);
            pressure.note_complete(&[(SITE, complete_after)].into(), now);
            pressure.overloaded_services(now + Duration::from_secs(seconds)) == [SITE]
        };
        assert!(!is_overloaded(0, 5, 0, 0) && is_overloaded(0, 6, 0, 0));
        // The ten have faded to 7.98, and earlier answers to 0.59 of their number.
        assert!(!is_overloaded(7, 10, 0, 0) && is_overloaded(6, 10, 0, 0));
        assert!(is_overloaded(0, 10, 71, 0) && !is_overloaded(0, 10, 72, 0));
        assert!(is_overloaded(0, 10, 0, 30) && !is_overloaded(0, 10, 0, 60));
    }

    #[test]
    fn answers_that_are_abandoned_at_once_are_no_overload() {
        let start = clock::now();
        let pressure = LinkPressure::default();
        (0..1000).for_each(|ms| pressure.note_abandoned(SITE, start + Duration::from_millis(ms)));
        assert!(!pressure.condition(start + Duration::from_secs(1)).is_overloaded);
        assert_eq!(pressure.abandoned_total(), 1000);
    }

    #[test]
    fn an_inherited_overload_returns_with_any_congestion_of_the_next_five_minutes() {
        let (old, start) = after_answers(0, 10);
        let at = |seconds| start + Duration::from_secs(seconds);
        let new = LinkPressure::default();
        new.inherit(&old.export(start), start);
        assert_eq!(new.condition(start), LinkCondition::default());
        assert_eq!(new.export(start), [SITE], "a further upgrade gets it too");
        let overloaded = [100, 200, 300].map(|second| {
            assert_eq!(new.overloaded_services(at(second)), []);
            new.note_congested(at(second));
            new.overloaded_services(at(second))
        });
        assert_eq!(overloaded, [vec![SITE], vec![SITE], vec![]]);
    }

    #[test]
    fn a_link_that_stays_full_tries_equal_shares_again_only_after_five_minutes() {
        let (pressure, start) = after_answers(0, 10);
        let is_overloaded = |second: &u64| {
            let now = start + Duration::from_secs(*second);
            pressure.note_congested(now);
            pressure.note_complete(&[(SITE, 1000)].into(), now);
            pressure.condition(now).is_overloaded
        };
        assert_eq!((0..1000).take_while(is_overloaded).count(), 300);
    }
}
