//! Visitors who must lose nothing by what others do.

use std::ops::Range;
use std::time::Duration;

use super::{COUNTED_SECONDS, Crowd, PAGE, Uplink, Visit};

const DOWNLOAD: Visit =
    Visit { group: "downloads", bytes: 1 << 30, patience: Duration::from_secs(3600), ..PAGE };
const OTHER_DOWNLOAD: Visit = Visit { group: "other", ..DOWNLOAD };

/// Returns the kB/s of the slowest of twelve downloads on 2 Mbit/s during `seconds`: with the
/// engine's order, and with equal shares.
fn slowest_download(name: &str, seconds: Range<u64>, add_others: fn(&mut Crowd)) -> [f64; 2] {
    let rates = [false, true].map(|keeps_equal_shares| {
        let mut crowd = Crowd::new(Uplink { mbit: 2.0, keeps_equal_shares, ..super::uplink() });
        crowd.add(12.0, 0..1, |_| DOWNLOAD);
        add_others(&mut crowd);
        let [before, after] = [seconds.start, seconds.end].map(|second| {
            crowd.world.run_until(Duration::from_secs(second));
            Vec::from_iter(crowd.world.visitors[..12].iter().map(|visitor| visitor.received_bytes))
        });
        let bytes = after.iter().zip(before).map(|(after, before)| after - before).min();
        bytes.expect("there are twelve") as f64 / 1000.0 / (seconds.end - seconds.start) as f64
    });
    println!("{name}: the slowest has {:.1} kB/s, and {:.1} with equal shares", rates[0], rates[1]);
    rates
}

/// Adds a download of 16 circuits that begins at `second`, and is cancelled after 20 s.
fn add_cancelled_download(crowd: &mut Crowd, second: u64) {
    let patience = Duration::from_secs(20);
    crowd.add(16.0, second..second + 1, |_| Visit { patience, ..OTHER_DOWNLOAD });
}

#[test]
fn a_visitor_who_cancels_downloads_or_skips_through_a_film_takes_nothing_from_the_others() {
    const FILM: Visit = Visit { skips_after: Some(Duration::from_secs(2)), ..OTHER_DOWNLOAD };
    let rates = [
        slowest_download("one cancel", 25..55, |crowd| add_cancelled_download(crowd, 0)),
        slowest_download("a cancel every 20 s", 30..150, |crowd| {
            (0..150).step_by(20).for_each(|second| add_cancelled_download(crowd, second));
        }),
        slowest_download("a film", 10..70, |crowd| {
            crowd.add(1.0, 0..1, |_| Visit { skips_after: Some(Duration::from_secs(1)), ..FILM });
        }),
        slowest_download("six films", 10..130, |crowd| crowd.add(0.5, 0..12, |_| FILM)),
    ];
    assert!(rates.iter().all(|[ours, equal]| *ours >= 0.95 * equal), "{rates:?}");
}

/// Adds an attacker who cancels a download on a new circuit each second, and so looks like a crowd.
fn add_cancels(crowd: &mut Crowd, seconds: Range<u64>) {
    let patience = Duration::from_secs(5);
    for second in seconds {
        crowd.add(1.0, second..second + 1, |_| Visit { patience, ..OTHER_DOWNLOAD });
    }
}

#[test]
fn a_feigned_crowd_leaves_long_downloads_half_of_the_link_and_all_of_it_afterwards() {
    let [ours, _] =
        slowest_download("a feigned crowd", 90..150, |crowd| add_cancels(crowd, 60..150));
    // Half of the link is 10.1 kB/s for each, and the attacker's handshakes pass them.
    assert!(ours >= 9.0, "{ours}");
    let rates = [
        slowest_download("after it", 100..160, |crowd| add_cancels(crowd, 60..90)),
        slowest_download("after an early one", 100..160, |crowd| add_cancels(crowd, 0..30)),
    ];
    assert!(rates.iter().all(|[ours, equal]| *ours >= 0.9 * equal), "{rates:?}");
}

/// The worst load for that rule: an attacker's patient circuits are there before the crowd.
#[test]
fn long_downloads_leave_a_crowd_half_of_the_link() {
    let (ours, equal) =
        super::compare("beside 200", super::uplink(), ("pages", 130..190), |crowd| {
            crowd.add(20.0, 0..10, |_| DOWNLOAD);
            crowd.add(2.0 * super::capacity(crowd.uplink, PAGE.bytes), 70..220, |_| PAGE);
        });
    assert!(2.0 * ours >= 35.0 && equal < 10.0, "{ours} beside {equal}");
}

