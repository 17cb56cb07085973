//! Answers an operator's three questions from the status: is the service reachable, how fast is it,
//! and what limits it? The dashboard, `rustbalance top` and `rustbalance status` show the same
//! replies. This file also has the iterators over the status, and the words, that they share.
//!
//! The replies are for display only. No decision of the process depends on them, because a hostile
//! client could influence most of the figures.

use std::sync::LazyLock;
use std::time::SystemTime;

use rustbalance_types::clock::unix_seconds;
use rustbalance_types::histogram::Percentiles;

use super::{
    BackendState, BackendStatus, BackendStatusExtension, Engine, InstanceStatus,
    LinkStatusExtension, ProcessStatus, RecentStatus, ServiceStatus, ServiceStatusExtension,
    ServingLevel, ServingStatus, StatusExtension,
};
use crate::BackendCommand;

/// The reply is a warning if at least this percentage of all clients fails. Some clients always
/// fail, since they choose the rendezvous point and may leave.
const FAILED_PERCENT_MIN: u64 = 10;

/// The warning also needs at least this many failures, unless no client was served at all.
const FAILED_MIN: u64 = 3;

/// A core counts as a bottleneck if its tasks wait longer than this before they run.
const LAG_MS_MAX: u64 = 100;

/// The introductions count as a bottleneck if at least this many wait. A core decrypts that many
/// within a second.
const INTRODUCTIONS_WAITING_MIN: u64 = 100;

/// The reply on speed lists at most this many backends, the slowest.
const BACKENDS_LISTED_MAX: usize = 2;

/// How good a reply is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplyGrade {
    /// Clients are served.
    Good,
    /// Neither good nor bad.
    Plain,
    /// Needs attention.
    Warn,
    /// Does not work.
    Bad,
}

/// The reply to one of the three questions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuestionReply {
    /// The question.
    pub question: &'static str,
    /// How good the reply is.
    pub grade: ReplyGrade,
    /// The reply in a few words.
    pub headline: String,
    /// The figures behind the headline, each with its label.
    pub facts: Vec<(String, String)>,
}

/// A backend's state as it is shown: [`BackendState`], with two special cases of `Up`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShownBackendState {
    /// A stream or a health check has reached the backend.
    Up,
    /// No stream and no health check has tried the backend yet.
    Untried,
    /// The backend accepts connections and does not answer.
    Silent,
    /// See [`BackendState::Down`].
    Down,
    /// See [`BackendState::Draining`].
    Draining,
    /// See [`BackendState::Maintenance`].
    Maintenance,
}

/// A backend with its *extension fields*: those that were added after the type's release.
pub type FullBackend<'a> = (&'a BackendStatus, &'a BackendStatusExtension);

impl QuestionReply {
    /// Returns the headline and the facts as one line for a terminal, without control characters.
    pub fn line(&self) -> String {
        let facts = self.facts.iter().map(|(label, value)| format!("; {label}: {value}"));
        let line = format!("{}{}", self.headline, facts.collect::<String>());
        line.replace(char::is_control, "?")
    }
}

impl ShownBackendState {
    /// Returns the state to show for a backend.
    pub fn of((backend, extension): FullBackend<'_>) -> ShownBackendState {
        match backend.state {
            BackendState::Up if extension.silent_since.is_some() => Self::Silent,
            BackendState::Up if extension.untried => Self::Untried,
            BackendState::Up => Self::Up,
            BackendState::Down => Self::Down,
            BackendState::Draining => Self::Draining,
            BackendState::Maintenance => Self::Maintenance,
        }
    }

    /// Returns for how long the backend with these fields has been in this state.
    pub fn age(self, extension: &BackendStatusExtension, now: SystemTime) -> Option<String> {
        let since =
            if self == Self::Silent { &extension.silent_since } else { &extension.state_since };
        age(since.as_deref()?, now)
    }
}

/// Returns the three replies; none if the status comes from an earlier release.
pub fn replies(
    status: &ProcessStatus,
    extension: &StatusExtension,
    now: SystemTime,
) -> Vec<QuestionReply> {
    let Some(recent) = &extension.recent else { return Vec::new() };
    let backends: Vec<FullBackend<'_>> = services_of(status, extension)
        .flat_map(|(service, extension)| backends_of(service, extension))
        .collect();
    vec![
        reachability(extension.serving.as_ref(), recent, &backends, now),
        speed(recent, &backends),
        bottleneck(status, &extension.links, recent, &backends),
    ]
}

/// Returns the capacity in the form of a further reply, for a terminal.
pub fn capacity(extension: &StatusExtension) -> Option<QuestionReply> {
    let capacity = extension.capacity.as_ref()?;
    let grade = if capacity.limit.is_some() { ReplyGrade::Warn } else { ReplyGrade::Plain };
    let headline = capacity.to_string();
    Some(QuestionReply { question: "Capacity", grade, headline, facts: Vec::new() })
}

