//! The dashboard in each failure. If `RUSTBALANCE_PAGES` names a directory, each page is written
//! there, with the style sheet, to be opened in a browser.

use std::path::PathBuf;
use std::time::Duration;

use rustbalance_status::hsdirs::PublishedStatus;
use rustbalance_status::testing;
use rustbalance_types::clock::{self, rfc3339};
use serde_json::{Value, json};

use crate::serving::http::pages::{History, ICON, PageView, STYLE, WithoutScript, dashboard};

/// The class of a state with a green mark.
const GREEN: &str = "class=\"state good\"";

fn ago(seconds: u64) -> String {
    rfc3339(clock::wall() - Duration::from_secs(seconds))
}

fn times(median_ms: u64, p99_ms: u64) -> Value {
    json!({ "median_ms": median_ms, "p99_ms": p99_ms })
}

/// The status of a process that serves its clients.
pub(super) fn healthy() -> Value {
    let onion = "pg6mmjiyjmcrsslvykfwnntlaru7p5svn6y2ymmju6nubxndf4pscryd.onion";
    let instance = |id: u16| {
        json!({ "id": id, "engine": "arti", "core": id, "state": "serving", "intro_points": 3,
            "rendezvous_open": 31, "streams_open": 12, "introductions_waiting": 0 })
    };
    let backend = json!({ "virtual": 80, "address": "unix:/run/app/web.sock", "state": "up",
        "open": 24, "failed_total": 0, "state_since": ago(9000), "unanswered_total": 0,
        "bytes_in_total": 4_000_000, "bytes_out_total": 900_000_000,
        "recent_connect": times(1, 2), "recent_first_byte": times(20, 200) });
    let link = |guard: u64, purpose: &str, rate: u64| {
        json!({ "stack": 0, "core": 0, "guard": guard, "circuits": 30, "purpose": purpose,
            "bytes_in_total": rate * 50, "bytes_out_total": rate * 900,
            "bytes_in_per_second": rate / 20, "bytes_out_per_second": rate })
    };
    let service = json!({ "name": "main", "onion": onion, "state": "ready", "reason": null,
        "summary": format!("Aggregating 2/2 Instances. Master Onion: {onion}"),
        "instances": [instance(0), instance(1)], "descriptors": [], "backends": [backend],
        "serving": { "level": "up" } });
    let turbo = json!({ "enabled": true, "instances": 2, "instances_max": 256, "cores": 2,
        "chosen_by": "configuration", "serving": 2, "leaving": 0, "settled": true });
    let recent = json!({ "seconds": 300, "last_served_at": ago(1), "served": 594, "failed": 6,
        "rendezvous": times(500, 2000), "lag": times(1, 5) });
    json!({ "version": "0.2.0", "turbo": true, "io": "uring", "circuits": "native",
        "turbo_status": turbo, "serving": { "level": "up" }, "recent": recent,
        "links": [link(1, "guard", 2_000_000), link(2, "directory", 9_000_000)],
        "services": [service] })
}

/// The status of a process in which `step` fails, so that no client is served.
fn down(step: &str, cause: &str) -> Value {
    let mut status = healthy();
    status["serving"] = json!({ "level": "down", "step": step, "cause": cause });
    status["services"][0]["serving"] = status["serving"].clone();
    status["services"][0]["state"] = json!("degraded");
    status["services"][0]["reason"] = json!(cause);
    status
}

/// Renders the dashboard, and writes it to `NAME.html` if that is asked for.
fn page(name: &str, status: Value) -> String {
    page_with(name, status, &History::new())
}

/// As [`page`], with this last hour.
pub(super) fn page_with(name: &str, status: Value, history: &History) -> String {
    let status = testing::status(status);
    let published = json!([{ "service": "main", "onion": "", "descriptors": [
        { "period": 20_805, "revision": 2, "variants": 1, "intro_points": 6, "size_bytes": 14_000,
          "hsdirs_ok": 8, "hsdirs_total": 8, "published_at": ago(1800), "documents": [],
          "hsdirs": [] }] }]);
    let published: Vec<PublishedStatus> = serde_json::from_value(published).expect("the form");
    let view = PageView { status: &status, published: &published, history, events: &[] };
    let page = dashboard(&view, "", None, WithoutScript::Reloads).into_string();
    if let Some(directory) = std::env::var_os("RUSTBALANCE_PAGES").map(PathBuf::from) {
        let file = format!("{name}.html");
        let local = page.replace("\"/style.css\"", "\"style.css\"");
        for (name, text) in
            [(file.as_str(), local.as_str()), ("style.css", STYLE), ("icon.svg", ICON)]
        {
            std::fs::write(directory.join(name), text).expect("it is writable");
        }
    }
    page
}

pub(super) fn assert_has(page: &str, texts: &[&str]) {
    for text in texts {
        assert!(page.contains(text), "{text:?} is not in {page}");
    }
}

