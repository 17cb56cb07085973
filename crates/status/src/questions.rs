//! Answers an operator's three questions from the status: is the service reachable, how fast is it,
//! and what limits it? The dashboard, `rustbalance top` and `rustbalance status` show the same
//! replies.
//!
//! The replies are for display only. No decision of the process depends on them, because a hostile
//! client could influence most of the figures.

use std::time::SystemTime;

use rustbalance_types::histogram::Percentiles;
use rustbalance_types::text::escape_control;

use crate::view::{ShownBackendState, StateGrade, age, format_seconds, is_stale, tightening_text};
use crate::{
    BackendState, BackendStatus, Bottleneck, FullStatus, RecentStatus, ServingLevel, ServingStatus,
};

/// The reply is a warning if at least this percentage of all clients fails. Some clients always
/// fail, since they choose the rendezvous point and may leave.
const FAILED_PERCENT_MIN: u64 = 10;

/// The warning also needs at least this many failures, unless no client was served at all.
const FAILED_MIN: u64 = 3;

/// The reply on speed lists at most this many backends, the slowest.
const BACKENDS_LISTED_MAX: usize = 2;

/// The reply to one of the three questions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuestionReply {
    /// The question.
    pub question: &'static str,
    /// How good the reply is.
    pub grade: StateGrade,
    /// The reply in a few words.
    pub headline: String,
    /// The figures behind the headline, each with its label.
    pub facts: Vec<(String, String)>,
}

impl QuestionReply {
    /// Returns the headline and the facts as one line for a terminal, without control characters.
    pub fn line(&self) -> String {
        let facts = self.facts.iter().map(|(label, value)| format!("; {label}: {value}"));
        let line = format!("{}{}", self.headline, facts.collect::<String>());
        escape_control(&line)
    }
}

/// Returns the three replies.
pub fn replies(status: &FullStatus, now: SystemTime) -> Vec<QuestionReply> {
    let services = status.services.iter().filter(|service| !service.dashboard);
    let backends = Vec::from_iter(services.flat_map(|service| &service.backends));
    vec![reachability(status, &backends, now), speed(&status.recent, &backends), bottleneck(status)]
}

fn fact(label: &str, value: String) -> (String, String) {
    (label.to_owned(), value)
}

fn count_in_state(backends: &[&BackendStatus], state: ShownBackendState) -> usize {
    backends.iter().filter(|backend| ShownBackendState::of(backend) == state).count()
}

/// Answers whether clients get through: the failing step if there is one, and how clients fare.
fn reachability(
    status: &FullStatus,
    backends: &[&BackendStatus],
    now: SystemTime,
) -> QuestionReply {
    let FullStatus { serving, recent, .. } = status;
    let RecentStatus { served, refused, abandoned, .. } = *recent;
    let failed = recent.failed.saturating_sub(refused);
    let total = served.saturating_add(failed);
    let percent = failed.saturating_mul(100) / total.max(1);
    let many_fail = percent >= FAILED_PERCENT_MIN && (failed >= FAILED_MIN || served == 0);
    let has_silent = count_in_state(backends, ShownBackendState::Silent) > 0;
    let unchecked = unchecked_fact(status, now);
    let (grade, headline) = match serving.level {
        ServingLevel::Down => (StateGrade::Bad, "no"),
        ServingLevel::Degraded => (StateGrade::Warn, "in part"),
        _ if has_silent => (StateGrade::Warn, "a backend does not answer"),
        _ if status.full_links > 0 && abandoned >= FAILED_MIN => {
            (StateGrade::Warn, "clients leave before their answers")
        }
        _ if many_fail => (StateGrade::Warn, "clients fail"),
        _ if served == 0 && refused >= FAILED_MIN => (StateGrade::Warn, "defences refuse clients"),
        _ if recent.last_served_at.is_none() => (StateGrade::Plain, "ready, no client yet"),
        _ if unchecked.is_some() && is_stale(recent.last_served_at.as_deref(), now) => {
            (StateGrade::Plain, "yes, when last visited")
        }
        _ => (StateGrade::Good, "yes"),
    };
    let mut facts = Vec::new();
    if let ServingStatus { step: Some(step), cause, .. } = serving {
        let cause = cause.as_ref().map(|cause| format!(" ({cause})")).unwrap_or_default();
        facts.push(fact("failing step", format!("{step}{cause}")));
    }
    let last = recent.last_served_at.as_deref().and_then(|at| age(at, now));
    facts.push(fact("last served", last.map_or("not yet".to_owned(), |age| format!("{age} ago"))));
    let label = format!("failed in {}", format_seconds(recent.seconds));
    facts.push((label, format!("{failed} of {total} ({percent}%)")));
    if refused > 0 {
        facts.push(fact("refused by defences", refused.to_string()));
    }
    if abandoned > 0 {
        facts.push(fact("answers abandoned", abandoned.to_string()));
    }
    facts.extend(unchecked);
    QuestionReply { question: "Reachable?", grade, headline: headline.to_owned(), facts }
}

