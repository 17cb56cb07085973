//! The loads, and what each has to show.

mod neighbours;

use std::ops::Range;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::world::{Uplink, Visit, World};
use crate::CircuitPreference;
use crate::limits::BUILD_CELLS;
use crate::message::DATA_BYTES_MAX;

const CROWD_SECONDS: Range<u64> = 0..150;
const COUNTED_SECONDS: Range<u64> = 60..120;
/// Every visitor who counts has been served by then, or has left.
const END: Duration = Duration::from_secs(151);

const PAGE: Visit = Visit {
    group: "pages",
    service: "site",
    bytes: 300_000,
    parts: 1,
    patience: Duration::from_secs(30),
    reads: true,
    returns: false,
    skips_after: None,
    preference: CircuitPreference::Normal,
    effort: 0,
};

/// A world, and the source of its visitors.
struct Crowd {
    world: World,
    uplink: Uplink,
    rng: StdRng,
}

fn setting<T: std::str::FromStr>(name: &str, default: T) -> T {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

/// An uplink with a queue of 50 ms.
fn uplink() -> Uplink {
    let mbit = setting("RUSTBALANCE_TEST_MBIT", 4.0);
    let buffer = Duration::from_millis(50);
    Uplink { mbit, buffer, guard_delay: Duration::ZERO, keeps_equal_shares: false }
}

/// Returns how many visitors who fetch `bytes` the link serves each second.
fn capacity(uplink: Uplink, bytes: usize) -> f64 {
    // One more cell is CONNECTED.
    uplink.cells_per_second() / (bytes.div_ceil(DATA_BYTES_MAX) + BUILD_CELLS + 1) as f64
}

impl Crowd {
    fn new(uplink: Uplink) -> Crowd {
        let seed = setting("RUSTBALANCE_TEST_SEED", 1);
        Crowd { world: World::new(uplink, seed), uplink, rng: StdRng::seed_from_u64(seed) }
    }

    /// Adds visitors at random times within `seconds`.
    fn add(&mut self, per_second: f64, seconds: Range<u64>, visit: impl Fn(&mut StdRng) -> Visit) {
        // Each half minute has its share, so that few visitors still offer the stated load.
        for start in seconds.clone().step_by(30) {
            let end = seconds.end.min(start + 30);
            for _ in 0..(per_second * (end - start) as f64).round() as usize {
                let arrival = self.rng.random_range(1000 * start..1000 * end);
                self.world.add_visitor(visit(&mut self.rng), Duration::from_millis(arrival));
            }
        }
    }

    /// Adds visitors who ask for `times` what the link carries.
    fn offer(&mut self, times: f64, visit: Visit) {
        self.add(times * capacity(self.uplink, visit.bytes), CROWD_SECONDS, |_| visit);
    }

    /// Returns the percentage of a group's visitors, from `seconds`, who were served.
    fn served(&mut self, group: &str, seconds: Range<u64>) -> f64 {
        self.world.run_until(END.max(Duration::from_secs(seconds.end + 31)));
        let counted = Vec::from_iter(self.world.visitors.iter().filter(|visitor| {
            visitor.visit.group == group && seconds.contains(&visitor.arrival.as_secs())
        }));
        assert!(!counted.is_empty(), "{group}");
        100.0 * counted.iter().filter(|visitor| visitor.is_served).count() as f64
            / counted.len() as f64
    }
}

/// Returns the percentage of `group` that is served with the engine's order, and with equal shares.
fn compare(
    name: &str,
    uplink: Uplink,
    (group, seconds): (&str, Range<u64>),
    add_visitors: impl Fn(&mut Crowd),
) -> (f64, f64) {
    let [ours, equal] = [false, true].map(|keeps_equal_shares| {
        let mut crowd = Crowd::new(Uplink { keeps_equal_shares, ..uplink });
        add_visitors(&mut crowd);
        crowd.served(group, seconds.clone())
    });
    let seed: u64 = setting("RUSTBALANCE_TEST_SEED", 1);
    println!("{name}: {ours:.0} % served, and {equal:.0} % with equal shares (seed {seed})");
    (ours, equal)
}

/// Returns the percentage of the link that whole pages of `bytes` fill, at `times` its capacity.
fn filled(uplink: Uplink, bytes: usize, times: f64) -> (f64, f64) {
    let name = format!("{bytes} bytes at {times} times");
    let offer = |crowd: &mut Crowd| crowd.offer(times, Visit { bytes, ..PAGE });
    let (ours, equal) = compare(&name, uplink, ("pages", COUNTED_SECONDS), offer);
    (ours * times, equal * times)
}

#[test]
fn a_crowd_gets_most_of_the_pages_that_fit_where_equal_shares_finish_none() {
    let (ours, equal) = filled(uplink(), 300_000, 1.2);
    assert!(ours >= equal, "{ours} beside {equal}");
    for times in [2.0, 4.0] {
        let (ours, equal) = filled(uplink(), 300_000, times);
        assert!(ours >= 70.0 && equal < 10.0, "{ours} beside {equal}");
    }
}

#[test]
fn so_it_does_behind_a_guard_that_delays_each_circuit_for_seconds() {
    let guard_delay = Duration::from_millis(1600);
    let guard = Uplink { buffer: Duration::from_secs(1), guard_delay, ..uplink() };
    for times in [2.0, 4.0] {
        let (ours, equal) = filled(guard, 300_000, times);
        assert!(ours >= 75.0 && equal < 10.0, "{ours} beside {equal}");
    }
}

#[test]
fn large_pages_are_finished_too() {
    let uplink = Uplink { mbit: 2.0 * uplink().mbit, ..uplink() };
    for times in [2.0, 4.0] {
        let (ours, equal) = filled(uplink, 2_000_000, times);
        assert!(ours >= 70.0 && equal < 10.0, "{ours} beside {equal}");
    }
}

#[test]
fn handshakes_leave_room_for_small_pages() {
    let uplink = Uplink { mbit: uplink().mbit / 4.0, ..uplink() };
    let (ours, equal) = filled(uplink, 2_000, 1.2);
    assert!(ours >= equal, "{ours} beside {equal}");
    for (bytes, times) in [(2_000, 2.0), (2_000, 4.0), (50_000, 4.0)] {
        let (ours, equal) = filled(uplink, bytes, times);
        assert!(ours >= equal.max(50.0), "{ours} beside {equal}");
    }
}

#[test]
fn nothing_is_lost_where_equal_shares_work() {
    let pages = ("pages", COUNTED_SECONDS);
    let below = compare("0.7 times", uplink(), pages.clone(), |crowd| crowd.offer(0.7, PAGE));
    let surge = compare("a short surge", uplink(), ("pages", 0..60), |crowd| {
        let capacity = capacity(crowd.uplink, PAGE.bytes);
        crowd.add(0.5 * capacity, 0..60, |_| PAGE);
        crowd.add(3.0 * capacity, 20..25, |_| PAGE);
    });
    let patient = compare("beside patient downloads", uplink(), pages, |crowd| {
        let patience = Duration::from_secs(3600);
        let download = Visit { group: "downloads", bytes: 1 << 30, patience, ..PAGE };
        crowd.add(crowd.uplink.mbit / 10.0, 0..30, |_| download);
        crowd.offer(0.3, PAGE);
    });
    for (ours, equal) in [below, surge, patient] {
        assert!(ours >= equal - 1.0 && equal > 90.0, "{ours} beside {equal}");
    }
}

/// The sizes are log-normal, with a median of 100 kB and a mean of 300 kB.
#[test]
fn sizes_with_a_heavy_tail_lose_no_more_than_with_equal_shares() {
    let page = |rng: &mut StdRng| {
        let normal = (0..12).map(|_| rng.random::<f64>()).sum::<f64>() - 6.0;
        Visit { bytes: (100_000.0 * (1.48 * normal).exp()) as usize + 1, ..PAGE }
    };
    for times in [1.2, 2.0, 4.0] {
        let name = format!("a heavy tail at {times} times");
        let (ours, equal) = compare(&name, uplink(), ("pages", COUNTED_SECONDS), |crowd| {
            crowd.add(times * capacity(crowd.uplink, 300_000), CROWD_SECONDS, page);
        });
        assert!(ours >= equal - 1.0, "{ours} beside {equal}");
    }
}

#[test]
fn small_pages_chat_and_steady_streams_pass_a_crowd() {
    let patience = Duration::from_secs(10);
    let groups = [
        (0.5, Visit { group: "small", bytes: 50_000, ..PAGE }),
        (0.5, Visit { group: "chat", bytes: 200, parts: 20, patience, ..PAGE }),
        (0.1, Visit { group: "steady", bytes: 16_000, parts: 20, patience, ..PAGE }),
    ];
    let [ours, equal] = [false, true].map(|keeps_equal_shares| {
        let mut crowd = Crowd::new(Uplink { keeps_equal_shares, ..uplink() });
        crowd.offer(4.0, PAGE);
        for (per_second, visit) in groups {
            crowd.add(per_second * crowd.uplink.mbit / 4.0, CROWD_SECONDS, |_| visit);
        }
        groups.map(|(_, visit)| crowd.served(visit.group, COUNTED_SECONDS))
    });
    println!("small, chat, steady: {ours:.0?} % served, and {equal:.0?} % with equal shares");
    assert!(ours.iter().all(|served| *served >= 95.0), "{ours:?}");
}

#[test]
fn clients_that_change_circuits_or_stop_reading_do_not_take_the_link() {
    let pages = ("pages", COUNTED_SECONDS);
    let (ours, equal) = compare("beside a circuit for each MB", uplink(), pages.clone(), |crowd| {
        let patience = Duration::from_secs(3600);
        let greedy = Visit { group: "greedy", bytes: 1_000_000, patience, returns: true, ..PAGE };
        crowd.add(crowd.uplink.mbit / 2.0, 0..30, |_| greedy);
        crowd.offer(0.5, PAGE);
    });
    assert!(ours >= equal.max(50.0), "{ours} beside {equal}");
    let (ours, equal) = compare("beside clients that stop reading", uplink(), pages, |crowd| {
        crowd.offer(2.0, PAGE);
        crowd.offer(0.5, Visit { group: "stopped", reads: false, ..PAGE });
    });
    assert!(2.0 * ours >= 60.0 && equal < 10.0, "{ours} beside {equal}");
}

#[test]
fn preferred_and_paying_visitors_are_served_and_banned_ones_are_not() {
    let mut crowd = Crowd::new(uplink());
    crowd.offer(4.0, PAGE);
    let groups = [
        Visit { group: "preferred", preference: CircuitPreference::Preferred, ..PAGE },
        Visit { group: "paying", effort: 8, ..PAGE },
        Visit { group: "banned", preference: CircuitPreference::Banned, effort: 100, ..PAGE },
    ];
    groups.iter().for_each(|visit| crowd.offer(0.15, *visit));
    assert_eq!(groups.map(|visit| crowd.served(visit.group, COUNTED_SECONDS)), [100.0, 100.0, 0.0]);
}

#[test]
fn the_link_says_that_it_is_full_and_recovers_with_the_end_of_the_crowd() {
    let mut crowd = Crowd::new(uplink());
    let capacity = capacity(crowd.uplink, PAGE.bytes);
    crowd.add(4.0 * capacity, 0..90, |_| PAGE);
    crowd.add(0.5 * capacity, 90..210, |_| PAGE);
    let mut condition_at = |seconds| {
        crowd.world.run_until(Duration::from_secs(seconds));
        crowd.world.pressure.condition(crowd.world.now())
    };
    let [early, late, after] = [20, 60, 210].map(&mut condition_at);
    assert!(early.is_full && !early.is_overloaded && late.is_overloaded, "{early:?} {late:?}");
    assert_eq!(after, crate::LinkCondition::default());
    assert!(crowd.served("pages", 105..135) >= 95.0);
    let lost = crowd.world.visitors.iter().filter(|visitor| !visitor.is_served).count() as u64;
    let abandoned = crowd.world.pressure.abandoned_total();
    assert!((9 * lost / 10..=lost).contains(&abandoned), "{abandoned} of {lost}");
}

#[test]
fn an_upgrade_in_a_crowd_serves_nearly_as_many_as_none() {
    for times in [2.0, 4.0] {
        let [none, inherited, forgotten] = [None, Some(true), Some(false)].map(|inherits| {
            let mut crowd = Crowd::new(uplink());
            crowd.offer(times, PAGE);
            crowd.world.run_until(Duration::from_secs(90));
            let overloaded = crowd.world.pressure.export(crowd.world.now());
            if let Some(inherits) = inherits {
                crowd.world.start_process(if inherits { &overloaded } else { &[] });
            }
            crowd.served("pages", COUNTED_SECONDS)
        });
        println!(
            "{times} times: {none:.0} % served, {inherited:.0} % around an upgrade, and \
             {forgotten:.0} % around one without the link's state"
        );
        assert!(inherited >= 0.8 * none && inherited > forgotten);
    }
}
