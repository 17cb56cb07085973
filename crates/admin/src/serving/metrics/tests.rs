//! Scrapes of a status document in which every number is known and different, read line by line,
//! and by the tools that operators scrape with.

mod monitoring;
mod tools;

use std::collections::{BTreeMap, BTreeSet};

use rustbalance_status::FullStatus;
use serde_json::{Value, json};

use super::{families, render};
use crate::serving::tests::sample;

/// What the configuration may contain and a label has to escape.
const AWKWARD: &str = "unix:/run/a \"b\"\\c\nd{e=\"f\"} 1";

/// Numbers of an instance in this process; a remote one lacks them.
const OF_AN_INSTANCE: &[&str] = &[
    "introductions_total",
    "introductions_waiting",
    "unnamed_introductions_total",
    "baseline_per_second",
    "introductions_invalid_total",
    "introductions_no_directory_total",
    "introductions_panicked_total",
    "replays_refused_total",
    "queue_full_total",
    "handed_off_total",
    "handed_to_nodes_total",
    "rendezvous_open",
    "rendezvous_total",
    "rendezvous_failed_total",
    "rendezvous_braked_total",
    "rendezvous_given_up_total",
    "rendezvous_building",
    "rendezvous_waiting",
    "streams_open",
    "streams_total",
    "streams_refused_total",
    "bytes_in_total",
    "bytes_out_total",
];

/// Give every number a value of its own, from `next` on.
fn number(value: &mut Value, next: &mut u64) {
    match value {
        Value::Number(_) => {
            *value = json!(*next);
            *next += 1;
        }
        Value::Array(list) => list.iter_mut().for_each(|one| number(one, next)),
        Value::Object(fields) => fields.values_mut().for_each(|one| number(one, next)),
        _ => {}
    }
}

/// A status document with everything in it, each number once.
fn full() -> Value {
    let mut document = serde_json::to_value(sample()).expect("JSON");
    document["network"]["circuits_closed_total"] = json!({ "digest": 1 });
    document["defence_total"] = json!({ "no_link": 1 });
    let durations = json!({ "bounds_ms": [10, 500], "counts": [1, 1, 1], "sum_ms": 1 });
    let core = |core| {
        json!({ "core": core, "io": "uring", "tasks": 1, "cpu_ms": 1, "waiting_ms": 1,
            "lag": durations, "circuits_started_total": 1 })
    };
    document["cores"] = json!([core(Value::Null), core(json!(0))]);
    document["started_at"] = json!("2026-01-01T00:00:01Z");
    document["clock_skew_ms"] = json!(1);
    document["open_files"] = json!({ "limit": 1, "refused_total": 1, "refusing": true });
    document["consensus"] = json!({ "age_s": 4210 });
    document["disk"] = json!({ "path": "/state", "free_bytes": 1, "free_files": 1, "full": true });
    for field in ["held_bytes", "own_bytes", "shared_bytes", "files_bytes"] {
        document["memory"][field] = json!(1);
    }
    document["turbo_status"]["enabled"] = json!(true);
    document["links"][0]["circuits"] = json!(1);
    document["listens"] = json!([{ "address": "127.0.0.1:8000", "service": "main",
        "accepted_total": 1, "headers_refused_total": 1, "handed_off_total": 1,
        "handoff_full_total": 1, "streams_open": 1, "streams_total": 1, "streams_refused_total": 1,
        "bytes_in_total": 1, "bytes_out_total": 1 }]);
    document["cluster"]["hydra"]["last_swap_at"] = json!("2026-01-01T00:10:00Z");
    let service = &mut document["services"][0];
    service["hydra"]["last_swap_at"] = json!("2026-01-01T00:20:00Z");
    service["roulette"]["next_at"] = json!("2026-01-01T00:30:00Z");
    service["pow"] = json!({ "enabled": true, "suggested_effort": 1, "queue": 1,
        "verified_total": 1, "invalid_total": 1, "replayed_total": 1, "trimmed_total": 1,
        "expired_total": 1, "dropped_total": 1, "seed_until": "2026-01-01T00:40:00Z" });
    let mut here = service["instances"][0].clone();
    (here["engine"], here["core"]) = (json!("arti"), json!(0));
    here["role"] = json!("named");
    OF_AN_INSTANCE.iter().for_each(|field| here[*field] = json!(1));
    here["rendezvous_times"] = durations;
    service["instances"].as_array_mut().expect("a list").push(here);
    service["next_publication_at"] = json!("2026-01-01T01:00:00Z");
    service["vault"]["until"] = json!("2026-02-01T12:00:00Z");
    let later = service["descriptors"][0].clone();
    service["descriptors"].as_array_mut().expect("a list").push(later);
    add_answers(&mut document);
    number(&mut document, &mut 1001);
    document
}

