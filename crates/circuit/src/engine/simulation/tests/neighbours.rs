//! Visitors who must lose nothing by what others do.

use std::ops::Range;
use std::time::Duration;

use super::{Crowd, PAGE, Uplink, Visit};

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
            Vec::from_iter(crowd.world.visitors[..12].iter().map(|one| one.received_bytes))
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

/// An attacker with a new circuit for each cancel looks like a crowd.
#[test]
fn a_forced_overload_leaves_long_downloads_equal_shares_once_the_cancels_end() {
    fn add_cancels(crowd: &mut Crowd) {
        let patience = Duration::from_secs(5);
        crowd.add(1.0, 60..90, |_| Visit { patience, ..OTHER_DOWNLOAD });
    }
    slowest_download("during a cancel each second", 75..95, add_cancels);
    let [ours, equal] = slowest_download("after them", 100..160, add_cancels);
    assert!(ours >= 0.95 * equal, "{ours} beside {equal}");
}