#[test]
fn a_crowd_at_one_service_leaves_another_its_pages() {
    for (crowd_bytes, times, share) in [(300_000, 2.0, 0.1), (300_000, 4.0, 0.4), (2_000, 2.0, 0.3)]
    {
        let [own, shared] = ["blog", PAGE.service].map(|service| {
            let mut crowd = Crowd::new(super::uplink());
            crowd.offer(times, Visit { bytes: crowd_bytes, ..PAGE });
            crowd.offer(share, Visit { group: "quiet", service, bytes: 100_000, ..PAGE });
            ["quiet", "pages"].map(|group| crowd.served(group, COUNTED_SECONDS))
        });
        println!(
            "{share} of the link beside {crowd_bytes} bytes at {times} times: {own:.0?} % of both \
             served, and {shared:.0?} % as one service"
        );
        let [quiet, crowded] = own;
        assert!(quiet >= 99.0, "{own:?}");
        assert!(crowded * times >= 60.0 * (1.0 - share), "the crowd gets the rest: {own:?}");
    }
}

/// Returns the kB/s that a group receives in all during `seconds`.
fn group_rate(crowd: &mut Crowd, group: &str, seconds: Range<u64>) -> f64 {
    let [before, after] = [seconds.start, seconds.end].map(|second| {
        crowd.world.run_until(Duration::from_secs(second));
        let visitors = crowd.world.visitors.iter().filter(|visitor| visitor.visit.group == group);
        visitors.map(|visitor| visitor.received_bytes).sum::<usize>()
    });
    (after - before) as f64 / 1000.0 / (seconds.end - seconds.start) as f64
}

#[test]
fn short_replies_count_towards_the_share_of_their_service() {
    let mut crowd = Crowd::new(Uplink { mbit: 4.0, ..super::uplink() });
    crowd.add(20.0, 0..1, |_| Visit { service: "blog", ..OTHER_DOWNLOAD });
    crowd.add(20.0, 0..1, |_| DOWNLOAD);
    // Each has eight cells a second, and together they ask for 41 % of the link.
    crowd.add(5.0, 5..15, |_| Visit { bytes: 3_800, parts: 100, ..DOWNLOAD });
    let [other, mixed] = [("other", 30..60), ("downloads", 60..90)]
        .map(|(group, seconds)| group_rate(&mut crowd, group, seconds));
    println!("{other:.0} kB/s beside {mixed:.0} of short replies and downloads");
    assert!(other >= 0.85 * mixed, "{other} beside {mixed}");
}

#[test]
fn a_visitor_who_skips_through_a_film_does_not_keep_an_overload() {
    let mut crowd = Crowd::new(Uplink { mbit: 2.0, ..super::uplink() });
    crowd.add(12.0, 0..1, |_| DOWNLOAD);
    crowd.add(1.0, 0..1, |_| Visit { skips_after: Some(Duration::from_secs(2)), ..DOWNLOAD });
    add_cancels(&mut crowd, 10..40);
    let states = [300, 420].map(|second| {
        crowd.world.run_until(Duration::from_secs(second));
        let condition = crowd.world.pressure.condition(crowd.world.now());
        (condition.is_full, condition.is_overloaded)
    });
    assert_eq!(states, [(true, true), (true, false)]);
}

#[test]
fn a_film_with_pauses_between_its_segments_keeps_its_share() {
    let [ours, equal] = [false, true].map(|keeps_equal_shares| {
        let mut crowd = Crowd::new(Uplink { mbit: 4.0, keeps_equal_shares, ..super::uplink() });
        crowd.add(3.0, 0..1, |_| Visit { bytes: 40_000, parts: 300, ..DOWNLOAD });
        crowd.add(2.0 * super::capacity(crowd.uplink, PAGE.bytes), 70..220, |_| PAGE);
        group_rate(&mut crowd, DOWNLOAD.group, 130..190)
    });
    println!("three films have {ours:.1} kB/s, and {equal:.1} with equal shares");
    assert!(ours >= 0.7 * equal, "{ours} beside {equal}");
}
