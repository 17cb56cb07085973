//! Computes the proof-of-work effort that this process needs, from the load of its queue of
//! clients. `FloodControl` calls this module and passes in the time.
//!
//! | clients that wait long | effort |
//! |---|---|
//! | none | 0 |
//! | unpaid | 8 |
//! | paid, at two updates in a row | 200, or the average price of a turn if that is higher |
//!
//! The *price* of a turn is the verified work that arrives for each client that the queue can
//! serve. The queue draws lots, so a client with that effort is almost sure of a turn.
//!
//! Clients keep an effort for up to two hours, and an attacker can save solutions for longer. So
//! no single moment may set a high effort: above 200 an average decides, which an attacker moves
//! only by the work that was really done. Up to 200 a puzzle costs a client about a second, and the
//! effort gets there in one step, because each step needs a renewal of the points.
//!
//! A fall invites the next renewal, which harms the clients that hold a puzzle. So each level is
//! *held* after it was last needed: as long as it was needed, and for hours once a flood returns.

use std::time::{Duration, Instant};

use rustbalance_types::timers::shortened;

use crate::limits::{
    POW_AVERAGE_SECONDS, POW_EFFORT_BEARABLE_MAX, POW_EFFORT_MAX, POW_EFFORT_MIN, POW_EFFORT_PAID,
    POW_FLOOD_MEMORY_SECONDS, POW_HOLD_ADOPTED_SECONDS, POW_HOLD_PAID_SECONDS,
    POW_HOLD_SECONDS_MAX, POW_HOLD_UNPAID_SECONDS, POW_RECENT_AVERAGE_SECONDS,
};

/// The best class among the clients that are *stuck* in the queue. A client is stuck if it has
/// waited long, or if it is the last of a full queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum StuckClass {
    #[default]
    None,
    Unpaid,
    /// Paid clients are stuck although others are served. If no client is served, for example
    /// because no guard is reachable, a higher effort would not help.
    Paid,
}

/// The load of the queue between two updates.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct QueueLoad {
    /// The time between the two updates.
    pub(super) lasted: Duration,
    /// The sum of the efforts of the paid clients that arrived.
    pub(super) paid_effort_sum: u64,
    /// Clients that left the queue to be served.
    pub(super) served: u64,
    /// The number of clients that the rate would have let leave the queue, and those that other
    /// nodes have taken.
    pub(super) allowed_by_rate: u64,
    /// The stuck clients at the second update.
    pub(super) backlog: StuckClass,
}

impl QueueLoad {
    /// Returns the work that has arrived for each turn.
    fn price(self) -> f64 {
        // While guards throttle circuits, there are fewer turns than the rate allows. Count at
        // least a fifth of them, or a little work would drive the effort to its maximum.
        let turns = match self.backlog {
            StuckClass::Paid => self.served.clamp(self.allowed_by_rate / 5, self.allowed_by_rate),
            StuckClass::None | StuckClass::Unpaid => self.allowed_by_rate,
        };
        self.paid_effort_sum as f64 / turns.max(1) as f64
    }
}

/// Keeps one level of the effort up for some time after it was last needed.
#[derive(Clone, Copy, Debug)]
struct EffortHold {
    /// The shortest hold.
    length_min: Duration,
    /// Whether the current flood has returned.
    has_returned: bool,
    /// When the level was last entered, and when it ends.
    span: Option<(Instant, Instant)>,
}

impl EffortHold {
    fn new(seconds_min: u64) -> EffortHold {
        let length_min = shortened(Duration::from_secs(seconds_min));
        EffortHold { length_min, has_returned: false, span: None }
    }

    fn time_left(&self, now: Instant) -> Option<Duration> {
        self.span.filter(|(_, ends)| now < *ends).map(|(_, ends)| ends - now)
    }

    /// Records that the level is needed now.
    fn extend(&mut self, now: Instant) {
        if let Some((_, ended)) = self.span.take_if(|(_, ends)| *ends <= now) {
            self.has_returned = now < ended + Duration::from_secs(POW_FLOOD_MEMORY_SECONDS);
        }
        let (began, ends) = self.span.get_or_insert((now, now));
        let length = if self.has_returned { longest_hold() } else { shortened(now - *began) };
        *ends = (now + length.clamp(self.length_min, longest_hold())).max(*ends);
    }
}

fn longest_hold() -> Duration {
    shortened(Duration::from_secs(POW_HOLD_SECONDS_MAX))
}

/// The effort of one process.
#[derive(Clone, Debug)]
pub(super) struct EffortControl {
    unpaid_hold: EffortHold,
    paid_hold: EffortHold,
    /// The effort while `paid_hold` lasts.
    paid_effort: u32,
    /// The backlog of the last update.
    backlog: StuckClass,
    /// The average price over [`POW_AVERAGE_SECONDS`].
    price: f64,
    /// The average price over [`POW_RECENT_AVERAGE_SECONDS`].
    recent_price: f64,
}

