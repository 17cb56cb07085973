//! Renders the dashboard's sections on the whole process: its health, alarms, signs of an attack,
//! links (TLS connections) to relays, details such as version and memory, and log events.

use std::time::SystemTime;

use maud::{Html, html};
use rustbalance_status::view::{StateLabel, service_label};
use rustbalance_status::{ClusterStatus, EventStatus, FullStatus, LinkStatus, ServiceState};

use super::history::Series;
use super::parts::table_head;
use super::view::PageView;
use super::words::{
    StateGrade, UNKNOWN, byte_rate, bytes, count, count_or_unknown, label, plural, state_label,
    time_of_day, time_until, truncate,
};
use crate::{SeriesKind, limits};

/// Introductions count as a flood above this multiple of their usual number.
const FLOOD_FACTOR: u64 = 4;

/// A minute with at most this many introductions never counts as a flood: one core handles that
/// many in a second.
const NO_FLOOD_MAX: u64 = 100;

/// Up to this many failed decryptions, replays, refused streams or dropped cells in an hour are
/// normal. For example, clients resend some introductions.
const NORMAL_MAX: u64 = 100;

/// Renders the process's health in one line. The line shows a problem of the cluster if there is
/// one, and otherwise the state of the service that is worst off, with the reason.
/// `is_down` says that no new client is served; the section below this line then shows the reason.
pub(super) fn health(status: &FullStatus, is_down: bool) -> Html {
    let cluster_problem = status.cluster.iter().flat_map(ClusterStatus::problems).next();
    let unready = status.services.iter().filter(|service| service.state != ServiceState::Ready);
    // The first degraded service, or else the first service that is not ready.
    let worst = unready.min_by_key(|service| service.state != ServiceState::Degraded);
    let state = match worst.map(|service| service.state) {
        Some(state @ ServiceState::Degraded) => service_label(state, is_down),
        _ if cluster_problem.is_some() => service_label(ServiceState::Degraded, false),
        Some(state) => service_label(state, is_down),
        None if !status.services.is_empty() => service_label(ServiceState::Ready, is_down),
        None if status.cluster.is_some() => service_label(ServiceState::Starting, is_down),
        None => StateLabel { word: "no service", grade: StateGrade::Inactive },
    };
    let why = worst
        .filter(|_| !is_down)
        .and_then(|service| Some(format!("{}: {}", service.name, service.reason.as_ref()?)));
    html! {
        p #health .health {
            @if let Some(cluster) = &status.cluster { b { (truncate(&cluster.node)) } " " }
            (label(state))
            @if let Some(why) = cluster_problem.or(why) { " " (truncate(&why)) }
        }
    }
}

/// Renders the alarms that need the operator's attention now.
pub(super) fn alarms(status: &FullStatus, now: SystemTime) -> Html {
    // `alarm` is set if another process seems to publish descriptors with the service's key.
    let with_key_alarm = status.services.iter().filter(|service| service.verification.alarm);
    html! {
        @if let Some(trouble) = &status.network.trouble {
            p .notice.bad {
                b { "Cannot reach the Tor network: " } (truncate(trouble))
                @if let Some(at) = &status.network.next_try_at {
                    " (next try " (time_until(at, now)) ")"
                }
            }
        }
        @for warning in rustbalance_status::warnings::of_process(status) {
            p .notice.bad { b { "Warning: " } (truncate(&warning)) }
        }
        @for service in with_key_alarm {
            p .notice.bad {
                b { "Another process seems to have the key of " (service.name) ". " }
                "HSDirs hold a descriptor that is signed with this key and was not published here."
            }
        }
        @if status.memory.refusing {
            p .notice.bad { b { "Memory is short: " } "new clients are refused." }
        }
    }
}

/// A row of the table "Signs of an attack": a count that an attack would raise.
struct Sign {
    title: &'static str,
    number: String,
    /// Whether the number is above normal.
    high: bool,
}

/// Renders the signs of an attack in the last hour.
pub(super) fn attack_signs(view: &PageView<'_>) -> Html {
    let series = view.history.process_series();
    let banned = view.status.services.iter().map(|service| service.circuits.banned).sum();
    let introductions = series.sum(SeriesKind::Introductions);
    // Under heavy load, failed decryptions and replays are each normal up to 5 % of the
    // introductions.
    let bad_introductions_max = NORMAL_MAX.max(introductions / 20);
    // A sign from the last hour's count of `kind`; the count is high above `normal_max`.
    let sign = |title, kind, normal_max: u64| {
        let number = series.sum(kind);
        Sign { title, number: count(number), high: number > normal_max }
    };
    let signs = [
        introductions_sign(&series),
        sign("Failed decryptions", SeriesKind::FailedDecryptions, bad_introductions_max),
        sign("Replays", SeriesKind::Replays, bad_introductions_max),
        sign("Circuits closed for memory", SeriesKind::ClosedForMemory, 0),
        sign("Streams refused by limits", SeriesKind::RefusedStreams, NORMAL_MAX),
        sign("Uses of an overused rendezvous point", SeriesKind::OverusedRendezvous, 0),
        sign("Dropped cells and padded answers", SeriesKind::GuardSignals, NORMAL_MAX),
        sign("Outages of links or circuits", SeriesKind::Outages, 0),
        Sign { title: "Circuits banned now", number: count(banned), high: false },
    ];
    html! {
        h2 { "Signs of an attack" }
        table .signs {
            thead .hidden {
                tr {
                    th scope="col" { "Sign" }
                    th scope="col" { "In the last hour" }
                    th scope="col" { "Finding" }
                }
            }
            tbody {
                @for sign in signs {
                    tr {
                        th scope="row" { (sign.title) }
                        td .n { (sign.number) }
                        td .n {
                            @if sign.high { (state_label(StateGrade::Warn, "high")) }
                            @else { (state_label(StateGrade::Plain, "normal")) }
                        }
                    }
                }
            }
        }
    }
}

