//! A link that always has cells, before a relay that reads at a limited rate, second by second.

use std::time::{Duration, Instant};

use rustbalance_circuit::LinkCondition;
use rustbalance_types::clock;

use super::{LinkPacing, PacingSample};
use crate::limits::PACING_SHARES;

const RATE: f64 = 200_000.0;
const OVERLOADED: LinkCondition =
    LinkCondition { is_congested: true, is_full: true, is_overloaded: true };

struct Model {
    pacing: LinkPacing,
    now: Instant,
    condition: LinkCondition,
    /// The bytes a second that the relay reads.
    relay_rate: f64,
    /// The bytes that the relay's buffer holds, and those that are in it.
    buffer_bytes: f64,
    queued_bytes: f64,
    /// Returns the delay of a CREATE that has another cause, for the number of the second.
    other_delay_ms: fn(u64) -> u64,
    has_creates: bool,
    unsent_bytes: usize,
    sent_bytes: f64,
    seconds: u64,
}

/// The means over some seconds.
#[derive(Debug)]
struct Means {
    /// The part of the relay's rate that was used.
    used: f64,
    queue_seconds: f64,
}

impl Model {
    /// Returns a relay whose buffer holds `seconds` of its rate, and is full.
    fn with_buffer(seconds: f64) -> Model {
        Model {
            pacing: LinkPacing::default(),
            now: clock::now(),
            condition: OVERLOADED,
            relay_rate: RATE,
            buffer_bytes: seconds * RATE,
            queued_bytes: seconds * RATE,
            other_delay_ms: |_| 0,
            has_creates: true,
            unsent_bytes: 0,
            sent_bytes: 0.0,
            seconds: 0,
        }
    }

    fn run(&mut self, seconds: u32) -> Means {
        let mut read = 0.0;
        let mut queued = 0.0;
        for _ in 0..seconds {
            // A CREATE that is answered now has waited behind the bytes of a second ago.
            let waited = (self.queued_bytes + self.unsent_bytes as f64) / self.relay_rate;
            let other_delay = Duration::from_millis((self.other_delay_ms)(self.seconds));
            let room = self.buffer_bytes - self.queued_bytes + self.relay_rate;
            let sent = self.pacing.rate().map_or(room, |rate| room.min(rate as f64));
            let taken = self.relay_rate.min(self.queued_bytes + sent);
            self.queued_bytes += sent - taken;
            self.sent_bytes += sent;
            self.seconds += 1;
            self.now += Duration::from_secs(1);
            self.pacing.adjust(PacingSample {
                at: self.now,
                condition: self.condition,
                sent_bytes: self.sent_bytes as u64,
                unsent_bytes: self.unsent_bytes,
                create_delay: self
                    .has_creates
                    .then(|| Duration::from_secs_f64(waited) + other_delay),
            });
            read += taken;
            queued += self.queued_bytes;
        }
        let capacity = self.relay_rate * f64::from(seconds);
        Means { used: read / capacity, queue_seconds: queued / capacity }
    }
}

#[test]
fn the_relays_queue_becomes_short_and_its_rate_is_still_used() {
    for buffer_seconds in [0.5, 2.0, 6.0] {
        let mut model = Model::with_buffer(buffer_seconds);
        model.run(90);
        let means = model.run(3600);
        assert!(means.used > 0.95 && means.queue_seconds < 0.25, "{buffer_seconds}: {means:?}");
    }
}

#[test]
fn the_limit_follows_a_relay_whose_rate_changes() {
    for factor in [0.4, 0.6, 0.8, 1.2, 5.0] {
        let mut model = Model::with_buffer(2.0);
        model.run(60);
        model.relay_rate *= factor;
        model.run(240);
        let means = model.run(600);
        assert!(means.used > 0.9 && means.queue_seconds < 0.3, "{factor}: {means:?}");
    }
}

#[test]
fn a_delay_with_another_cause_costs_a_bounded_part_of_the_rate() {
    let used_with = |other_delay_ms| {
        let mut model = Model { other_delay_ms, ..Model::with_buffer(0.0) };
        model.run(3600).used
    };
    let lasting = used_with(|_| 2_000);
    println!("a lasting delay leaves {lasting:.2} of the rate");
    assert!(lasting > 0.9, "{lasting}");
    let patterns: [fn(u64) -> u64; 3] =
        [|second| second % 2 * 900, |second| second % 4 / 3 * 900, |second| second % 40 * 50];
    for used in patterns.map(used_with) {
        println!("a changing delay leaves {used:.2}");
        assert!(used >= PACING_SHARES.least, "{used}");
    }
}

#[test]
fn a_limit_ends_when_no_create_is_answered() {
    let mut model = Model { other_delay_ms: |_| 2_000, ..Model::with_buffer(0.0) };
    model.run(20);
    assert!(model.pacing.rate().is_some_and(|rate| rate < RATE as u64 * 3 / 4));
    model.has_creates = false;
    model.run(70);
    assert_eq!(model.pacing.rate(), None);
}

#[test]
fn stalls_of_the_relay_do_not_lower_the_limit_step_by_step() {
    let mut model = Model::with_buffer(2.0);
    for _ in 0..100 {
        model.relay_rate = RATE / 100.0;
        model.run(3);
        model.relay_rate = RATE;
        let means = model.run(20);
        assert!(means.used >= PACING_SHARES.least, "{means:?}");
    }
}

#[test]
fn only_an_overloaded_link_is_paced_and_not_for_the_wait_in_its_own_socket() {
    let mut model = Model::with_buffer(2.0);
    let mut is_paced_after = |condition, seconds| {
        model.condition = condition;
        model.run(seconds);
        model.pacing.rate().is_some()
    };
    let full = LinkCondition { is_overloaded: false, ..OVERLOADED };
    assert!(!is_paced_after(full, 60));
    assert!(is_paced_after(OVERLOADED, 1));
    assert!(!is_paced_after(full, 1));

    let mut slow_uplink = Model { unsent_bytes: 100_000, ..Model::with_buffer(0.05) };
    assert!(slow_uplink.run(60).used >= 1.0 && slow_uplink.pacing.rate().is_none());
}