/// Adds the fields that say how clients fare.
fn add_answers(document: &mut Value) {
    let durations = json!({ "bounds_ms": [10, 500], "counts": [1, 1, 1], "sum_ms": 1 });
    document["recent"] = json!({ "served": 1, "failed": 1 });
    (document["full_links"], document["answers_abandoned_total"]) = (json!(1), json!(1));
    document["sockets_bytes"] = json!(1);
    document["bottleneck"] = json!({ "cause": "guard" });
    document["capacity"] =
        json!({ "relays_mbit": 1, "relays_used_percent": 1, "cores_used_percent": 1 });
    let link = &mut document["links"][0];
    link["purpose"] = json!("guard");
    (link["bytes_in_per_second"], link["bytes_out_per_second"]) = (json!(1), json!(1));
    let service = &mut document["services"][0];
    service["answers"] =
        json!({ "answered_total": 1, "unanswered_total": 1, "last_at": "2026-01-01T00:50:00Z" });
    service["serving"] = json!({ "level": "down", "step": "guards" });
    let backend = &mut service["backends"][0];
    for field in ["bytes_in_total", "bytes_out_total", "unanswered_total"] {
        backend[field] = json!(1);
    }
    backend["state_since"] = json!("2026-01-01T00:55:00Z");
    backend["connect_times"] = durations.clone();
    backend["first_byte_times"] = durations;
}

