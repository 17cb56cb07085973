//! Builds the summary at the top of the screen of `rustbalance top`: the state of each service, the
//! *replies* to three questions, the total traffic, details of the process and its cluster, and
//! current problems. The questions are whether the service is reachable, how fast it is, and what
//! limits it.

use std::time::Instant;

use ratatui_core::layout::Rect;
use ratatui_core::style::Style;
use ratatui_core::text::{Line, Span};
use rustbalance_status::view::{StateLabel, service_label};
use rustbalance_status::{
    ClusterStatus, FullStatus, NodeRole, NodeState, ServiceState, ServiceStatus, ServingStep,
    questions,
};
use rustbalance_types::clock;

use crate::limits;
use crate::output::{bytes, variant_name};
use crate::top::cells::Tone;
use crate::top::palette::Palette;
use crate::top::rows::{format_bytes, format_rate};
use crate::top::sample::{StatusSample, StatusSamples, total_count, total_rate};
use crate::top::text::{join_fitting, truncate, truncate_middle, width, wrap};
use crate::turbo::wanted_instances;

/// The services' lines take at most the screen's height divided by this number.
pub(super) const SERVICES_HEIGHT_DIVISOR: usize = 6;
/// The most lines that the summary has in addition to the services' lines.
pub(super) const OTHER_LINES_MAX: usize = 17;
/// A screen with fewer lines than this shows only the most important parts of the summary.
const LARGE_SCREEN_LINES: u16 = 15;
/// On a screen with at least this many lines, each reply may take two lines.
const TALL_SCREEN_LINES: u16 = 24;
/// The columns that a question takes before its reply.
const QUESTION_COLUMNS: usize = 17;

/// Returns the summary's lines. `poll_error` is the error of the last poll, if that has failed.
pub(super) fn lines(
    poll_error: Option<&str>,
    samples: &StatusSamples,
    palette: Palette,
    now: Instant,
    area: Rect,
) -> Vec<Line<'static>> {
    let columns = usize::from(area.width);
    let is_large = area.height >= LARGE_SCREEN_LINES;
    let status = &samples.latest.status;
    let line = |text: &str, style| truncated_line(text, columns, style, palette);
    let bad = palette.tone(Tone::Bad);
    let mut lines = Vec::new();
    if let Some(poll_error) = poll_error {
        let age = now.saturating_duration_since(samples.latest.at).as_secs();
        let text = format!("Waiting for the service. This is how it was {age} s ago.");
        lines.push(line(&text, palette.selected()));
        if is_large {
            lines.push(line(poll_error, bad));
        }
    }
    lines.extend(service_lines(&samples.latest, palette, area));
    lines.extend(reply_lines(&samples.latest, palette, area));
    lines.push(line(&join_fitting(&traffic_items(samples), columns), Style::new()));
    if is_large {
        lines.push(line(&join_fitting(&process_items(status), columns), palette.dim()));
        if let Some(cluster) = &status.cluster {
            lines.push(line(&join_fitting(&cluster_items(cluster), columns), palette.dim()));
        }
        lines.extend(problems(status).iter().map(|problem| line(problem, bad)));
        lines.push(Line::default());
    }
    lines
}

fn truncated_line(text: &str, columns: usize, style: Style, palette: Palette) -> Line<'static> {
    Line::styled(truncate(text, columns, palette.ellipsis()), style)
}

/// Returns the replies to the three questions. A small screen gets only the first reply.
fn reply_lines(sample: &StatusSample, palette: Palette, area: Rect) -> Vec<Line<'static>> {
    let columns = usize::from(area.width).saturating_sub(QUESTION_COLUMNS);
    let replies_max = if area.height >= LARGE_SCREEN_LINES { 3 } else { 1 };
    let replies = questions::replies(&sample.status, clock::wall());
    let mut lines = Vec::new();
    for reply in replies.iter().take(replies_max) {
        let style = palette.tone(reply.grade.into());
        let mut parts = vec![reply.line()];
        if area.height >= TALL_SCREEN_LINES {
            // Wrap once: the second line gets all the remaining text, and is truncated below.
            parts = wrap(&reply.line(), columns);
            let rest = parts.split_off(1).join(" ");
            parts.extend((!rest.is_empty()).then_some(rest));
        }
        for (question, part) in [reply.question, ""].into_iter().zip(parts) {
            let question = format!("{question:<QUESTION_COLUMNS$}");
            let text = truncate(&part, columns, palette.ellipsis());
            let spans = vec![Span::styled(question, palette.emphasis()), Span::styled(text, style)];
            lines.push(Line::from(spans));
        }
    }
    lines
}