impl Default for EffortControl {
    fn default() -> EffortControl {
        EffortControl {
            unpaid_hold: EffortHold::new(POW_HOLD_UNPAID_SECONDS),
            paid_hold: EffortHold::new(POW_HOLD_PAID_SECONDS),
            paid_effort: POW_EFFORT_PAID,
            backlog: StuckClass::None,
            price: 0.0,
            recent_price: 0.0,
        }
    }
}

impl EffortControl {
    /// Raises the effort to that of an earlier process, or of a node that has left. It is held for
    /// `time_left` if that is known, or else only for minutes: it may be that of a tightening.
    pub(super) fn adopt(&mut self, effort: u32, time_left: Option<Duration>, now: Instant) {
        if effort <= self.effort(now) {
            return;
        }
        let shortest = self.unpaid_hold.length_min;
        let mut hold = &mut self.unpaid_hold;
        if effort > POW_EFFORT_MIN {
            hold = &mut self.paid_hold;
            self.paid_effort = effort.max(POW_EFFORT_PAID);
            self.price = self.price.max(effort.into());
            self.recent_price = self.recent_price.max(effort.into());
        }
        let adopted = shortened(Duration::from_secs(POW_HOLD_ADOPTED_SECONDS)).min(hold.length_min);
        let length = time_left.unwrap_or(adopted).clamp(shortest, longest_hold());
        hold.span = Some((now, now + length));
    }

    pub(super) fn effort(&self, now: Instant) -> u32 {
        let unpaid = self.unpaid_hold.time_left(now).map(|_| POW_EFFORT_MIN);
        self.paid_hold.time_left(now).map(|_| self.paid_effort).or(unpaid).unwrap_or(0)
    }

    /// Returns how long the effort stays at its level unless a flood needs it again.
    pub(super) fn time_left(&self, now: Instant) -> Duration {
        self.paid_hold.time_left(now).or(self.unpaid_hold.time_left(now)).unwrap_or_default()
    }

    /// Returns this process's new effort.
    pub(super) fn update(&mut self, load: QueueLoad, now: Instant) -> u32 {
        self.update_paid_effort(load);
        // The effort falls from 200 to 8 first, so that a flood which goes on shows before any
        // client has a descriptor without a puzzle.
        if load.backlog != StuckClass::None || self.paid_hold.time_left(now).is_some() {
            self.unpaid_hold.extend(now);
        }
        // A backlog that is gone at every second update costs a client one attempt at most.
        let lasting = std::mem::replace(&mut self.backlog, load.backlog).min(load.backlog);
        if lasting == StuckClass::Paid {
            self.paid_hold.extend(now);
        }
        self.effort(now)
    }

    /// Keeps the effort up while `backlog` needs it, and never raises it.
    pub(super) fn keep(&mut self, backlog: StuckClass, now: Instant) {
        let holds =
            [(&mut self.unpaid_hold, StuckClass::Unpaid), (&mut self.paid_hold, StuckClass::Paid)];
        for (hold, class) in holds {
            if backlog >= class && hold.time_left(now).is_some() {
                hold.extend(now);
            }
        }
    }

    fn update_paid_effort(&mut self, load: QueueLoad) {
        self.price = next_average(self.price, POW_AVERAGE_SECONDS, load);
        self.recent_price = next_average(self.recent_price, POW_RECENT_AVERAGE_SECONDS, load);
        // An effort that costs clients more than it is likely to gain them ends with its flood.
        let price = self.price.min(self.recent_price.max(POW_EFFORT_BEARABLE_MAX.into()));
        let effort = (price as u32).max(POW_EFFORT_PAID);
        // Each change costs an upload to every HSDir, so change by a half at least, or to a bound.
        let is_far = 2 * effort.max(self.paid_effort) >= 3 * effort.min(self.paid_effort);
        if is_far || [POW_EFFORT_PAID, POW_EFFORT_BEARABLE_MAX, POW_EFFORT_MAX].contains(&effort) {
            self.paid_effort = effort;
        }
    }
}

