//! Computes the proof-of-work effort that this process needs, from the load of its queue of
//! clients. The queue releases clients at a limited *rate*. `FloodControl` calls this module and
//! passes in the time.
//!
//! A client *pays* if it has a verified solution of at least the suggested effort. All other
//! clients are *unpaid*.
//!
//! * If paying clients wait long, and more of them arrive than are served, the effort rises. The
//!   new effort is `1.5 * sum of the arriving paying clients' efforts / number of served clients`.
//! * If only unpaid clients wait long, the effort is at least 8, and stays above the lowest effort
//!   that a served unpaid client has proved.
//! * If no client waits long, the effort may fall to 0.
//!
//! As in proposal 362, only verified solutions raise the effort above its minimum. So to raise the
//! effort for other clients, an attacker has to solve enough puzzles at the current effort to use
//! the whole rate.
//!
//! Lowering the effort is risky, because an attacker can then pay for more introductions. If the
//! attacker's introductions outbid honest clients, the service has to replace its introduction
//! points, so that clients fetch a descriptor with a higher effort.
//!
//! So the effort falls only in limited steps. At half the effort, the same work pays for twice as
//! many introductions. The effort is therefore halved only if the rate has room for twice the
//! recent peak of paying clients. Smaller steps follow the same rule. After a rise, the effort is
//! *held* for a while before its first fall. That time doubles whenever a flood returns.

use std::time::{Duration, Instant};

use rustbalance_types::timers::shortened;

use crate::limits::{
    POW_EFFORT_CHEAP_MAX, POW_EFFORT_MAX, POW_EFFORT_MIN, POW_FALL_BUSY_SECONDS, POW_FALL_SECONDS,
    POW_FLOOD_MEMORY_SECONDS, POW_HOLD_CHEAP_SECONDS, POW_HOLD_PAID_FACTOR, POW_HOLD_SECONDS_MAX,
    POW_PAYING_PERCENT_MAX,
};

/// The load of the queue between two updates.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct QueueLoad {
    /// The time between the two updates.
    pub(super) lasted: Duration,
    /// Clients that arrived with a verified solution of the suggested effort or more.
    pub(super) paying_clients: u64,
    /// The sum of the efforts of `paying_clients`.
    pub(super) paid_effort_sum: u64,
    /// Clients that left the queue to be served.
    pub(super) served: u64,
    /// The number of clients that the rate would have let leave the queue, and those that other
    /// nodes have taken.
    pub(super) allowed_by_rate: u64,
    /// The lowest effort that an unpaid client proved when it left the queue.
    pub(super) unpaid_effort_min: Option<u32>,
    /// The highest effort, verified or claimed, among the clients that are *stuck* at the update. A
    /// client is stuck if it has waited long, or if it has the lowest priority in a full queue.
    pub(super) stuck_effort_max: Option<u32>,
    /// As `stuck_effort_max`, counting only verified solutions.
    pub(super) stuck_paid_effort_max: Option<u32>,
}

/// The effort of one process, and the times of its changes.
#[derive(Debug)]
pub(super) struct EffortControl {
    /// The effort that this process currently needs.
    effort: u32,
    /// When the effort last changed, or when the load last needed this effort.
    set_at: Instant,
    /// The time from a rise of the effort to its first fall, after a flood of unpaid clients. After
    /// a flood of paying clients the effort is held for longer.
    hold_time: Duration,
    /// When the effort last fell, unless it has risen since.
    fell_at: Option<Instant>,
    /// The highest share of the rate that paying clients have used since `peak_since`.
    peak_percent: u64,
    peak_since: Instant,
}

impl EffortControl {
    pub(super) fn new(effort: u32, now: Instant) -> EffortControl {
        let hold_time = fall_interval();
        EffortControl {
            effort,
            set_at: now,
            hold_time,
            fell_at: None,
            peak_percent: 0,
            peak_since: now,
        }
    }

    /// Raises the effort to that of a node which has left, as if the load had needed it now.
    pub(super) fn adopt(&mut self, effort: u32, now: Instant) {
        if effort > self.effort {
            *self = EffortControl { hold_time: self.hold_time, ..EffortControl::new(effort, now) };
        }
    }