#[test]
fn one_level_and_one_failing_step_are_set() {
    let scraped = scrape(status(full()), false);
    let is_set = |line: &&str| line.ends_with(" 1") && !line.starts_with('#');
    let of = |name: &str| {
        Vec::from_iter(scraped.lines().filter(is_set).filter(|line| line.contains(name)))
    };
    assert_eq!(of("_serving{"), [r#"rustbalance_service_serving{service="main",level="down"} 1"#]);
    assert_eq!(
        of("_step{"),
        [r#"rustbalance_service_failing_step{service="main",step="guards"} 1"#]
    );
}

#[test]
fn the_share_of_failed_clients_is_a_ratio() {
    let mut document = full();
    document["recent"] = json!({ "served": 3, "failed": 1 });
    let scraped = scrape(status(document), false);
    assert_eq!(series(&scraped)["rustbalance_clients_failed_ratio"], 0.25);
}

/// The status that a document says.
fn status(document: Value) -> FullStatus {
    rustbalance_status::testing::status(document)
}

/// A scrape in the text format 0.0.4, or as OpenMetrics.
fn scrape(status: FullStatus, open_metrics: bool) -> String {
    render(status, open_metrics).1
}

/// Each series of a scrape, with its labels, and its value.
fn series(scrape: &str) -> BTreeMap<&str, f64> {
    fn value(line: &str) -> (&str, f64) {
        let (name, value) = line.rsplit_once(' ').expect("a name and a value");
        (name, value.parse().expect("a number"))
    }
    let lines = scrape.lines().filter(|line| !line.starts_with('#'));
    let (all, count) = (lines.clone().map(value).collect::<BTreeMap<_, _>>(), lines.count());
    assert_eq!(all.len(), count, "a series comes twice");
    all
}

#[test]
fn every_metric_is_scraped_with_its_type_its_help_and_a_base_unit_in_its_name() {
    let scraped = scrape(status(full()), false);
    for family in families() {
        let name = family.full_name();
        let has = |line: &str| scraped.lines().any(|one| one.starts_with(line));
        assert!(has(&format!("# HELP {name} ")) && has(&format!("# TYPE {name} ")), "{name}");
        assert!(scraped.contains(&format!("\n{name}")), "{name} has no value");
        for unit in ["_ms", "_millis", "_minutes", "_hours", "_kb", "_mb", "_percent"] {
            assert!(!name.contains(unit), "{name}: seconds, bytes and ratios are base units");
        }
    }
    let names: BTreeSet<String> = families().map(|family| family.full_name()).collect();
    assert_eq!(names.len(), families().count(), "a name is there twice");
}

#[test]
fn a_scrape_says_the_numbers_of_the_status_document() {
    let document = full();
    let scraped = scrape(status(document.clone()), false);
    let all: BTreeSet<String> = series(&scraped).values().map(|value| value.to_string()).collect();
    // What is a label, a sum, or for `status` alone.
    let left_out = [
        "/pid",
        "/tasks",
        "/recent/served",
        "/recent/failed",
        "/turbo_status/cores",
        "/turbo_status/instances_max",
        "/memory/circuits_closed_total",
        "/links/0/number",
        "/links/0/answers_abandoned_total",
        "/links/0/stack",
        "/links/0/core",
        "/links/0/guard",
        "/links/0/bytes_in_total",
        "/links/0/bytes_out_total",
        "/daemons/0/guards/0",
        "/daemons/0/guards/1",
        "/cores/1/core",
        "/services/0/instances/0/id",
        "/services/0/instances/1/id",
        "/services/0/instances/1/core",
        // HSDirs know the counter: it would tell whose metrics these are.
        "/services/0/descriptors/0/revision",
        "/services/0/descriptors/1/revision",
        "/services/0/descriptors/0/period",
        "/services/0/descriptors/1/period",
        "/services/0/backends/0/virtual",
        "/cluster/member",
        "/cluster/token",
        "/cluster/members/0/member",
        "/cluster/members/1/member",
    ];
    let mut missing = Vec::new();
    let mut visit = |pointer: &str, value: &Value| {
        let Some(number) = value.as_u64() else { return };
        // A metric has its base unit. The durations of histograms have a test of their own.
        let shown = match pointer {
            _ if pointer.contains("_ms") => (number as f64 / 1000.0).to_string(),
            _ if pointer.ends_with("_percent") => (number as f64 / 100.0).to_string(),
            _ if pointer.ends_with("_mbit") => (number * 125_000).to_string(),
            _ => number.to_string(),
        };
        let of_histogram = pointer.contains("/counts/") || pointer.contains("/bounds_ms/");
        if !of_histogram && !left_out.contains(&pointer) && !all.contains(&shown) {
            missing.push(pointer.to_owned());
        }
    };
    walk(&document, String::new(), &mut visit);
    assert!(missing.is_empty(), "no metric says {missing:#?}");
    assert!(scraped.contains("rustbalance_start_time_seconds 1767225601\n"));
}

/// Call `visit` for each value, with its JSON pointer.
fn walk(value: &Value, pointer: String, visit: &mut dyn FnMut(&str, &Value)) {
    match value {
        Value::Array(list) => {
            let inner = list.iter().enumerate();
            inner.for_each(|(at, one)| walk(one, format!("{pointer}/{at}"), visit));
        }
        Value::Object(fields) => {
            fields.iter().for_each(|(name, one)| walk(one, format!("{pointer}/{name}"), visit));
        }
        _ => visit(&pointer, value),
    }
}

#[test]
fn a_histogram_counts_every_duration_in_each_range_that_it_fits_into() {
    let mut document = full();
    document["services"][0]["instances"][1]["id"] = json!(7);
    document["services"][0]["instances"][1]["rendezvous_times"] =
        json!({ "bounds_ms": [10, 500], "counts": [3, 2, 1], "sum_ms": 2500 });
    let scraped = scrape(status(document), false);
    let all = series(&scraped);
    let of = |end: &str, le: &str| {
        let labels = format!("{{service=\"main\",instance_id=\"7\"{le}}}");
        all[format!("rustbalance_rendezvous_duration_seconds{end}{labels}").as_str()]
    };
    let counts = ["0.01", "0.5", "+Inf"].map(|le| of("_bucket", &format!(",le=\"{le}\"")));
    assert_eq!((counts, of("_count", ""), of("_sum", "")), ([3.0, 5.0, 6.0], 6.0, 2.5));
}

#[test]
fn names_of_the_configuration_are_escaped_and_onion_addresses_are_no_labels() {
    let mut document = full();
    let backend = document["services"][0]["backends"][0].clone();
    let at = |address: &str, port: u16| {
        let mut backend = backend.clone();
        (backend["address"], backend["virtual"]) = (json!(address), json!(port));
        backend
    };
    let onions = [format!("{}.onion:80", "a".repeat(56)), format!("{}.onion:80", "b".repeat(56))];
    let backends = [at(AWKWARD, 80), at(&onions[0], 80), at(&onions[1], 80), at(AWKWARD, 81)];
    document["services"][0]["backends"] = json!(backends);
    document["services"][0]["instances"][0]["name"] = json!(onions[0]);
    document["services"][0]["instances"][0]["address"] = json!(onions[1]);
    for open_metrics in [false, true] {
        let scraped = scrape(status(document.clone()), open_metrics);
        assert!(!scraped.contains(".onion"), "{scraped}");
        let name = |port: u16, backend: &str| {
            let labels = format!("service=\"main\",port=\"{port}\",backend=\"{backend}\"");
            format!("rustbalance_backend_connections{{{labels}}}")
        };
        let all = series(&scraped);
        let escaped = r#"unix:/run/a \"b\"\\c\nd{e=\"f\"} 1"#;
        for one in [name(80, escaped), name(81, escaped), name(80, "onion-1"), name(80, "onion-2")]
        {
            assert!(all.contains_key(one.as_str()), "{one} in {scraped}");
        }
    }
}

#[test]
fn what_is_not_known_is_left_out_and_a_state_is_exactly_one() {
    let mut document = serde_json::to_value(sample()).expect("JSON");
    document["services"][0]["state"] = json!("degraded");
    let scraped = scrape(status(document), false);
    for unknown in ["clock_skew", "memory_held", "core_", "turbo_", "introductions_total"] {
        assert!(!scraped.contains(&format!("rustbalance_{unknown}")), "{unknown} in {scraped}");
    }
    let all = series(&scraped);
    let states = |(name, value): (&&str, &f64)| {
        name.starts_with("rustbalance_service_state{").then_some((name.to_string(), *value))
    };
    let states: Vec<_> = all.iter().filter_map(states).collect();
    let current: Vec<_> = states.iter().filter(|(_, value)| *value == 1.0).collect();
    assert!(states.len() == 5 && current.len() == 1, "{states:?}");
    assert!(current[0].0.contains("state=\"degraded\""), "{current:?}");
}

#[test]
fn the_content_type_and_the_end_say_which_format_it_is() {
    let (plain, open) = (render(sample(), false), render(sample(), true));
    assert_eq!(plain.0, "text/plain; version=0.0.4; charset=utf-8");
    assert_eq!(open.0, "application/openmetrics-text; version=1.0.0; charset=utf-8");
    assert!(open.1.ends_with("\n# EOF\n") && !plain.1.contains("# EOF"));
}
