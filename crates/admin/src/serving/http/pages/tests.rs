//! Tests of the pages: what comes from outside is text, and every page works under the
//! Content-Security-Policy.

mod cluster;
mod failures;

use std::time::{Duration, SystemTime};

use rustbalance_status::hsdirs::PublishedStatus;
use rustbalance_status::{EventStatus, FullStatus, testing};
use serde_json::{Value, json};

use super::WithoutScript::{Reloads, ShowsFields};
use super::view::PageView;
use super::{
    ActionNotice, Confirmation, History, SCRIPT, STYLE, confirm, dashboard, live, login, refusal,
};
use crate::{ProcessTotals, SeriesCounts, SeriesKind, limits};

/// Ends every context of HTML that it could stand in.
const HOSTILE: &str = "\"'><script>alert(1)</script><!-- &amp; </title></textarea>";

/// A service whose every text is this, with so many instances.
fn service(text: &str, instances: u16) -> Value {
    let instance = |id: u16| {
        json!({ "id": id, "engine": "remote", "core": null, "state": "failed", "intro_points": 3,
            "name": text, "address": text, "reason": text, "introductions_total": 5,
            "bytes_in_total": 10, "bytes_out_total": 20 })
    };
    json!({ "name": text, "onion": text, "state": "degraded", "reason": text, "summary": text,
        "instances": (0..instances).map(instance).collect::<Vec<_>>(),
        "descriptors": [], "backends": [
            { "virtual": 80, "address": text, "state": "up", "open": 1, "failed_total": 2,
              "check": text },
            { "virtual": 81, "address": text, "state": "maintenance", "open": 0,
              "failed_total": 0 } ],
        "verification": { "checks_total": 1, "checked_at": text, "newest": 1, "older": 1,
            "foreign": 1, "nothing": 1, "unreachable": 1, "foreign_total": 1, "alarm": true } })
}

/// A process whose every text is this, with so many services.
fn status(text: &str, services: usize) -> FullStatus {
    let status = json!({ "version": text, "turbo": true, "io": text, "clock_skew_ms": -5,
        "turbo_status": { "enabled": true, "instances": 4, "instances_max": 256, "cores": 2,
            "chosen_by": "operator", "serving": 3, "leaving": 1, "settled": false },
        "network": { "trouble": text, "next_try_at": text, "connected_total": 0,
            "failed_total": 0 },
        "links": [{ "stack": 1, "core": null, "guard": 1, "circuits": null, "bytes_in_total": 1,
            "bytes_out_total": 1, "creates_refused_total": 4 }],
        "cluster": { "id": text, "node": text, "member": 1, "role": "voter", "quorum": true,
            "publisher": text, "token": 2, "next_draw_at": text, "islands_total": 3,
            "takeovers_total": 4, "lost": [text],
            "members": [{ "node": text, "member": 1, "state": "suspect",
                "points": 3, "skew_ms": -5, "heard_ms": 6 }] },
        "services": vec![service(text, 3); services] });
    testing::status(status)
}

/// The published descriptors of a service with this name, whose every text is the name.
fn published(text: &str) -> Vec<PublishedStatus> {
    let published = json!([{ "service": text, "onion": text, "descriptors": [
        { "period": 1, "revision": 2, "variants": 1, "intro_points": 3, "size_bytes": 4,
          "hsdirs_ok": 0, "hsdirs_total": 1, "published_at": text, "replaced_at": text,
          "documents": [{ "variant": 0, "size_bytes": 4, "points": [
              { "instance": 0, "points": 3 }] }],
          "hsdirs": [{ "replica": 1, "position": 1, "asked": true, "relay": text, "variant": 0,
              "state": "failed", "attempts": 3, "uploaded_at": text, "error": text }] }] }]);
    serde_json::from_value(published).expect("it has the document's form")
}

/// The dashboard with every text from outside being this.
fn dashboard_of(text: &str, services: usize) -> String {
    let mut status = json!(status(text, services));
    status["serving"] = json!({ "level": "down", "step": "guards", "cause": text });
    status["links"][0]["purpose"] = json!(text);
    status["cluster"]["events"] = json!([
        { "at": text, "kind": text, "reason": text, "added": [text] },
        { "at": "2999-01-01T00:00:00Z", "kind": "swap", "removed": [text] }]);
    let backend = &mut status["services"][0]["backends"][0];
    backend["last_error"] = json!(text);
    backend["recent_connect"] = json!({ "median_ms": 1, "p99_ms": 2 });
    let status = testing::status(status);
    let published = published(text);
    let event = EventStatus {
        number: 1,
        at: text.to_owned(),
        level: text.to_owned(),
        service: Some(text.to_owned()),
        text: text.to_owned(),
    };
    let history = History::new();
    let view =
        PageView { status: &status, published: &published, history: &history, events: &[event] };
    let notice = ActionNotice::Refused(text.to_owned());
    dashboard(&view, text, Some(&notice), Reloads).into_string()
}