/// Returns each service with its extension fields, which are empty if `extension` lacks them.
pub fn services_of<'a>(
    status: &'a ProcessStatus,
    extension: &'a StatusExtension,
) -> impl Iterator<Item = (&'a ServiceStatus, &'a ServiceStatusExtension)> {
    static EMPTY: LazyLock<ServiceStatusExtension> = LazyLock::new(ServiceStatusExtension::default);
    let empty: &'a ServiceStatusExtension = &EMPTY;
    status.services.iter().zip(extension.services.iter().chain(std::iter::repeat(empty)))
}

/// Returns each backend of a service with its extension fields, as [`services_of`] does.
pub fn backends_of<'a>(
    service: &'a ServiceStatus,
    extension: &'a ServiceStatusExtension,
) -> impl Iterator<Item = FullBackend<'a>> {
    static EMPTY: LazyLock<BackendStatusExtension> = LazyLock::new(BackendStatusExtension::default);
    let empty: &'a BackendStatusExtension = &EMPTY;
    service.backends.iter().zip(extension.backends.iter().chain(std::iter::repeat(empty)))
}

/// Returns the instances of all services, each with its service.
pub fn instances_of(
    status: &ProcessStatus,
) -> impl Iterator<Item = (&ServiceStatus, &InstanceStatus)> {
    status.services.iter().flat_map(|service| std::iter::repeat(service).zip(&service.instances))
}

/// Returns the links to guards.
pub fn guard_links(links: &[LinkStatusExtension]) -> impl Iterator<Item = &LinkStatusExtension> {
    links.iter().filter(|link| link.purpose.as_deref() == Some("guard"))
}

/// Whether it is known that no new client is served.
pub fn is_down(serving: Option<&ServingStatus>) -> bool {
    serving.is_some_and(|serving| !serving.serves())
}

/// Returns the name of an enum's variant in lower case, such as `draining`.
pub fn variant_name(variant: impl std::fmt::Debug) -> String {
    format!("{variant:?}").to_lowercase()
}

/// Describes a backend's state after `command`, as the rest of a sentence about the backend.
pub fn effect_text(command: BackendCommand) -> &'static str {
    match command {
        BackendCommand::Ready => "gets streams",
        BackendCommand::Drain => "gets no new stream",
        BackendCommand::Maintenance => "gets no new stream and is not checked",
    }
}

/// Returns the word for what runs an instance. [`Engine::Arti`] stands for any instance in this
/// process, so the word is that of the process's circuit engine.
pub fn engine_word(status: &ProcessStatus, engine: Engine) -> &str {
    match engine {
        Engine::Arti if status.circuits.is_empty() => "arti",
        Engine::Arti => status.circuits.as_str(),
        Engine::Ctor => "ctor",
        Engine::Remote => "remote",
        Engine::Node => "node",
    }
}

/// Formats the time since the RFC 3339 timestamp `at`, in its largest unit: `12 min`.
pub fn age(at: &str, now: SystemTime) -> Option<String> {
    let now = now.duration_since(SystemTime::UNIX_EPOCH).ok()?.as_secs();
    Some(format_seconds(now.saturating_sub(unix_seconds(at)?)))
}

fn format_seconds(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        7200..172_800 => format!("{} h", seconds / 3600),
        _ => format!("{} d", seconds / 86_400),
    }
}

fn fact(label: &str, value: String) -> (String, String) {
    (label.to_owned(), value)
}