/// Compares the last minute's introductions with their usual number.
fn introductions_sign(series: &Series) -> Sign {
    let latest = series.last_minute(SeriesKind::Introductions);
    let usual = series.usual(SeriesKind::Introductions);
    let high =
        usual.is_some_and(|usual| latest > NO_FLOOD_MAX.max(usual.saturating_mul(FLOOD_FACTOR)));
    let number = match usual {
        Some(usual) => format!("{}, usually {}", count(latest), count(usual)),
        None => count(latest),
    };
    Sign { title: "Introductions a minute", number, high }
}

/// Renders the table of links to relays, and a warning in single onion mode.
pub(super) fn links(status: &FullStatus) -> Html {
    let figures = ["Circuits", "Received", "Sent", "Refusals", "Abandoned"];
    html! {
        @if status.single_onion {
            h2 { "Single onion mode" }
            p { (state_label(StateGrade::Warn, "The location of this machine is public.")) }
            p { "Direct links to relays: " (count(status.direct_links)) }
        }
        h2 { "Links to relays" }
        @if status.links.is_empty() {
            p .quiet { "None is open." }
        } @else {
            div .scroll {
                table {
                    (table_head(&["Relay"], &figures))
                    tbody {
                        @for link in &status.links {
                            (link_row(link))
                        }
                    }
                }
            }
        }
    }
}

fn link_row(link: &LinkStatus) -> Html {
    let traffic = |total: u64, rate: Option<u64>| {
        html! { (bytes(total)) @if rate.is_some() { span .why { (byte_rate(rate)) } } }
    };
    // A refusal is a CREATE cell that the guard has refused.
    let has_refusals = link.creates_refused_total.unwrap_or_default() > 0;
    html! {
        tr {
            th scope="row" {
                (link.guard) " "
                span .quiet {
                    @if let Some(purpose) = &link.purpose { (truncate(purpose)) ", " }
                    @match link.core { Some(core) => { "core " (core) }, None => "control core" }
                    // A stack is one set of arti's link, guard and circuit managers.
                    @if link.stack > 0 { ", stack " (link.stack) }
                }
                @if link.full { " " (state_label(StateGrade::Warn, "full")) }
            }
            td .n { (count_or_unknown(link.circuits)) }
            td .n { (traffic(link.bytes_in_total, link.bytes_in_per_second)) }
            td .n { (traffic(link.bytes_out_total, link.bytes_out_per_second)) }
            td .n.bad[has_refusals] { (count_or_unknown(link.creates_refused_total)) }
            td .n { (count(link.answers_abandoned_total)) }
        }
    }
}

/// Renders the process's version, id, memory, clock skew and other figures.
pub(super) fn details(status: &FullStatus) -> Html {
    let memory = &status.memory;
    let memory_used = memory.held_bytes.map_or_else(|| UNKNOWN.to_owned(), bytes);
    let skew = status.clock_skew_ms.map(|skew| match skew {
        0.. => format!("{}\u{a0}ms slow", count(skew.unsigned_abs())),
        _ => format!("{}\u{a0}ms fast", count(skew.unsigned_abs())),
    });
    html! {
        h2 { "Process" }
        dl .facts {
            div { dt { "Version" } dd { (status.version) } }
            div { dt { "Process id" } dd { (status.pid) } }
            div {
                dt { "Memory" }
                dd { (memory_used) @if let Some(max) = memory.max_bytes { " of " (bytes(max)) } }
            }
            div { dt { "Clock" } dd { (skew.as_deref().unwrap_or(UNKNOWN)) } }
            div { dt { "Tasks" } dd { (count(status.tasks)) } }
            div { dt { "Sockets" } dd { (status.io) } }
            @if status.look_ups.hanging > 0 {
                div {
                    dt { "Name server" }
                    dd { (plural(status.look_ups.hanging, "look-up")) " hanging" }
                }
            }
        }
    }
}

/// Renders the recent log events, newest first.
pub(super) fn events(events: &[EventStatus]) -> Html {
    html! {
        h2 { "Events" }
        @if events.is_empty() {
            p .quiet { "Nothing has happened yet." }
        } @else {
            ol .events.scroll {
                @for event in events.iter().rev().take(limits::PAGES_EVENTS_MAX) {
                    li data-key=(event.number) { (event_entry(event)) }
                }
            }
        }
    }
}

fn event_entry(event: &EventStatus) -> Html {
    let (grade, word) = match &*event.level {
        "error" => (StateGrade::Bad, "error"),
        "warn" => (StateGrade::Warn, "warning"),
        _ => (StateGrade::Plain, "info"),
    };
    html! {
        time datetime=(event.at) title=(event.at) { (time_of_day(&event.at)) }
        (state_label(grade, word))
        p {
            @if let Some(service) = &event.service { b { (service) } " " }
            (truncate(&event.text))
        }
    }
}