/// Every page, with every text from outside being this.
fn pages(text: &str) -> Vec<String> {
    let fields = [("csrf", text), ("address", text), (text, text)];
    let question = Confirmation { text, action: "/actions/backend", fields: &fields };
    vec![
        dashboard_of(text, 1),
        dashboard_of(text, 5),
        login(Some(text)).into_string(),
        login(None).into_string(),
        refusal(text).into_string(),
        confirm(&question, text).into_string(),
    ]
}

/// The page as a list of its tags, without what stands between them.
fn tags(page: &str) -> Vec<&str> {
    let tags = page.split('<').skip(1);
    tags.map(|tag| tag.split_once('>').expect("a tag ends").0).collect()
}

#[test]
fn a_node_with_a_plain_key_and_a_failed_write_is_marked() {
    let member = json!({ "key_on_disk": "plain", "unstored": true });
    let status = testing::status(json!({ "cluster": { "members": [member] } }));
    let table = super::cluster::nodes(&status).into_string();
    assert!(table.contains("plain<") && table.contains("cannot store changes"), "{table}");
}

#[test]
fn text_from_outside_is_no_markup_anywhere() {
    for (hostile, harmless) in pages(HOSTILE).iter().zip(pages("harmless")) {
        assert!(!hostile.contains("<script>"), "{hostile}");
        let names = |page: &str| -> Vec<String> {
            let name = |tag: &str| tag.split(' ').next().unwrap_or_default().to_owned();
            tags(page).into_iter().map(name).collect()
        };
        assert_eq!(names(hostile), names(&harmless), "the text has changed the page's elements");
    }
}

#[test]
fn a_text_from_outside_is_shown_as_it_is() {
    let page = dashboard_of("a <b> & \"c\"", 1);
    assert!(page.contains("a &lt;b&gt; &amp; &quot;c&quot;"), "{page}");
}

#[test]
fn pages_keep_to_the_content_security_policy() {
    for page in pages("plain") {
        for tag in tags(&page) {
            assert!(!tag.contains(" style="), "a style attribute is dropped: <{tag}>");
            assert!(!tag.contains(" on"), "a script in an attribute is not run: <{tag}>");
            let is_script = tag.starts_with("script") || tag.starts_with("style");
            assert!(!is_script || tag == "script src=\"/script.js\" defer", "<{tag}>");
        }
        assert!(!page.contains("//"), "the address of another host: {page}");
    }
    for text in [STYLE, SCRIPT] {
        let is_foreign = |text: &str| text.contains("http:") || text.contains("https:");
        assert!(!is_foreign(&text.replace("url(\"icon.svg\")", "")) && !text.contains("@import"));
    }
    assert!(!SCRIPT.contains("eval"), "the policy forbids it");
}

#[test]
fn every_form_that_changes_something_has_its_csrf_token() {
    for page in pages("t0ken") {
        for form in page.split("<form").skip(1) {
            let form = form.split("</form>").next().unwrap_or_default();
            let token = "<input type=\"hidden\" name=\"csrf\" value=\"t0ken\">";
            let is_login = form.contains("action=\"/login\"");
            assert_eq!(form.matches(token).count(), usize::from(!is_login), "{form}");
            assert!(form.contains("method=\"post\""), "{form}");
        }
    }
}

#[test]
fn live_updates_hold_no_csrf_token_and_are_the_dashboards_content() {
    let (status, history) = (status("plain", 1), History::new());
    let view = PageView { status: &status, published: &[], history: &history, events: &[] };
    let inner = live(&view);
    assert!(inner.contains("name=\"csrf\" value=\"\""), "{inner}");
    let page = dashboard(&view, "t0ken", None, Reloads).into_string();
    assert!(
        page.contains(&inner.replace("name=\"csrf\" value=\"\"", "name=\"csrf\" value=\"t0ken\""))
    );
}

#[test]
fn only_the_page_that_hides_its_fields_reloads_itself() {
    let (status, history) = (status("plain", 1), History::new());
    let view = PageView { status: &status, published: &[], history: &history, events: &[] };
    let page = dashboard(&view, "t0ken", None, ShowsFields).into_string();
    assert!(!page.contains("http-equiv") && !page.contains("class=\"reloads"), "{page}");
    assert!(page.contains("<a href=\"/\">Reload every 30 s</a>"), "{page}");
    let page = dashboard(&view, "t0ken", None, Reloads).into_string();
    assert!(page.contains("<noscript><meta http-equiv=\"refresh\" content=\"30\">"), "{page}");
    assert!(page.contains("class=\"reloads\""), "{page}");
    assert!(STYLE.contains("html:not(.script) .reloads .controls { display: none; }"));
}