#[test]
fn the_three_questions_are_answered_above_the_turbo_switch() {
    let mut status = healthy();
    status["bottleneck"] = json!({ "cause": "nothing", "evidence": "no client waits long" });
    let page = page("healthy", status);
    let (top, rest) = page.split_once("id=\"turbo\"").expect("the page has the switch");
    assert_has(top, &["state good\">yes<", "6 of 600 (1%)", "rendezvous &lt;500 ms, 99% &lt;2 s"]);
    assert_has(
        top,
        &["&lt;20 ms, 99% &lt;200 ms", "state plain\">nothing<", "no client waits long"],
    );
    assert_has(rest, &["state good\">8/8 have it", "native, core 0", "directory, ", "for 2 h"]);
}

#[test]
fn nothing_is_green_while_no_client_is_served() {
    let page = page("no-network", down("guards", "no Tor relay can be reached: nothing answers"));
    assert_has(&page, &["guards (no Tor relay can be reached", "state bad\">down<", "8/8 have it"]);
    assert!(!page.contains(GREEN), "{page}");
}

#[test]
fn a_backend_that_refuses_shows_its_error_and_the_refused_clients() {
    let mut status = down("backend", "no backend is up for port 80");
    (status["recent"]["served"], status["recent"]["failed"]) = (json!(0), json!(15));
    let backend = &mut status["services"][0]["backends"][0];
    (backend["state"], backend["state_since"]) = (json!("down"), json!(ago(610)));
    backend["last_error"] = json!("refused: Permission denied (os error 13)");
    backend["last_error_at"] = json!(ago(2));
    let page = page("backend-refuses", status);
    assert_has(&page, &["15 of 15 (100%)", "Permission denied", "for 10 min"]);
    assert!(!page.contains(GREEN), "{page}");
}

#[test]
fn a_silent_backend_and_an_untried_one_are_not_green() {
    let mut status = healthy();
    status["services"][0]["backends"][0]["silent_since"] = json!(ago(40));
    status["services"][0]["backends"][0]["recent_first_byte"] = Value::Null;
    let silent = page("backend-silent", status);
    assert_has(&silent, &["state warn\">silent<", "state warn\">a backend does not answer<"]);
    let mut status = healthy();
    status["recent"] = json!({ "seconds": 40 });
    status["services"][0]["backends"][0] = json!({ "virtual": 80, "address": "127.0.0.1:8080",
        "state": "up", "open": 0, "failed_total": 0, "untried": true });
    let untried = page("backend-untried", status);
    assert_has(&untried, &["state plain\">untried<", "ready, no client yet"]);
    for page in [silent, untried] {
        assert!(!page.contains("state good\">up<") && !page.contains("state good\">yes<"));
    }
}

#[test]
fn a_node_under_load_names_its_limit_and_says_whose_figures_these_are() {
    let mut status = healthy();
    status["bottleneck"] =
        json!({ "cause": "core", "evidence": "core 1 has work 99%", "advice": "add cores" });
    status["recent"]["failed"] = json!(594);
    status["cluster"] = json!({ "node": "node-a", "role": "leader", "quorum": true,
        "publisher": "node-a", "islands_total": 0, "takeovers_total": 0, "members": [] });
    let page = page("node-under-load", status);
    assert_has(&page, &["clients fail", "warn\">a core<", "work 99%", "of this node, node-a"]);
}

#[test]
fn a_full_link_is_named_with_its_abandoned_answers_and_what_to_do() {
    let mut status = healthy();
    (status["full_links"], status["recent"]["abandoned"]) = (json!(1), json!(120));
    let link = &mut status["links"][0];
    (link["full"], link["answers_abandoned_total"]) = (json!(true), json!(345));
    status["bottleneck"] = json!({ "cause": "uplink", "advice": "add bandwidth or a node" });
    let page = page("link-full", status);
    assert_has(&page, &["clients leave before their answers", "warn\">the uplink<"]);
    assert_has(&page, &[">120<", ">345<", "state warn\">full<", "add bandwidth or a node<"]);
}

#[test]
fn the_dashboards_own_address_is_named_as_such() {
    let mut status = healthy();
    let mut own = status["services"][0].clone();
    (own["name"], own["dashboard"]) = (json!("dashboard"), json!(true));
    status["services"].as_array_mut().expect("a list").push(own);
    let page = page("own-address", status);
    assert_has(&page, &["<b>main:</b> Aggregating", "<b>This dashboard:</b> Aggregating"]);
}

#[test]
fn instances_that_leave_are_counted_apart() {
    let mut status = healthy();
    status["services"][0]["instances"][1]["state"] = json!("draining");
    assert_has(&page("leaving", status), &["1/1\u{a0}instance, 1\u{a0}leaving<"]);
}
