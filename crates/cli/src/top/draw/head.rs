//! The lines at the top of the screen: how the services are, what all of them carry, what is wrong.

use std::time::Instant;

use ratatui_core::layout::Rect;
use ratatui_core::style::Style;
use ratatui_core::text::{Line, Span};
use rustbalance_admin::status::{
    ClusterStatus, KeysState, NodeRole, NodeState, ProcessStatus, ServiceState, ServiceStatus,
};

use crate::limits;
use crate::status::bytes;
use crate::top::cells::Tone;
use crate::top::palette::Palette;
use crate::top::rows::{amount, frequency};
use crate::top::sample::StatusSamples;
use crate::top::text::{facts, fit, fit_middle, width};

/// Services take at most this part of the screen.
pub(super) const SERVICES_PART: usize = 6;
/// Lines besides those of services.
pub(super) const OTHER_LINES_MAX: usize = 9;
/// Smaller screens have only the lines that matter most.
const LARGE: u16 = 15;

pub(super) fn lines(
    trouble: Option<&str>,
    samples: &StatusSamples,
    palette: Palette,
    now: Instant,
    area: Rect,
) -> Vec<Line<'static>> {
    let columns = usize::from(area.width);
    let is_large = area.height >= LARGE;
    let status = &samples.now.status;
    let mut lines = Vec::new();
    if let Some(trouble) = trouble {
        let age = now.saturating_duration_since(samples.now.at).as_secs();
        let text = format!("Waiting for the service. This is how it was {age} s ago.");
        lines.push(line(&text, columns, palette.selected(), palette));
        if is_large {
            lines.push(line(trouble, columns, palette.tone(Tone::Bad), palette));
        }
    }
    lines.extend(services(status, palette, area));
    lines.push(line(&facts(&traffic(samples), columns), columns, Style::new(), palette));
    if is_large {
        lines.push(line(&facts(&process(status), columns), columns, palette.quiet(), palette));
        if let Some(nodes) = &status.cluster {
            lines.push(line(&facts(&cluster(nodes), columns), columns, palette.quiet(), palette));
        }
        let wrong = problems(status);
        let bad = palette.tone(Tone::Bad);
        lines.extend(wrong.iter().map(|problem| line(problem, columns, bad, palette)));
        lines.push(Line::default());
    }
    lines
}

fn line(text: &str, columns: usize, style: Style, palette: Palette) -> Line<'static> {
    Line::styled(fit(text, columns, palette.more()), style)
}

/// How the services are. Where there is no room for all, the worst ones come first, each in one
/// line, which tells the reason of those that are not ready.
fn services(status: &ProcessStatus, palette: Palette, area: Rect) -> Vec<Line<'static>> {
    let columns = usize::from(area.width);
    let room = (usize::from(area.height) / SERVICES_PART).max(1);
    let mut all: Vec<&ServiceStatus> = status.services.iter().collect();
    let reasons = all.iter().filter(|one| one.reason.is_some()).count();
    let is_tight = all.len() + reasons > room;
    if is_tight {
        all.sort_by_key(|service| service.state == ServiceState::Ready);
    }
    let is_alone = all.len() == 1;
    let names = all.iter().map(|one| width(&one.name)).max().unwrap_or_default();
    let names = names.min(20).min(columns / 4);
    let mut lines = Vec::new();
    for one in all.iter().take(room) {
        let (state, tone) = state(one);
        let name = fit(&one.name, names, palette.more());
        let (state, name) = match is_alone {
            true => (format!("{state}  "), String::new()),
            false => (format!("{state:<8}  "), format!("{name:<names$}  ")),
        };
        let rest = columns.saturating_sub(width(&state) + width(&name));
        let text = match &one.reason {
            Some(reason) if is_tight && !is_alone => fit(reason, rest, palette.more()),
            _ => summary(one, rest, palette),
        };
        let state = Span::styled(state, palette.tone(tone).patch(palette.key()));
        lines.push(Line::from(vec![state, Span::raw(name), Span::raw(text)]));
        if let Some(reason) = one.reason.as_ref().filter(|_| !is_tight) {
            lines.push(line(&format!("  {reason}"), columns, palette.tone(tone), palette));
        }
    }
    let others = all.len().saturating_sub(room);
    if others > 0 && area.height >= LARGE {
        lines.push(line(&format!("and {others} more services"), columns, palette.quiet(), palette));
    }
    lines
}

fn state(service: &ServiceStatus) -> (&'static str, Tone) {
    match service.state {
        ServiceState::Starting => ("starting", Tone::Busy),
        ServiceState::Publishing => ("publishing", Tone::Busy),
        ServiceState::Ready => ("ready", Tone::Good),
        ServiceState::Degraded => ("degraded", Tone::Bad),
        ServiceState::Draining => ("draining", Tone::Busy),
    }
}