fn count_in_state(backends: &[FullBackend<'_>], state: ShownBackendState) -> usize {
    backends.iter().filter(|backend| ShownBackendState::of(**backend) == state).count()
}

/// Answers whether clients get through: the failing step if there is one, and how clients fare.
fn reachability(
    serving: Option<&ServingStatus>,
    recent: &RecentStatus,
    backends: &[FullBackend<'_>],
    now: SystemTime,
) -> QuestionReply {
    let RecentStatus { served, failed, .. } = *recent;
    let total = served.saturating_add(failed);
    let percent = failed.saturating_mul(100) / total.max(1);
    let many_fail = percent >= FAILED_PERCENT_MIN && (failed >= FAILED_MIN || served == 0);
    let has_silent = count_in_state(backends, ShownBackendState::Silent) > 0;
    let (grade, headline) = match serving.map(|serving| serving.level) {
        Some(ServingLevel::Down) => (ReplyGrade::Bad, "no"),
        Some(ServingLevel::Degraded) => (ReplyGrade::Warn, "in part"),
        _ if has_silent => (ReplyGrade::Warn, "a backend does not answer"),
        _ if many_fail => (ReplyGrade::Warn, "clients fail"),
        None => (ReplyGrade::Plain, "not known"),
        _ if recent.last_served_at.is_none() => (ReplyGrade::Plain, "ready, no client yet"),
        _ => (ReplyGrade::Good, "yes"),
    };
    let mut facts = Vec::new();
    if let Some(ServingStatus { step: Some(step), cause, .. }) = serving {
        let cause = cause.as_ref().map(|cause| format!(" ({cause})")).unwrap_or_default();
        facts.push(fact("failing step", format!("{step}{cause}")));
    }
    let last = recent.last_served_at.as_deref().and_then(|at| age(at, now));
    facts.push(fact("last served", last.map_or("not yet".to_owned(), |age| format!("{age} ago"))));
    let label = format!("failed in {}", format_seconds(recent.seconds));
    facts.push((label, format!("{failed} of {total} ({percent}%)")));
    QuestionReply { question: "Reachable?", grade, headline: headline.to_owned(), facts }
}

/// Answers how long a rendezvous takes, and how long the slowest backends take.
fn speed(recent: &RecentStatus, backends: &[FullBackend<'_>]) -> QuestionReply {
    let headline = match recent.rendezvous {
        Some(times) => format!("rendezvous {times}"),
        None => format!("no rendezvous in {}", format_seconds(recent.seconds)),
    };
    let mut used = backends.to_vec();
    used.retain(|(_, extension)| {
        extension.recent_connect.is_some() || extension.recent_first_byte.is_some()
    });
    // Sort the slowest backend first. A backend that has sent no byte counts as the slowest.
    used.sort_by_key(|(_, extension)| {
        let p99_ms = extension.recent_first_byte.and_then(|times| times.p99_ms);
        std::cmp::Reverse(p99_ms.unwrap_or(u64::MAX))
    });
    let text =
        |times: Option<Percentiles>| times.map_or("none".to_owned(), |times| times.to_string());
    let mut facts = Vec::new();
    for (backend, extension) in used.iter().take(BACKENDS_LISTED_MAX) {
        facts.push((format!("{} connect", backend.address), text(extension.recent_connect)));
        facts.push(fact("first byte", text(extension.recent_first_byte)));
    }
    if used.len() > BACKENDS_LISTED_MAX {
        facts.push(fact("other backends", (used.len() - BACKENDS_LISTED_MAX).to_string()));
    }
    QuestionReply { question: "How fast?", grade: ReplyGrade::Plain, headline, facts }
}

/// Answers what slows clients down, with the figures of links, cores, introductions and backends.
fn bottleneck(
    status: &ProcessStatus,
    links: &[LinkStatusExtension],
    recent: &RecentStatus,
    backends: &[FullBackend<'_>],
) -> QuestionReply {
    let instances = status.services.iter().flat_map(|service| &service.instances);
    let queues = instances
        .flat_map(|instance| [instance.introductions_waiting, instance.rendezvous_waiting]);
    let pow_queues =
        status.services.iter().map(|service| service.pow.as_ref().map(|pow| pow.queue));
    let waiting: u64 = queues.chain(pow_queues).flatten().sum();
    let is_stuck = status.cores.iter().any(|core| core.core.is_some() && core.waiting_ms > 1000);
    let lags = recent.lag.is_some_and(|lag| lag.p99_ms.is_none_or(|ms| ms > LAG_MS_MAX));
    let count = |state| count_in_state(backends, state);
    let limits = [
        (status.memory.refusing, "memory is short"),
        (count(ShownBackendState::Down) > 0, "a backend is down"),
        (count(ShownBackendState::Silent) > 0, "a backend does not answer"),
        (backends.iter().any(|(backend, _)| backend.queued > 0), "backends are full"),
        (is_stuck || lags, "a core lags"),
        (recent.creates_refused > 0, "a guard refuses circuits"),
        (waiting >= INTRODUCTIONS_WAITING_MIN, "introductions wait"),
    ];
    let (grade, headline) = match limits.iter().find(|(applies, _)| *applies) {
        Some((_, text)) => (ReplyGrade::Warn, *text),
        None => (ReplyGrade::Plain, "no queue or lag"),
    };
    let lag = recent.lag.map_or("not known".to_owned(), |lag| lag.to_string());
    let mut facts = vec![
        fact("guard links", links_text(links)),
        fact("core lag", lag),
        fact("introductions", format!("{waiting} waiting")),
    ];
    if !backends.is_empty() {
        let open: u64 = backends.iter().map(|(backend, _)| backend.open).sum();
        let up = count(ShownBackendState::Up);
        facts.push(fact("backends", format!("{up}/{} up, {open} open", backends.len())));
    }
    QuestionReply { question: "What limits it?", grade, headline: headline.to_owned(), facts }
}

/// Formats the number of links to guards, and the rates of the busiest link.
fn links_text(links: &[LinkStatusExtension]) -> String {
    let rate = |bytes: u64| match bytes {
        0..1_000_000 => format!("{:.1} kB/s", bytes as f64 / 1e3),
        _ => format!("{:.1} MB/s", bytes as f64 / 1e6),
    };
    let count = guard_links(links).count();
    let rates = guard_links(links)
        .filter_map(|link| link.bytes_out_per_second.zip(link.bytes_in_per_second));
    match rates.max_by_key(|(sent, received)| sent.saturating_add(*received)) {
        Some((sent, received)) => {
            format!("{count}, busiest {} out, {} in", rate(sent), rate(received))
        }
        None => count.to_string(),
    }
}
