//! Tests of the history: bounded, and right when counters go back.

use std::time::{Duration, SystemTime};

use rustbalance_status::{FullStatus, testing};
use serde_json::json;

use super::{History, InstanceRates, MINUTES_MAX, SeriesCounts, SeriesKind};

/// Services by name with their instances: number, introductions, bytes to clients, CPU time.
type Services<'a> = &'a [(&'a str, &'a [(u16, u64, u64, u64)])];

/// A status that counts this.
fn status(services: Services<'_>) -> FullStatus {
    let instance = |&(id, introductions, bytes_out, _): &(u16, u64, u64, u64)| {
        json!({ "id": id, "engine": "arti", "core": id, "state": "serving", "intro_points": 3,
            "introductions_total": introductions, "bytes_out_total": bytes_out })
    };
    let core = |&(id, _, _, cpu_ms): &(u16, u64, u64, u64)| json!({ "core": id, "cpu_ms": cpu_ms });
    let cores = services.iter().flat_map(|(_, instances)| instances.iter().map(core));
    let service = |(name, instances): &(&str, &[(u16, u64, u64, u64)])| {
        json!({ "name": name, "onion": "", "state": "ready", "reason": null, "summary": "",
            "instances": instances.iter().map(instance).collect::<Vec<_>>(),
            "descriptors": [], "backends": [] })
    };
    let status = json!({ "version": "1", "turbo": true, "io": "uring", "clock_skew_ms": null,
        "cores": cores.collect::<Vec<_>>(),
        "links": [], "services": services.iter().map(service).collect::<Vec<_>>() });
    testing::status(status)
}

/// So many seconds after some full minute.
fn at(seconds: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(1_800_000_000 + seconds)
}

#[test]
fn a_day_is_as_large_as_an_hour() {
    let mut history = History::new();
    for tick in 0..24 * 360 {
        history.note(at(tick * 10), &status(&[("main", &[(0, tick, 0, 0)])]));
    }
    let series = history.service_series("main").expect("it was noted");
    assert_eq!(series.minutes.len(), MINUTES_MAX);
    assert_eq!(history.process_series().minutes.len(), MINUTES_MAX);
    assert_eq!(series.minutes().len(), 60);
    assert!(series.minutes().all(|minute| minute.get(SeriesKind::Introductions) == 6));
    assert_eq!(series.usual(SeriesKind::Introductions), Some(6));
}

#[test]
fn what_was_counted_before_the_first_note_is_in_no_minute() {
    let mut history = History::new();
    history.note(at(0), &status(&[("main", &[(0, 1_000_000, 0, 0)])]));
    history.note(at(10), &status(&[("main", &[(0, 1_000_003, 0, 0)])]));
    assert_eq!(history.process_series().sum(SeriesKind::Introductions), 3);
}

#[test]
fn counters_that_go_back_add_nothing_and_go_on_from_there() {
    let mut history = History::new();
    history.note(at(0), &status(&[("main", &[(0, 100, 0, 0), (1, 900, 0, 0)])]));
    // Instance 1 leaves, comes back with counters from 0, and serves on.
    history.note(at(10), &status(&[("main", &[(0, 101, 0, 0)])]));
    history.note(at(20), &status(&[("main", &[(0, 102, 0, 0), (1, 5, 0, 0)])]));
    history.note(at(30), &status(&[("main", &[(0, 50, 0, 0), (1, 7, 0, 0)])]));
    history.note(at(40), &status(&[("main", &[(0, 51, 0, 0), (1, 7, 0, 0)])]));
    assert_eq!(history.process_series().sum(SeriesKind::Introductions), 1 + 1 + 2 + 1);
}

#[test]
fn a_service_that_has_gone_stays_in_the_hour_of_the_process_alone() {
    let mut history = History::new();
    history.note(at(0), &status(&[("a", &[(0, 0, 0, 0)]), ("b", &[(0, 0, 0, 0)])]));
    history.note(at(10), &status(&[("a", &[(0, 1, 0, 0)]), ("b", &[(0, 5, 0, 0)])]));
    history.note(at(20), &status(&[("a", &[(0, 1, 0, 0)])]));
    assert_eq!(history.process_series().sum(SeriesKind::Introductions), 6);
    assert!(history.service_series("b").is_none());
    assert_eq!(history.services.len(), 1);
}

#[test]
fn a_clock_that_jumps_neither_loses_nor_repeats_a_count() {
    let mut history = History::new();
    let times = [0, 10, 4000, 4010, 20, 30, 90, 10_000_000];
    for (count, seconds) in (0..).zip(times) {
        history.note(at(seconds), &status(&[("main", &[(0, count, 0, 0)])]));
        assert!(history.process_series().minutes.len() <= MINUTES_MAX);
    }
    let last = SeriesCounts::default().with(SeriesKind::Introductions, 1);
    assert_eq!(history.process_series().minutes.back(), Some(&last));
    assert_eq!(
        history.process_series().sum(SeriesKind::Introductions),
        1,
        "the rest is older than an hour"
    );
}

#[test]
fn the_pace_of_an_instance_is_that_since_the_last_note() {
    let mut history = History::new();
    history.note(at(0), &status(&[("main", &[(0, 0, 1000, 500)])]));
    assert_eq!(history.instance_rates("main", 0), InstanceRates::default());
    history.note(at(10), &status(&[("main", &[(0, 0, 51_000, 3_000)])]));
    let pace = history.instance_rates("main", 0);
    assert_eq!((pace.bytes_out, pace.cpu_percent), (Some(5000), Some(25)));
    assert_eq!(pace.bytes_in, None, "it is not counted for this instance");
    assert_eq!(history.instance_rates("main", 7), InstanceRates::default());
    // Two notes at the same moment: no division by nothing.
    history.note(at(10), &status(&[("main", &[(0, 0, 52_000, 3_000)])]));
    assert_eq!(history.instance_rates("main", 0).bytes_out, None);
}

#[test]
fn refused_and_unanswered_streams_are_failures() {
    let mut history = History::new();
    for (seconds, refused, unanswered) in [(0, 0, 0), (10, 15, 20)] {
        let mut status = status(&[("main", &[(0, 0, 0, 0)])]);
        status.services[0].instances[0].streams_refused_total = Some(refused);
        status.services[0].answers.unanswered_total = unanswered;
        history.note(at(seconds), &status);
    }
    assert_eq!(history.process_series().sum(SeriesKind::Failures), 35);
}

#[test]
fn clients_that_proof_of_work_has_not_served_are_failures() {
    let mut history = History::new();
    for (seconds, count) in [(0, 0), (10, 5)] {
        let mut status = status(&[("main", &[(0, 0, 0, 0)])]);
        let pow = json!({ "enabled": true, "suggested_effort": 0, "queue": 0, "verified_total": 0,
            "invalid_total": count, "replayed_total": count, "trimmed_total": count,
            "expired_total": count, "dropped_total": count });
        status.services[0].pow = Some(serde_json::from_value(pow).expect("the form"));
        history.note(at(seconds), &status);
    }
    assert_eq!(history.process_series().sum(SeriesKind::Failures), 15);
}
