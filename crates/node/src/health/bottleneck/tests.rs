//! Proves that each kind of evidence gets its diagnosis, and that weak evidence gets none.

use std::time::Duration;

use rustbalance_link::samples::LinkSamples;
use rustbalance_status::Bottleneck::{self, *};
use rustbalance_status::{BottleneckStatus, FullStatus, testing};
use rustbalance_types::clock;
use serde_json::{Value, json};

use super::history::{Counted, Evidence, EvidenceHistory, Fraction};
use super::links::LinkEvidence;
use super::{CapacityAdvice, Reported, judge};

/// A link that has sent steadily for the whole window, without trouble.
const HEALTHY: LinkSamples = LinkSamples {
    count: 20,
    congested: 0,
    backlogged: 10,
    paced: 0,
    with_tcp: 20,
    queue_delay: Duration::from_millis(200),
    window_limited: Duration::ZERO,
    segments_sent: 5000,
    retransmitted: 5,
    segments_received: 500,
    out_of_order: 2,
    creates: 20,
    late_creates: 1,
};
const CONGESTED: LinkSamples = LinkSamples { congested: 18, ..HEALTHY };
const LOSSY: LinkSamples = LinkSamples { retransmitted: 600, ..CONGESTED };
const UNREAD: LinkSamples = LinkSamples { window_limited: Duration::from_secs(12), ..CONGESTED };

fn document() -> Value {
    let backend = json!({ "virtual": 80, "address": "127.0.0.1:1", "state": "up" });
    let instance = json!({ "id": 0, "engine": "arti", "core": 0, "state": "serving" });
    let service = json!({ "name": "main", "state": "ready", "serving": { "level": "up" },
        "instances": [instance], "backends": [backend] });
    json!({ "capacity": {}, "cores": [{ "core": 0 }], "services": [service] })
}

fn with_links(links: &[LinkSamples]) -> Evidence {
    let link = |samples: &LinkSamples| LinkEvidence { is_direct: false, samples: *samples };
    let links = (1..).zip(links.iter().map(link)).collect();
    Evidence { span: Duration::from_secs(20), links, ..Evidence::default() }
}

fn diagnosis_of(evidence: &Evidence, document: Value) -> BottleneckStatus {
    judge(evidence, &testing::status(document), &CapacityAdvice::default())
}

fn cause(evidence: &Evidence) -> Bottleneck {
    diagnosis_of(evidence, document()).cause
}

#[test]
fn the_links_tell_the_uplink_from_a_guard_or_admit_that_they_cannot() {
    let bloated = LinkSamples { queue_delay: Duration::from_secs(16), ..CONGESTED };
    let uploads = LinkSamples { segments_received: 9000, out_of_order: 3000, ..HEALTHY };
    let proxied = LinkSamples { count: 20, congested: 18, ..LinkSamples::default() };
    for (links, expected) in [
        (&[HEALTHY, HEALTHY][..], Nothing),
        (&[], Nothing),
        (&[LOSSY, LOSSY], Uplink),
        (&[bloated, bloated], Uplink),
        (&[CONGESTED, CONGESTED], Uplink),
        (&[uploads, uploads], Uplink),
        (&[UNREAD, UNREAD], Guard),
        (&[UNREAD, HEALTHY], Guard),
        (&[LOSSY, HEALTHY], Guard),
        (&[LinkSamples { late_creates: 15, ..HEALTHY }, HEALTHY], Guard),
        (&[LinkSamples { paced: 20, ..CONGESTED }; 2], Guard),
        (&[LOSSY], Undecided),
        (&[uploads], Undecided),
        (&[proxied, proxied], Undecided),
        (&[UNREAD, HEALTHY, HEALTHY, HEALTHY, HEALTHY, HEALTHY], Nothing),
    ] {
        assert_eq!(cause(&with_links(links)), expected, "{links:?}");
    }
}

#[test]
fn the_nearest_cause_takes_the_blame_for_slow_rendezvous() {
    let mut evidence = with_links(&[HEALTHY, HEALTHY]);
    evidence.slow_rendezvous = Fraction::of(3, 3);
    assert_eq!(cause(&evidence), Nothing, "three may be chance");
    evidence.counts.extend([(Counted::SlowRendezvous, 20), (Counted::Rendezvous, 40)]);
    assert_eq!(cause(&evidence), Undecided, "a nearer cause has only just ended");
    evidence.slow_rendezvous = Fraction::of(20, 40);
    assert_eq!(cause(&evidence), Relays);
    evidence.links = with_links(&[UNREAD, UNREAD]).links;
    assert_eq!(cause(&evidence), Guard);
    evidence.counts.insert(Counted::BusyMs(0), 19_000);
    assert_eq!(cause(&evidence), Core);
    evidence.counts.insert(Counted::Introductions, 4000);
    assert_eq!(cause(&evidence), Flood);
    evidence.counts.insert(Counted::Streams, 3000);
    assert_eq!(cause(&evidence), Core, "these introductions are visitors");
}