/// Returns a line for each service, with its state and its `summary` text. A service that reports a
/// reason for its state gets a second line with that reason.
///
/// If these lines do not all fit, each service gets only one line, and services that are not ready
/// come first. If there are several services, a reason then takes the place of the `summary` text.
fn service_lines(sample: &StatusSample, palette: Palette, area: Rect) -> Vec<Line<'static>> {
    let columns = usize::from(area.width);
    let lines_max = (usize::from(area.height) / SERVICES_HEIGHT_DIVISOR).max(1);
    let mut services: Vec<_> = sample.status.services.iter().collect();
    let reason_count = services.iter().filter(|service| service.reason.is_some()).count();
    let is_short_of_lines = services.len() + reason_count > lines_max;
    if is_short_of_lines {
        services.sort_by_key(|service| service.state == ServiceState::Ready);
    }
    let is_only_service = services.len() == 1;
    let name_width = services.iter().map(|service| width(&service.name)).max().unwrap_or_default();
    let name_width = name_width.min(20).min(columns / 4);
    let mut lines = Vec::new();
    for service in services.iter().take(lines_max) {
        let StateLabel { word: state, grade } =
            service_label(service.state, !service.serving.serves());
        let tone = Tone::from(grade);
        let name = truncate(&service.name, name_width, palette.ellipsis());
        let (state, name) = if is_only_service {
            (format!("{state}  "), String::new())
        } else {
            (format!("{state:<8}  "), format!("{name:<name_width$}  "))
        };
        let text_width = columns.saturating_sub(width(&state) + width(&name));
        let text = match &service.reason {
            Some(reason) if is_short_of_lines && !is_only_service => {
                truncate(reason, text_width, palette.ellipsis())
            }
            _ => summary(service, text_width, palette),
        };
        let state = Span::styled(state, palette.tone(tone).patch(palette.emphasis()));
        lines.push(Line::from(vec![state, Span::raw(name), Span::raw(text)]));
        if let Some(reason) = service.reason.as_ref().filter(|_| !is_short_of_lines) {
            let text = format!("  {reason}");
            lines.push(truncated_line(&text, columns, palette.tone(tone), palette));
        }
    }
    let hidden = services.len().saturating_sub(lines_max);
    if hidden > 0 && area.height >= LARGE_SCREEN_LINES {
        let text = format!("and {hidden} more services");
        lines.push(truncated_line(&text, columns, palette.dim(), palette));
    }
    lines
}

/// Fits the service's one-line summary into `columns`, by shortening the onion address in it.
fn summary(service: &ServiceStatus, columns: usize, palette: Palette) -> String {
    let ServiceStatus { summary, onion, .. } = service;
    let width_without_address = width(summary).saturating_sub(width(onion));
    let address =
        truncate_middle(onion, columns.saturating_sub(width_without_address), palette.ellipsis());
    if address.ends_with(".onion") || summary.len() <= columns {
        summary.replace(onion.as_str(), &address)
    } else {
        // Even a shortened address does not fit, so show only the summary's first sentence.
        truncate(summary.split(". ").next().unwrap_or_default(), columns, palette.ellipsis())
    }
}

fn traffic_items(samples: &StatusSamples) -> Vec<String> {
    let speed = |rate: Option<f64>| rate.map_or("-".to_owned(), |rate| format_bytes(rate) + "/s");
    let clients = total_rate(samples, |instance| instance.introductions_total);
    vec![
        format!("in {}", speed(total_rate(samples, |instance| instance.bytes_in_total))),
        format!("out {}", speed(total_rate(samples, |instance| instance.bytes_out_total))),
        format!("streams {}", total_count(samples, |instance| instance.streams_open)),
        format!("circuits {}", total_count(samples, |instance| instance.rendezvous_open)),
        format!("new clients {}", clients.map_or("-".to_owned(), |rate| format_rate(rate) + "/s")),
    ]
}