    /// Returns this process's new effort. `suggested` is the effort in the descriptors, which may
    /// be higher because another node needs it.
    pub(super) fn update(&mut self, suggested: u32, load: QueueLoad, now: Instant) -> u32 {
        let needed = needed_effort(suggested, load);
        if needed > self.effort
            && let Some(fell_at) = self.fell_at.take()
        {
            let has_flood_returned = now < fell_at + Duration::from_secs(POW_FLOOD_MEMORY_SECONDS);
            self.hold_time = if has_flood_returned {
                (2 * self.hold_time).min(hold_time_max())
            } else {
                fall_interval()
            };
        }
        let paying_percent = 100 * load.paying_clients / load.allowed_by_rate.max(1);
        self.peak_percent = self.peak_percent.max(paying_percent);
        if needed >= self.effort {
            self.effort = needed;
            self.set_at = now;
        } else if now < self.peak_since + self.time_to_fall() {
            return self.effort;
        } else if let Some(lower) = self.lowered_effort(now) {
            self.effort = lower.max(needed);
            self.set_at = now;
            self.fell_at = Some(now);
        }
        self.peak_percent = 0;
        self.peak_since = now;
        self.effort
    }

    /// Returns how long after `peak_since` the effort may fall.
    fn time_to_fall(&self) -> Duration {
        if self.fell_at.is_some() {
            return fall_interval();
        }
        let has_flood_returned = self.hold_time > fall_interval();
        match self.effort {
            // Unpaid clients alone raise the effort no further than this.
            ..=POW_EFFORT_MIN => self.hold_time,
            // Such an effort is *cheap*: it costs a client about a second at most. So it can be
            // held for a long time.
            ..=POW_EFFORT_CHEAP_MAX if has_flood_returned => {
                shortened(Duration::from_secs(POW_HOLD_CHEAP_SECONDS))
            }
            _ => (POW_HOLD_PAID_FACTOR * self.hold_time).min(hold_time_max()),
        }
    }

    /// Returns the effort after a fall, or `None` if paying clients use too much of the rate.
    fn lowered_effort(&self, now: Instant) -> Option<u32> {
        if self.effort == POW_EFFORT_MIN {
            return Some(0);
        }
        let is_overdue = now >= self.set_at + shortened(Duration::from_secs(POW_FALL_BUSY_SECONDS));
        // The new effort, as a percentage of the current one. It is chosen so that the same work as
        // at the peak would use `POW_PAYING_PERCENT_MAX` percent of the rate.
        let percent = match 100 * self.peak_percent / POW_PAYING_PERCENT_MAX {
            // Fall by at least 15%: a smaller step is not worth new descriptors.
            percent @ ..=85 => percent.max(50) as u32,
            // After a long time, fall despite the load: the paying clients may be honest ones,
            // whose number does not depend on the effort.
            _ if is_overdue => 85,
            _ => return None,
        };
        let lower = self.effort * percent / 100;
        Some(if lower < POW_EFFORT_MIN { 0 } else { lower })
    }
}

/// Returns the upper limit of the hold time. `shortened` changes a duration only in tests.
fn hold_time_max() -> Duration {
    shortened(Duration::from_secs(POW_HOLD_SECONDS_MAX))
}

/// Returns the shortest time between two falls of the effort.
fn fall_interval() -> Duration {
    shortened(Duration::from_secs(POW_FALL_SECONDS))
}