/// Names the backends that may have died unnoticed: they count as up, and no backend of their port
/// is both up and checked.
fn unchecked_fact(status: &FullStatus, now: SystemTime) -> Option<(String, String)> {
    let mut reached = Vec::new();
    for service in &status.services {
        for port in service.backends.chunk_by(|left, right| left.virtual_port == right.virtual_port)
        {
            let up = port.iter().filter(|backend| backend.state == BackendState::Up);
            if up.clone().all(|backend| backend.unchecked) {
                reached.extend(up.map(|backend| backend.reached_at.as_deref()));
            }
        }
    }
    let ages = [reached.iter().flatten().max(), reached.iter().flatten().min()];
    let when = match ages.map(|at| age(at?, now)) {
        [Some(newest), Some(oldest)] if newest == oldest => format!(", last reached {newest} ago"),
        [Some(newest), Some(oldest)] => format!(", last reached {newest} to {oldest} ago"),
        _ => String::new(),
    };
    (!reached.is_empty()).then(|| fact("backends not checked", format!("{}{when}", reached.len())))
}

/// Answers how long a rendezvous takes, and how long the slowest backends take.
fn speed(recent: &RecentStatus, backends: &[&BackendStatus]) -> QuestionReply {
    let headline = match recent.rendezvous {
        Some(times) => format!("rendezvous {times}"),
        None => format!("no rendezvous in {}", format_seconds(recent.seconds)),
    };
    let mut used = backends.to_vec();
    used.retain(|backend| backend.recent_connect.is_some() || backend.recent_first_byte.is_some());
    // Sort the slowest backend first. A backend that has sent no byte counts as the slowest.
    used.sort_by_key(|backend| {
        let p99_ms = backend.recent_first_byte.and_then(|times| times.p99_ms);
        std::cmp::Reverse(p99_ms.unwrap_or(u64::MAX))
    });
    let text =
        |times: Option<Percentiles>| times.map_or("none".to_owned(), |times| times.to_string());
    let mut facts = Vec::new();
    for backend in used.iter().take(BACKENDS_LISTED_MAX) {
        facts.push((format!("{} connect", backend.address), text(backend.recent_connect)));
        facts.push(fact("first byte", text(backend.recent_first_byte)));
    }
    if used.len() > BACKENDS_LISTED_MAX {
        facts.push(fact("other backends", (used.len() - BACKENDS_LISTED_MAX).to_string()));
    }
    QuestionReply { question: "How fast?", grade: StateGrade::Plain, headline, facts }
}

/// Gives the process's diagnosis of what clients wait for, and how much of its capacity is used.
fn bottleneck(status: &FullStatus) -> QuestionReply {
    let mut facts = Vec::new();
    let (grade, headline) = match &status.bottleneck {
        Some(diagnosis) => {
            facts.push(fact("evidence", diagnosis.evidence.clone()));
            facts.extend(diagnosis.advice.clone().map(|advice| fact("to do", advice)));
            let is_fine = diagnosis.cause == Bottleneck::Nothing || diagnosis.advice.is_none();
            let grade = if is_fine { StateGrade::Plain } else { StateGrade::Warn };
            (grade, diagnosis.cause.to_string())
        }
        None => (StateGrade::Plain, "not measured yet".to_owned()),
    };
    let tightened = status.services.iter().find_map(|service| service.tightened);
    facts.extend(tightened.map(|limits| fact("admission is tightened", tightening_text(limits))));
    facts.extend(status.capacity.as_ref().map(|capacity| fact("capacity", capacity.to_string())));
    QuestionReply { question: "What limits it?", grade, headline, facts }
}
