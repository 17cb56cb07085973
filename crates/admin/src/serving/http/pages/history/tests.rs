//! Tests of the history: bounded, and in agreement with what was counted.

use std::time::{Duration, SystemTime};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rustbalance_status::{FullStatus, testing};
use serde_json::json;

use super::{History, INTERVALS_MAX, InstanceRates};
use crate::{ProcessTotals, SeriesCounts, SeriesKind};

/// So many seconds after some full minute.
fn at(seconds: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(1_800_000_000 + seconds)
}

/// Notes the introductions of the process, and of each service by its address.
fn note(history: &mut History, seconds: u64, process: u64, services: &[(&str, u64)]) {
    let totals = |count| SeriesCounts::default().plus(SeriesKind::Introductions, count);
    let services = services.iter().map(|(onion, count)| ((*onion).to_owned(), totals(*count)));
    let totals = ProcessTotals { process: totals(process), services: services.collect() };
    history.note(at(seconds), &FullStatus::default(), &totals);
}

/// Notes a service with one instance, which has sent so many bytes and used so much CPU time.
fn note_instance(history: &mut History, seconds: u64, engine: &str, bytes: u64, cpu_ms: u64) {
    let instance = json!({ "engine": engine, "core": 0, "bytes_out_total": bytes });
    let status = testing::status(json!({ "cores": [{ "core": 0, "cpu_ms": cpu_ms }],
        "services": [{ "onion": "a", "instances": [instance] }] }));
    let services = [("a".to_owned(), SeriesCounts::default())].into();
    history.note(at(seconds), &status, &ProcessTotals { services, ..ProcessTotals::default() });
}

fn introductions(history: &History) -> u64 {
    history.process_series().sum(SeriesKind::Introductions)
}

#[test]
fn a_day_is_as_large_as_an_hour() {
    let mut history = History::new();
    for tick in 0..24 * 360 {
        note(&mut history, tick * 10, tick, &[("a", tick)]);
    }
    assert_eq!(history.process.0.len() as u64, INTERVALS_MAX);
    assert_eq!(history.services["a"].intervals.0.len() as u64, INTERVALS_MAX);
    let series = history.service_series("a").expect("it was noted");
    assert_eq!(series.minutes().len(), 60);
    assert!(series.minutes().all(|minute| minute.get(SeriesKind::Introductions) == 6));
    assert_eq!(series.usual(SeriesKind::Introductions), Some(6));
}

#[test]
fn the_last_minute_ends_with_the_latest_sample_and_has_a_services_first_one() {
    let mut history = History::new();
    let last_minute = |history: &History| {
        let series = [history.process_series(), history.service_series("a").expect("it is noted")];
        series.map(|series| series.last_minute(SeriesKind::Introductions))
    };
    note(&mut history, 5, 0, &[]);
    for (seconds, expected) in [(15, 45), (65, 45), (75, 0)] {
        note(&mut history, seconds, 45, &[("a", 45)]);
        assert_eq!(last_minute(&history), [expected; 2], "after {seconds} s");
    }
    assert_eq!(introductions(&history), 45);
}

#[test]
fn a_service_that_has_gone_stays_in_the_hour_of_the_process_alone() {
    let mut history = History::new();
    note(&mut history, 10, 6, &[("a", 1), ("b", 5)]);
    note(&mut history, 20, 6, &[("a", 1)]);
    assert_eq!(introductions(&history), 6);
    assert!(history.service_series("b").is_none());
}

#[test]
fn a_clock_that_jumps_neither_loses_nor_repeats_a_count() {
    let mut history = History::new();
    for (count, seconds) in (1..).zip([4000, 4010, 20, 30, 90]) {
        note(&mut history, seconds, count, &[]);
        assert_eq!(introductions(&history), count);
    }
    note(&mut history, 10_000_000, 6, &[]);
    assert_eq!(introductions(&history), 1, "the rest is older than an hour");
}

#[test]
fn after_any_upgrades_each_minute_is_that_of_a_process_that_has_served_all_clients() {
    for seed in 0..20 {
        let mut rng = StdRng::seed_from_u64(seed);
        // Each history with the count of its process.
        let (mut whole, mut new) = ((History::new(), 0), (History::new(), 0));
        let mut old = None;
        for seconds in (5..4000).step_by(10) {
            if rng.random_ratio(1, 50) {
                old = Some(std::mem::take(&mut new));
            }
            for (history, count) in [&mut new].into_iter().chain(&mut old) {
                let visits = rng.random_range(0..5);
                (*count, whole.1) = (*count + visits, whole.1 + visits);
                note(history, seconds, *count, &[("a", *count)]);
            }
            if let Some((history, _)) = &mut old {
                let line = json!(history.take_counts());
                new.0.add_counts(serde_json::from_value(line).expect("it has the form"));
            }
            note(&mut whole.0, seconds, whole.1, &[("a", whole.1)]);
            let minutes = |history: &History| {
                (history.process_series().minutes, history.service_series("a").map(|a| a.minutes))
            };
            assert_eq!(minutes(&new.0), minutes(&whole.0), "seed {seed}, after {seconds} s");
        }
    }
}

#[test]
fn the_rates_of_an_instance_are_those_since_the_last_sample() {
    let mut history = History::new();
    note_instance(&mut history, 0, "arti", 1000, 500);
    assert_eq!(history.instance_rates("a", 0), InstanceRates::default());
    note_instance(&mut history, 10, "arti", 51_000, 3_000);
    let rates = history.instance_rates("a", 0);
    assert_eq!((rates.bytes_out, rates.cpu_percent), (Some(5000), Some(25)));
    assert_eq!(rates.bytes_in, None, "it is not counted for this instance");
    assert_eq!(history.instance_rates("a", 7), InstanceRates::default());
    // Two samples at the same moment: no division by nothing.
    note_instance(&mut history, 10, "arti", 52_000, 3_000);
    assert_eq!(history.instance_rates("a", 0).bytes_out, None);
    assert_eq!(history.process_series().sum(SeriesKind::BytesOut), 0, "the totals have these");
}

#[test]
fn the_bytes_of_a_daemon_count_from_its_first_sample() {
    let mut history = History::new();
    note_instance(&mut history, 0, "ctor", 1000, 0);
    note_instance(&mut history, 10, "ctor", 1500, 0);
    assert_eq!(history.process_series().sum(SeriesKind::BytesOut), 1500);
}