#[test]
fn without_javascript_the_slider_is_sent_and_has_an_even_scale() {
    let mut status = status("plain", 1);
    for (cores, numbers) in [(2, &[1, 2, 3, 4][..]), (8, &[1, 4, 7, 10, 13, 16]), (16, &[1, 32])] {
        status.turbo_status.cores = cores;
        let history = History::new();
        let page =
            live(&PageView { status: &status, published: &[], history: &history, events: &[] });
        let slider = format!("name=\"slider\" min=\"1\" max=\"{}\" value=\"4\"", 2 * cores);
        assert!(page.contains(&slider) && page.contains("name=\"shown\" value=\"4\""), "{page}");
        let scale = numbers.iter().map(|number| format!("<span>{number}</span>"));
        let scale = format!("aria-hidden=\"true\">{}</div>", scale.collect::<String>());
        assert!(page.contains(&scale), "{scale} in {page}");
    }
}

#[test]
fn a_process_that_just_starts_has_a_dashboard() {
    let status = json!({ "version": "1", "turbo": true, "io": "uring", "clock_skew_ms": null,
        "links": [], "services": [] });
    let status = testing::status(status);
    let view = PageView { status: &status, published: &[], history: &History::new(), events: &[] };
    let page = dashboard(&view, "t0ken", None, Reloads).into_string();
    assert!(page.contains("No service yet"), "{page}");
    assert!(!page.contains("/actions/turbo"), "the number cannot change: {page}");
}

#[test]
fn services_that_stand_alike_share_a_status_line() {
    let mut status = status("plain", 5);
    for (at, service) in status.services.iter_mut().enumerate() {
        service.name = format!("s{at}");
        service.summary = format!("Aggregating {}/4 Instances. Master Onion: x.onion", 4 - at / 4);
    }
    let view = PageView { status: &status, published: &[], history: &History::new(), events: &[] };
    let page = live(&view);
    assert!(page.contains("Aggregating 4/4 Instances. 4\u{a0}services."), "{page}");
    assert!(page.contains("Aggregating 3/4 Instances. 1\u{a0}service: s4."), "{page}");
}

#[test]
fn a_page_shows_a_bounded_number_of_events() {
    let event = |number| EventStatus {
        number,
        at: "2026-01-01T00:00:00Z".to_owned(),
        level: "info".to_owned(),
        service: None,
        text: "x".repeat(limits::PAGES_TEXT_CHARS_MAX * 2),
    };
    let events: Vec<EventStatus> = (0..1000).map(event).collect();
    let (status, history) = (status("plain", 1), History::new());
    let view = PageView { status: &status, published: &[], history: &history, events: &events };
    let page = live(&view);
    assert_eq!(page.matches("<time").count(), limits::PAGES_EVENTS_MAX);
    assert_eq!(page.matches(">00:00:00\u{a0}UTC</time>").count(), limits::PAGES_EVENTS_MAX);
    assert!(page.contains("data-key=\"999\"") && !page.contains("data-key=\"899\""));
    assert!(!page.contains(&"x".repeat(limits::PAGES_TEXT_CHARS_MAX + 1)));
}

#[test]
fn charts_show_what_was_noted() {
    let mut history = History::new();
    let mut status = status("plain", 1);
    let begin = SystemTime::UNIX_EPOCH + Duration::from_secs(1_800_000_000);
    for tick in 0..60 {
        for instance in &mut status.services[0].instances {
            instance.bytes_out_total = Some(tick * 5_000_000);
        }
        let process = SeriesCounts::default()
            .plus(SeriesKind::Introductions, tick * 30)
            .plus(SeriesKind::BytesOut, tick * 15_000_000);
        let totals = ProcessTotals { process, services: [("plain".to_owned(), process)].into() };
        history.note(begin + Duration::from_secs(tick * 10), &status, &totals);
    }
    let view = PageView { status: &status, published: &[], history: &history, events: &[] };
    let page = live(&view);
    assert!(page.contains("<b>180</b>\u{a0}/min"), "6 samples of 30: {page}");
    assert!(page.contains("0 to 5</th><td class=\"n\">450.0\u{a0}MB<"), "{page}");
    assert!(page.contains("<b>1.5\u{a0}MB/s</b> to clients"), "{page}");
    assert!(page.contains("<td class=\"n\">500.0\u{a0}kB/s</td>"), "{page}");
}

#[test]
fn hydras_figures_are_shown_once_an_instance_was_replaced() {
    let mut status = status("plain", 1);
    let page = |status: &FullStatus| {
        live(&PageView { status, published: &[], history: &History::new(), events: &[] })
    };
    status.services[0].instances[0].baseline_per_second = Some(12.34);
    assert!(!page(&status).contains("baseline"));
    let hydra = &mut status.services[0].hydra;
    (hydra.swaps_total, hydra.last_swap_at) = (2, Some("2026-01-01T00:00:00Z".to_owned()));
    let page = page(&status);
    assert!(page.contains("Swaps: 2, the last ") && page.contains("baseline 12.3"), "{page}");
}