#[test]
fn neither_a_crowd_that_fills_the_uplink_nor_a_harmless_trickle_is_a_flood() {
    let mut evidence = with_links(&[HEALTHY, HEALTHY]);
    evidence.counts.extend([(Counted::Introductions, 2000), (Counted::LinkBytes, 10_000_000)]);
    assert_eq!(cause(&evidence), Nothing);
    evidence.counts.extend([(Counted::SlowRendezvous, 1900), (Counted::Rendezvous, 2000)]);
    assert_eq!(
        cause(&evidence),
        Flood,
        "it stays the cause of the rendezvous that it has explained"
    );
    evidence.links = with_links(&[LOSSY, LOSSY]).links;
    assert_eq!(cause(&evidence), Flood);
    evidence.counts.insert(Counted::PayloadBytes, 8_000_000);
    assert_eq!(cause(&evidence), Uplink);
}

#[test]
fn a_slow_backend_is_named_beside_a_full_link_and_one_in_maintenance_is_not_blamed() {
    let mut evidence = with_links(&[HEALTHY, HEALTHY]);
    evidence.late_requests = Fraction::of(12, 40);
    assert_eq!(cause(&evidence), Backend);
    evidence.links = with_links(&[LOSSY, LOSSY]).links;
    let both = diagnosis_of(&evidence, document());
    assert!(both.cause == Uplink && both.evidence.contains("12 of 40 requests"), "{both:?}");
    for (state, expected) in [("down", Backend), ("maintenance", Undecided)] {
        let mut document = document();
        let service = &mut document["services"][0];
        service["backends"][0]["state"] = json!(state);
        service["serving"] =
            json!({ "level": "down", "ports": [{ "port": 80, "step": "backend" }] });
        assert_eq!(diagnosis_of(&with_links(&[]), document).cause, expected);
    }
}

/// Returns a status in which so many rendezvous have failed, and so many requests were late.
fn status_after(troubles: u64) -> FullStatus {
    let mut document = document();
    let service = &mut document["services"][0];
    service["instances"][0]["rendezvous_failed_total"] = json!(troubles);
    service["answers"] = json!({ "answered_total": troubles, "late_total": troubles });
    testing::status(document)
}

#[test]
fn a_quiet_service_looks_further_back_but_not_past_a_nearer_cause() {
    let start = clock::now();
    let mut history = EvidenceHistory::new(&status_after(0), start);
    let add = |history: &mut EvidenceHistory, interval: u64| {
        let now = start + Duration::from_secs(5 * interval);
        history.add(&status_after(interval / 6), Vec::new(), now);
    };
    (1..=30).for_each(|interval| add(&mut history, interval));
    let evidence = history.evidence();
    assert_eq!([evidence.late_requests, evidence.slow_rendezvous], [Fraction::of(5, 5); 2]);
    assert_eq!(evidence.span, Duration::from_secs(20));
    history.note_cause(Guard);
    (31..=42).for_each(|interval| add(&mut history, interval));
    let evidence = history.evidence();
    assert_eq!(
        [evidence.late_requests, evidence.slow_rendezvous],
        [Fraction::of(7, 7), Fraction::of(2, 2)]
    );
}

#[test]
fn a_diagnosis_changes_when_two_judgements_agree_and_only_a_cause_is_logged() {
    let mut reported = Reported::default();
    let mut note = |cause| {
        let mut diagnosis = BottleneckStatus::default();
        diagnosis.cause = cause;
        let is_logged = reported.note(diagnosis).is_some();
        (reported.diagnosis.as_ref().map(|diagnosis| diagnosis.cause), is_logged)
    };
    for (judged, shown, is_logged) in [
        (Undecided, Undecided, false),
        (Nothing, Undecided, false),
        (Nothing, Nothing, false),
        (Guard, Nothing, false),
        (Nothing, Nothing, false),
        (Guard, Nothing, false),
        (Uplink, Undecided, false),
        (Uplink, Uplink, true),
        (Uplink, Uplink, false),
        (Nothing, Uplink, false),
        (Nothing, Nothing, true),
    ] {
        assert_eq!(note(judged), (Some(shown), is_logged), "{judged:?}");
    }
}
