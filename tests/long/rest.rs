//! A service with its defaults and without a client, for longer than any of arti's timers for
//! circuits and links. The lab is hourly: a consensus every 20 s would reset those timers.
//!
//! The test compares counts and no times, so it can run beside any other work.

use kit::{Config, Json as _, Lab, LabOptions, Process, pause};
use rustbalance_lab::measure::{links, wake_ups};

use crate::common::{new_client, own_lab, secs};

/// The time is cut into spans of so many minutes. The first one sets the level.
const SPAN_MINUTES: usize = 5;
const MINUTES: usize = 80;
/// The tasks of the three circuits with which arti fetches a consensus, and of their links.
const GROWTH_TASKS_MAX: u64 = 12;

/// The medians of a span's minutes, which leave out a round of uploads.
#[derive(Clone, Copy, Debug)]
struct RestLevel {
    wake_ups_per_second: u64,
    tasks: u64,
    links: u64,
}

fn measure_span(lab: &Lab, service: &Process) -> RestLevel {
    let minutes = [(); SPAN_MINUTES].map(|()| {
        let before = wake_ups(service.pid());
        pause(secs(60));
        RestLevel {
            wake_ups_per_second: wake_ups(service.pid()).saturating_sub(before) / 60,
            tasks: service.status()["tasks"].number(),
            links: links(service.pid(), lab.relays()).len() as u64,
        }
    });
    let median = |count: fn(RestLevel) -> u64| kit::median(minutes.map(count)).expect("minutes");
    RestLevel {
        wake_ups_per_second: median(|minute| minute.wake_ups_per_second),
        tasks: median(|minute| minute.tasks),
        links: median(|minute| minute.links),
    }
}

#[test]
fn wake_ups_tasks_and_links_stay_level_for_eighty_minutes() {
    let lab = own_lab(LabOptions::hourly());
    let service = Config::new().start(&lab);
    let first = measure_span(&lab, &service);
    println!("until minute {SPAN_MINUTES}: {first:?}");
    assert!((1..50).contains(&first.wake_ups_per_second), "{first:?}");
    for minute in (2 * SPAN_MINUTES..=MINUTES).step_by(SPAN_MINUTES) {
        let now = measure_span(&lab, &service);
        println!("until minute {minute}: {now:?}");
        let is_level = now.wake_ups_per_second <= 2 * first.wake_ups_per_second
            && now.tasks <= first.tasks + GROWTH_TASKS_MAX
            && (1..=first.links).contains(&now.links);
        assert!(is_level, "{now:?} after {first:?}\n{}", service.log());
    }
    service.serves(&new_client(&lab, "late"));
}