/// Adds the price of `load` to an exponential average with a time constant of so many `seconds`.
fn next_average(average: f64, seconds: u64, load: QueueLoad) -> f64 {
    let weight = load.lasted.div_duration_f64(shortened(Duration::from_secs(seconds))).min(1.0);
    (average + weight * (load.price() - average)).min(POW_EFFORT_MAX.into())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustbalance_types::clock;

    use super::{EffortControl, QueueLoad, StuckClass};
    use crate::admission::pow::queue::{Priority, SharedEffortQueue};
    use crate::limits::{POW_EFFORT_MAX, POW_EFFORT_MIN, POW_EFFORT_PAID, POW_UPDATE_SECONDS};

    const HOUR: usize = 3600;

    /// Returns the effort in each of `seconds` seconds, at a queue rate of 4 a second. `flood` maps
    /// the second and the suggested effort to the number of new clients and their effort.
    fn efforts(seconds: usize, flood: impl Fn(usize, u32) -> (u32, u32)) -> Vec<u32> {
        let start = clock::now();
        let queue = SharedEffortQueue::new(4, 4, start);
        let mut control = EffortControl::default();
        let mut effort = 0;
        let second = |second| {
            let now = start + Duration::from_secs(second as u64);
            let (count, paid) = flood(second, effort);
            queue.with(|queue| {
                (0..count)
                    .for_each(|_| queue.push((), Priority::draw(paid, &mut rand::rng()), now));
                while queue.pop(now).is_some() {}
                if (second as u64).is_multiple_of(POW_UPDATE_SECONDS) {
                    effort = control.update(queue.take_load(effort, now), now);
                }
            });
            effort
        };
        (1..=seconds).map(second).collect()
    }

    fn changes(mut efforts: Vec<u32>) -> Vec<u32> {
        efforts.dedup();
        efforts
    }

    #[test]
    fn a_flood_that_pays_nothing_gets_the_lowest_effort_for_twice_as_long_as_it_lasts() {
        let efforts = efforts(1300, |second, _| (if second < 600 { 20 } else { 0 }, 0));
        assert!(efforts[5..1200].iter().all(|effort| *effort == POW_EFFORT_MIN), "{efforts:?}");
        assert_eq!(efforts[1250], 0);
    }

    #[test]
    fn one_burst_of_the_highest_effort_sets_a_cheap_one_for_four_hours() {
        let efforts = efforts(9 * HOUR, |second, _| (if second == 9 { 60 } else { 0 }, 10_000));
        assert_eq!([efforts[4 * HOUR], efforts[4 * HOUR + 60]], [POW_EFFORT_PAID, POW_EFFORT_MIN]);
        assert_eq!(changes(efforts), [0, POW_EFFORT_MIN, POW_EFFORT_PAID, POW_EFFORT_MIN, 0]);
    }

    #[test]
    fn paid_clients_that_wait_at_only_one_update_at_a_time_leave_the_lowest_effort() {
        let efforts = efforts(600, |second, _| (if second % 10 == 2 { 14 } else { 0 }, 8));
        assert_eq!(changes(efforts), [0, POW_EFFORT_MIN]);
    }

    #[test]
    fn a_flood_that_follows_the_effort_raises_it_to_its_price_and_the_effort_falls_after_it() {
        // The attacker spends 16,000 a second on 4 turns.
        let efforts = efforts(9 * HOUR, |second, effort| {
            let effort = effort.max(POW_EFFORT_PAID);
            (if second < 3 * HOUR { 16_000 / effort } else { 0 }, effort)
        });
        let late = &efforts[2 * HOUR..3 * HOUR];
        assert!(late.iter().all(|effort| (2000..=4000).contains(effort)), "{:?}", late[0]);
        assert!(efforts[3 * HOUR + 900] <= 1000, "{}", efforts[3 * HOUR + 900]);
        assert_eq!(efforts[9 * HOUR - 1], POW_EFFORT_MIN);
    }

    #[test]
    fn a_flood_that_returns_finds_the_effort_still_up_from_then_on() {
        let efforts = efforts(HOUR, |second, _| (if second % 300 < 20 { 20 } else { 0 }, 0));
        assert_eq!(efforts[290], 0);
        assert!(efforts[310..].iter().all(|effort| *effort == POW_EFFORT_MIN), "{efforts:?}");
    }

    #[test]
    fn rationed_circuits_multiply_the_price_by_five_at_most() {
        let load = QueueLoad {
            paid_effort_sum: 2000,
            allowed_by_rate: 500,
            backlog: StuckClass::Paid,
            ..QueueLoad::default()
        };
        let prices = [2, 200, 3000].map(|served| QueueLoad { served, ..load }.price() as u32);
        assert_eq!(prices, [20, 10, 4]);
    }

    #[test]
    fn the_effort_stays_0_below_the_rate_and_is_bounded_above_it() {
        assert_eq!(changes(efforts(HOUR, |_, _| (3, 9000))), [0]);
        assert_eq!(efforts(HOUR, |_, effort| (20, effort.max(8000)))[HOUR - 1], POW_EFFORT_MAX);
    }

    #[test]
    fn an_adopted_effort_is_held_for_the_time_that_it_had_left() {
        let now = clock::now();
        let held = |effort, minutes: Option<u64>| {
            let mut control = EffortControl::default();
            control.adopt(effort, minutes.map(Duration::from_mins), now);
            (control.effort(now), control.time_left(now).as_secs() / 60)
        };
        assert_eq!([held(0, None), held(8, None), held(8, Some(500))], [(0, 0), (8, 1), (8, 480)]);
        assert_eq!([held(40, None), held(200, Some(30))], [(200, 15), (200, 30)]);
        assert_eq!(held(700, Some(0)), (700, 1));
    }
}