/// Returns the lowest effort with which a new client gets ahead of the stuck clients, or 0 if no
/// client is stuck.
fn needed_effort(suggested: u32, load: QueueLoad) -> u32 {
    if load.stuck_effort_max.is_none() {
        return 0;
    }
    // An effort that outbids `effort` by a quarter.
    let above = |effort: u32| effort + effort / 4 + 1;
    // If no client is served at all, for example because no guard is reachable, a higher effort
    // would not help.
    let are_too_many_paying = load.served > 0 && load.paying_clients > load.served;
    let stuck_paid =
        load.stuck_paid_effort_max.filter(|effort| *effort >= suggested && are_too_many_paying);
    let needed = match stuck_paid {
        Some(stuck_effort) => {
            // Divide by the number of served clients, within two bounds. The upper bound is the
            // rate, so that the extra clients of a burst do not lower the result. The lower bound
            // is a fifth of the rate: otherwise, while guards throttle circuits and few clients are
            // served, a little work would drive the effort to its maximum.
            let divisor = load.served.clamp(load.allowed_by_rate / 5, load.allowed_by_rate).max(1);
            let effort_per_served = load.paid_effort_sum / divisor;
            let raised = effort_per_served + effort_per_served / 2;
            u32::try_from(raised).unwrap_or(u32::MAX).max(above(stuck_effort))
        }
        // Outbid the cheapest unpaid client that was served, but do not raise the effort for that.
        None => load.unpaid_effort_min.map_or(suggested, above).min(suggested),
    };
    needed.clamp(POW_EFFORT_MIN, POW_EFFORT_MAX)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustbalance_types::clock;

    use super::{EffortControl, QueueLoad, needed_effort};
    use crate::admission::pow::queue::{Priority, SharedEffortQueue};
    use crate::limits::{POW_EFFORT_MAX, POW_EFFORT_MIN, POW_UPDATE_SECONDS};

    /// Returns the effort in each of `seconds` seconds, at a queue rate of 20 a second. `flood`
    /// maps the second and the suggested effort to the number of new clients and their effort.
    fn efforts(seconds: u64, flood: impl Fn(u64, u32) -> (u32, u32)) -> Vec<u32> {
        let start = clock::now();
        let queue = SharedEffortQueue::new(20, 20, start);
        let mut control = EffortControl::new(0, start);
        let mut effort = 0;
        let second = |second| {
            let now = start + Duration::from_secs(second);
            let (count, paid) = flood(second, effort);
            queue.with(|queue| {
                (0..count).for_each(|_| queue.push((), Priority::of_claim(paid, effort), now));
                while let Some(((), priority)) = queue.pop(now) {
                    if !priority.is_paid() {
                        queue.note_unpaid(paid);
                    }
                }
                if second % POW_UPDATE_SECONDS == 0 {
                    effort = control.update(effort, queue.take_load(effort, now), now);
                }
            });
            effort
        };
        (1..=seconds).map(second).collect()
    }

    #[test]
    fn a_flood_that_pays_nothing_gets_the_lowest_effort_for_as_long_as_it_lasts() {
        let efforts = efforts(900, |second, _| (if second < 600 { 100 } else { 0 }, 0));
        assert!(efforts[5..600].iter().all(|effort| *effort == POW_EFFORT_MIN), "{efforts:?}");
        assert_eq!(efforts[700], 0);
    }

    #[test]
    fn the_effort_never_falls_to_that_of_a_flood_that_goes_on() {
        let efforts = efforts(1200, |_, _| (100, 100));
        assert!(efforts[5..].iter().all(|effort| *effort > 100), "{efforts:?}");
        assert_eq!(efforts[1199], 126);
    }

    #[test]
    fn a_flood_that_follows_the_effort_is_outbid_and_the_effort_falls_after_it() {
        // The attacker can spend 20,000 a second, and send 100 introductions.
        let efforts = efforts(2100, |second, effort| match second {
            0..900 => ((20_000 / effort.max(1)).min(100), effort),
            _ => (0, 0),
        });
        assert!(
            efforts[30..900].iter().all(|effort| (1001..=2000).contains(effort)),
            "{efforts:?}"
        );
        assert_eq!(efforts[2099], 0);
    }

    #[test]
    fn a_flood_that_pays_once_and_then_nothing_keeps_no_high_effort() {
        let efforts = efforts(1200, |second, _| (100, if second < 10 { 1000 } else { 0 }));
        assert!(efforts[9] > 1000 && efforts[1199] == POW_EFFORT_MIN, "{efforts:?}");
    }

    #[test]
    fn a_flood_that_returns_finds_the_effort_still_up_after_some_times() {
        let efforts = efforts(3600, |second, _| (if second % 300 < 20 { 100 } else { 0 }, 0));
        assert_eq!(efforts[290], 0);
        assert!(efforts[1200..].iter().all(|effort| *effort == POW_EFFORT_MIN), "{efforts:?}");
    }

    #[test]
    fn rationed_circuits_do_not_multiply_the_effort_and_an_outage_leaves_it() {
        let stuck_effort_max = Some(100);
        let load = QueueLoad {
            paying_clients: 20,
            paid_effort_sum: 2000,
            allowed_by_rate: 500,
            stuck_effort_max,
            stuck_paid_effort_max: stuck_effort_max,
            ..QueueLoad::default()
        };
        let efforts = [2, 0].map(|served| needed_effort(100, QueueLoad { served, ..load }));
        assert_eq!(efforts, [126, 100]);
    }

    #[test]
    fn the_effort_stays_0_below_the_rate_and_is_bounded_above_it() {
        assert!(efforts(300, |_, _| (19, 9000)).iter().all(|effort| *effort == 0));
        assert_eq!(efforts(300, |_, effort| (100, effort))[299], POW_EFFORT_MAX);
    }
}