/// A service's own line for people, with a shorter address where there is little room.
fn summary(service: &ServiceStatus, columns: usize, palette: Palette) -> String {
    let ServiceStatus { summary, onion, .. } = service;
    let other = width(summary).saturating_sub(width(onion));
    let address = fit_middle(onion, columns.saturating_sub(other), palette.more());
    match address.ends_with(".onion") || summary.len() <= columns {
        true => summary.replace(onion.as_str(), &address),
        // The first sentence.
        false => fit(summary.split(". ").next().unwrap_or_default(), columns, palette.more()),
    }
}

fn traffic(samples: &StatusSamples) -> Vec<String> {
    let speed = |rate: Option<f64>| rate.map_or("-".to_owned(), |rate| amount(rate) + "/s");
    let clients = samples.of_all(|one| one.introductions_total);
    vec![
        format!("in {}", speed(samples.of_all(|one| one.bytes_in_total))),
        format!("out {}", speed(samples.of_all(|one| one.bytes_out_total))),
        format!("streams {}", samples.sum(|one| one.streams_open)),
        format!("circuits {}", samples.sum(|one| one.rendezvous_open)),
        format!("new clients {}", clients.map_or("-".to_owned(), |rate| frequency(rate) + "/s")),
    ]
}

fn process(status: &ProcessStatus) -> Vec<String> {
    let turbo = &status.turbo_status;
    let mut facts = Vec::new();
    if turbo.instances_max > 0 {
        let wanted = if turbo.enabled { turbo.instances } else { 1 };
        let on = if turbo.enabled { "on" } else { "off" };
        facts.push(format!("Turbo {on}, {}/{wanted} serve", turbo.serving));
    }
    let memory = &status.memory;
    facts.push(format!("memory {} of {}", bytes(memory.held_bytes), bytes(memory.max_bytes)));
    facts.extend(pow(status));
    facts.push(format!("io {}", status.io));
    facts.extend(keys(status));
    facts.push(format!("version {}", status.version));
    facts
}

/// Proof of work, if a service has it: the highest effort, and all introductions that wait.
fn pow(status: &ProcessStatus) -> Option<String> {
    let all = status.services.iter().filter_map(|service| service.pow.as_ref());
    let effort = all.clone().map(|pow| pow.suggested_effort).max()?;
    Some(format!("effort {effort}, {} queued", all.map(|pow| pow.queue).sum::<u64>()))
}

fn cluster(cluster: &ClusterStatus) -> Vec<String> {
    let ClusterStatus { role, publisher, members, node, .. } = cluster;
    if *role == NodeRole::Outside {
        return vec![format!("{node} is in no cluster")];
    }
    let serving = members.iter().filter(|one| one.state == NodeState::Serving).count();
    let (_, all) = cluster.nodes_heard();
    let published = members.iter().filter(|one| one.named).count();
    vec![
        match published == members.len() {
            true => format!("cluster {serving}/{all} nodes serve"),
            false => format!("cluster {serving}/{all} nodes serve, {published} published"),
        },
        match publisher {
            Some(publisher) => format!("{publisher} publishes"),
            None => "no node publishes".to_owned(),
        },
        format!("this is {node}"),
    ]
}

/// The keys of all services: the worst state, and the nearest end.
fn keys(status: &ProcessStatus) -> Option<String> {
    let vaults = status.services.iter().map(|service| &service.vault);
    let state = match vaults.clone().map(|vault| vault.state).max()? {
        KeysState::Open => "open",
        KeysState::Locked => "locked",
        KeysState::Expired => "expired",
        KeysState::Missing => "missing",
    };
    Some(match vaults.filter_map(|vault| vault.days_left).min() {
        Some(days) => format!("keys {state}, {days} days left"),
        None => format!("keys {state}"),
    })
}

fn problems(status: &ProcessStatus) -> Vec<String> {
    // Services that wait for the network say why themselves.
    let is_told = |trouble: &String| {
        let mut reasons = status.services.iter().filter_map(|service| service.reason.as_ref());
        reasons.any(|reason| reason.contains(trouble))
    };
    let trouble = status.network.trouble.clone().filter(|trouble| !is_told(trouble));
    let mut problems: Vec<String> = trouble.into_iter().collect();
    problems.extend(status.cluster.iter().flat_map(ClusterStatus::problems));
    if status.memory.refusing {
        problems.push("memory is short: new clients are refused".to_owned());
    }
    if let Some(skew) = status.clock_skew_ms
        && skew.unsigned_abs() >= limits::CLOCK_SKEW_WARN_MS
    {
        let side = if skew < 0 { "fast" } else { "slow" };
        problems.push(format!("the clock is {} s {side}: set it", skew.unsigned_abs() / 1000));
    }
    let alarms = status.services.iter().filter(|service| service.verification.alarm);
    let alarm =
        |one: &ServiceStatus| format!("{}: another process seems to have its key", one.name);
    problems.extend(alarms.map(alarm));
    let nodes = status.cluster.iter().flat_map(|cluster| &cluster.members);
    let silent = nodes.filter(|one| one.state == NodeState::Suspect);
    problems.extend(silent.map(|one| format!("node {} does not answer", one.node)));
    problems.truncate(OTHER_LINES_MAX - 6);
    problems
}
