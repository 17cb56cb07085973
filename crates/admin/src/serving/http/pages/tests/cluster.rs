//! The cluster on the first screen, after an hour with draws, a death and a flood.

use std::time::{Duration, SystemTime};

use rustbalance_status::testing;
use rustbalance_types::clock::{self, rfc3339};
use serde_json::{Value, json};

use super::failures::{assert_has, healthy, page_with};
use crate::ProcessTotals;
use crate::serving::http::pages::{History, PageView, overview};

/// Returns a status in which each letter of `conditions` is the initial of a node's condition.
fn status(conditions: &str) -> Value {
    let member = |(condition, name): (char, char)| {
        json!({ "node": format!("node-{name}"), "member": u32::from(name), "points": 3,
            "state": if condition == 'g' { "suspect" } else { "serving" }, "heard_ms": 840_000,
            "named": condition == 'p', "flooded": condition == 'f', "publishes": name == 'b' })
    };
    let mut status = healthy();
    status["cluster"] = json!({ "node": "node-a", "role": "leader", "quorum": true,
        "publisher": "node-b", "islands_total": 0, "takeovers_total": 0,
        "members": Vec::from_iter(conditions.chars().zip('a'..).map(member)) });
    status
}

fn section(status: Value, history: &History, now: SystemTime) -> String {
    let status = testing::status(status);
    let view = PageView { status: &status, published: &[], history, events: &[] };
    overview::section(&view, "", now).into_string().replace('\u{a0}', " ")
}

#[test]
fn the_first_screen_has_each_node_the_publisher_the_next_draw_and_the_last_hour() {
    let now = clock::wall();
    let ago = |minutes: u64| now - Duration::from_secs(60 * minutes);
    let mut history = History::new();
    let steps = [(70, "ppsss"), (45, "sspps"), (20, "psssp"), (14, "pspsg"), (4, "psfpg")];
    for (since, conditions) in steps {
        let until = steps.iter().map(|step| step.0).find(|next| *next < since).unwrap_or(0);
        let sample = testing::status(status(conditions));
        (until + 1..=since)
            .rev()
            .for_each(|minutes| history.note(ago(minutes), &sample, &ProcessTotals::default()));
    }
    let event = |minutes, kind: &str, reason: &str, added: &[&str], removed: &[&str]| {
        json!({ "at": rfc3339(ago(minutes)), "kind": kind, "reason": reason, "epoch": 3,
            "added": added, "removed": removed })
    };
    let mut status = status("psfpg");
    status["cluster"]["events"] = json!([
        event(70, "draw", "first_draw", &["node-a", "node-b"], &[]),
        event(45, "draw", "epoch_ended", &["node-c", "node-d"], &[]),
        event(20, "draw", "epoch_ended", &["node-a", "node-e"], &[]),
        event(14, "replacement", "silent", &["node-c"], &["node-e"]),
        event(4, "swap", "flood", &["node-d"], &["node-c"]),
    ]);
    let next_at = Some(rfc3339(now + Duration::from_secs(330)));
    status["services"][0]["roulette"] =
        json!({ "level": "calm", "state": "running", "epoch": 3, "next_at": next_at });

    let page = page_with("cluster", status.clone(), &history);
    let (top, _) = page.split_once("id=\"questions\"").expect("the page has the questions");
    assert_has(top, &["good\">published<", "soon\">standby<", "warn\">flooded<", "bad\">gone<"]);
    let top = section(status, &history, now);
    assert_has(&top, &["node-b</b> <span class=\"tag\">publisher", "next draw within 6 min"]);
    assert_has(&top, &["an unpublished node is flooded", "2 draws", "1 swap<", "1 replacement"]);
    assert_has(&top, &["\"standby 39 min, then published 6 min, then gone 15 min\""]);
    assert_has(&top, &["node-c replaced node-e: node-e did not answer", "2 earlier changes"]);
    let four_minutes_ago = format!("mark swap\"></i></span>{}</div>", "<span></span>".repeat(4));
    assert_has(&top, &["Hydra swapped node-c for node-d: node-c was flooded", &four_minutes_ago]);
}

#[test]
fn a_short_fault_stays_in_the_strip_and_a_time_without_members_is_not_filled_in() {
    let at = |seconds: u64| SystemTime::UNIX_EPOCH + Duration::from_secs(1_800_000_000 + seconds);
    let mut history = History::new();
    for (seconds, conditions) in [(0, "p"), (10, "f"), (20, "s"), (60, ""), (120, "")] {
        history.note(at(seconds), &testing::status(status(conditions)), &ProcessTotals::default());
    }
    let top = section(status("p"), &history, at(180));
    assert_has(&top, &["56 min, then flooded 1 min, then not recorded 2 min, then published 1"]);
}

#[test]
fn a_node_without_a_quorum_names_no_publisher() {
    let mut status = status("pg");
    status["cluster"]["role"] = json!("island");
    status["cluster"]["quorum"] = json!(false);
    status["cluster"]["away"] = json!(["node-c"]);
    let top = section(status, &History::new(), clock::wall());
    assert_eq!(top.matches("bad\">gone<").count(), 2, "{top}");
    assert!(top.contains("No quorum") && !top.to_lowercase().contains("publisher"), "{top}");
}

#[test]
fn a_node_that_is_cut_off_lists_the_nodes_that_it_remembers_with_their_past() {
    let now = clock::wall();
    let mut history = History::new();
    let mut alone = status("");
    (alone["cluster"]["role"], alone["cluster"]["quorum"]) = (json!("island"), json!(false));
    alone["cluster"]["remembered"] = json!(["node-a", "node-b", "node-c"]);
    for (seconds, status) in [(120, status("ppp")), (60, alone.clone())] {
        let at = now - Duration::from_secs(seconds);
        history.note(at, &testing::status(status), &ProcessTotals::default());
    }
    page_with("cluster-alone", alone.clone(), &history);
    let top = section(alone, &history, now);
    assert_has(&top, &["node-c</b>", "this node, no quorum", "published 1 min, then not recorded"]);
    assert_eq!(top.matches("warn\">unknown<").count(), 2, "{top}");
}