fn process_items(status: &FullStatus) -> Vec<String> {
    let turbo = &status.turbo_status;
    let mut items = Vec::new();
    if turbo.instances_max > 0 {
        let wanted = wanted_instances(turbo);
        let switch = if turbo.enabled { "on" } else { "off" };
        items.push(format!("Turbo {switch}, {}/{wanted} serve", turbo.serving));
    }
    let memory = &status.memory;
    items.push(format!("memory {} of {}", bytes(memory.held_bytes), bytes(memory.max_bytes)));
    items.extend(pow_item(status));
    items.push(format!("io {}", status.io));
    items.extend(keys_item(status));
    items.push(format!("version {}", status.version));
    items
}

/// Formats the highest suggested proof-of-work effort and the total of queued introductions.
/// Returns `None` if no service uses proof of work.
fn pow_item(status: &FullStatus) -> Option<String> {
    let pow_statuses = status.services.iter().filter_map(|service| service.pow.as_ref());
    let effort = pow_statuses.clone().map(|pow| pow.suggested_effort).max()?;
    Some(format!("effort {effort}, {} queued", pow_statuses.map(|pow| pow.queue).sum::<u64>()))
}

fn cluster_items(cluster: &ClusterStatus) -> Vec<String> {
    let ClusterStatus { role, publisher, members, node, .. } = cluster;
    if *role == NodeRole::Outside {
        return vec![format!("{node} is in no cluster")];
    }
    let serving = members.iter().filter(|member| member.state == NodeState::Serving).count();
    let (_, node_count) = cluster.nodes_heard();
    // `named` means that the member's introduction points are published.
    let published = members.iter().filter(|member| member.named).count();
    vec![
        if published == members.len() {
            format!("cluster {serving}/{node_count} nodes serve")
        } else {
            format!("cluster {serving}/{node_count} nodes serve, {published} published")
        },
        match publisher {
            Some(publisher) => format!("{publisher} publishes"),
            None => "no node publishes".to_owned(),
        },
        format!("this is {node}"),
    ]
}

/// Formats the worst state of any service's keys, and the days until the first of them expire.
fn keys_item(status: &FullStatus) -> Option<String> {
    let vaults = status.services.iter().map(|service| &service.vault);
    let state = variant_name(vaults.clone().map(|vault| vault.state).max()?);
    Some(match vaults.filter_map(|vault| vault.days_left).min() {
        Some(days) => format!("keys {state}, {days} days left"),
        None => format!("keys {state}"),
    })
}

/// Returns a line for each current problem, as many as the summary has room for.
fn problems(status: &FullStatus) -> Vec<String> {
    // A service that the network keeps from its clients has that trouble in its `reason`.
    let is_in_reason = status.services.iter().any(|service| {
        matches!(service.serving.step, Some(ServingStep::Directory | ServingStep::Guards))
    });
    let trouble = status.network.trouble.clone().filter(|_| !is_in_reason);
    let mut problems: Vec<String> = trouble.into_iter().collect();
    problems.extend(status.cluster.iter().flat_map(ClusterStatus::problems));
    problems.extend(rustbalance_status::warnings::of_process(status));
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
    let alarm = |service: &ServiceStatus| {
        format!("{}: another process seems to have its key", service.name)
    };
    problems.extend(alarms.map(alarm));
    let members = status.cluster.iter().flat_map(|cluster| &cluster.members);
    let silent = members.filter(|member| member.state == NodeState::Suspect);
    problems.extend(silent.map(|member| format!("node {} does not answer", member.node)));
    // Reserve 12 lines: two for a failed poll, six for the replies, one each for the traffic, the
    // process and the cluster, and a blank line.
    problems.truncate(OTHER_LINES_MAX - 12);
    problems
}
