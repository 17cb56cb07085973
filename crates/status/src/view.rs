//! The status as people read it. `rustbalance status`, `top` and the dashboard take their states,
//! words and units from here, and only lay them out. The values in JSON do not pass through here.

use std::time::{Duration, SystemTime};

use rustbalance_types::clock::unix_seconds;

use crate::{
    AdmissionLimits, BackendState, BackendStatus, ClusterStatus, Engine, FullStatus, HydraState,
    HydraStatus, InstanceRole, InstanceState, InstanceStatus, KeysState, LinkStatus, NodeState,
    NodeStatus, NodesHydraStatus, ServiceState, ServiceStatus,
};

/// For so long, a stream that has reached a backend stands in for a health check.
const REACHED_AGE_MAX: Duration = Duration::from_secs(60);

/// How good a state is. Each display gives a grade its colour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateGrade {
    /// Works.
    Good,
    /// Is about to work.
    Pending,
    /// Is out of use on purpose.
    Inactive,
    /// Neither good nor bad.
    Plain,
    /// Needs attention.
    Warn,
    /// Does not work.
    Bad,
}

/// A state as it is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateLabel {
    /// The state, in one word or a few.
    pub word: &'static str,
    /// How good the state is.
    pub grade: StateGrade,
}

/// A backend's state as it is shown: [`BackendState`], with special cases of `Up` and `Down`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShownBackendState {
    /// A stream or a health check has reached the backend.
    Up,
    /// No stream and no health check has tried the backend yet.
    Untried,
    /// The backend accepts connections and does not answer.
    Silent,
    /// The backend answers, and does not pass its checks in time. It is the last resort.
    Slow,
    /// See [`BackendState::Down`].
    Down,
    /// See [`BackendState::Draining`].
    Draining,
    /// See [`BackendState::Maintenance`].
    Maintenance,
}

impl ShownBackendState {
    /// Returns the state to show for a backend.
    pub fn of(backend: &BackendStatus) -> ShownBackendState {
        match backend.state {
            BackendState::Up if backend.silent_since.is_some() => Self::Silent,
            BackendState::Up if backend.untried => Self::Untried,
            BackendState::Up => Self::Up,
            BackendState::Down if backend.last_resort => Self::Slow,
            BackendState::Down => Self::Down,
            BackendState::Draining => Self::Draining,
            BackendState::Maintenance => Self::Maintenance,
        }
    }

    /// Returns the state's word and grade.
    pub fn label(self) -> StateLabel {
        match self {
            Self::Up => label("up", StateGrade::Good),
            Self::Untried => label("untried", StateGrade::Plain),
            Self::Silent => label("silent", StateGrade::Warn),
            Self::Slow => label("slow", StateGrade::Warn),
            Self::Down => label("down", StateGrade::Bad),
            Self::Draining => label("draining", StateGrade::Inactive),
            Self::Maintenance => label("maintenance", StateGrade::Inactive),
        }
    }

    /// Returns for how long `backend` has been in this state.
    pub fn age(self, backend: &BackendStatus, now: SystemTime) -> Option<String> {
        let since = if self == Self::Silent { &backend.silent_since } else { &backend.state_since };
        age(since.as_deref()?, now)
    }
}

fn label(word: &'static str, grade: StateGrade) -> StateLabel {
    StateLabel { word, grade }
}

/// Returns the label of a service's `state`. `is_down` says that no new client is served, for which
/// [`ServiceState`] has no variant.
pub fn service_label(state: ServiceState, is_down: bool) -> StateLabel {
    match state {
        ServiceState::Ready | ServiceState::Degraded if is_down => label("down", StateGrade::Bad),
        ServiceState::Starting => label("starting", StateGrade::Pending),
        ServiceState::Publishing => label("publishing", StateGrade::Pending),
        ServiceState::Ready => label("ready", StateGrade::Good),
        ServiceState::Degraded => label("degraded", StateGrade::Bad),
        ServiceState::Draining => label("draining", StateGrade::Inactive),
    }
}

/// Returns the label of an instance with this state and role.
pub fn instance_label(state: InstanceState, role: Option<InstanceRole>) -> StateLabel {
    match (state, role) {
        // A replaced instance closes its points, and an instance without points is `Starting`.
        (InstanceState::Starting | InstanceState::Serving, Some(InstanceRole::Out)) => {
            label("replaced", StateGrade::Inactive)
        }
        (InstanceState::Starting, _) => label("starting", StateGrade::Pending),
        (InstanceState::Serving, Some(InstanceRole::Standby)) => label("standby", StateGrade::Good),
        (InstanceState::Serving, Some(InstanceRole::Grace)) => label("grace", StateGrade::Good),
        (InstanceState::Serving, _) => label("serving", StateGrade::Good),
        (InstanceState::Draining, _) => label("draining", StateGrade::Inactive),
        (InstanceState::Failed, _) => label("failed", StateGrade::Bad),
    }
}

/// Ranks the states that one instance has at several services; higher is worse.
pub fn severity(state: InstanceState) -> u8 {
    match state {
        InstanceState::Serving => 0,
        InstanceState::Draining => 1,
        InstanceState::Starting => 2,
        InstanceState::Failed => 3,
    }
}

/// Returns the label of the state of a service's keys.
pub fn keys_label(state: KeysState) -> StateLabel {
    match state {
        KeysState::Open => label("open", StateGrade::Good),
        KeysState::Locked => label("locked", StateGrade::Warn),
        KeysState::Expired => label("expired", StateGrade::Bad),
        KeysState::Missing => label("missing", StateGrade::Bad),
    }
}

/// Returns the label of a node of `cluster`.
pub fn node_label(cluster: &ClusterStatus, node: &NodeStatus) -> StateLabel {
    // A replaced node closes its points, and a node without points is `Joining`.
    let is_replaced = cluster.hydra.out.contains(&node.node);
    match node.state {
        NodeState::Joining if is_replaced => label("replaced", StateGrade::Inactive),
        NodeState::Joining if node.word() == "joining" => label("no points", StateGrade::Pending),
        NodeState::Joining => label(node.word(), StateGrade::Pending),
        NodeState::Serving if node.reason.is_some() => label(node.word(), StateGrade::Warn),
        NodeState::Serving => label(node.word(), StateGrade::Good),
        NodeState::Suspect => label(node.word(), StateGrade::Bad),
        NodeState::Leaving => label(node.word(), StateGrade::Inactive),
    }
}

/// Returns the label of Hydra's state among the instances of a service.
pub fn flood_label(hydra: &HydraStatus) -> StateLabel {
    match hydra.state {
        HydraState::Calm => label("calm", StateGrade::Good),
        HydraState::Attack if !hydra.standby.is_empty() => {
            label("an instance is flooded: `rustbalance hydra swap` replaces it", StateGrade::Bad)
        }
        HydraState::Attack | HydraState::NoStandby => {
            label("an instance is flooded, and no standby is ready", StateGrade::Bad)
        }
        HydraState::Swapping => label("an instance is being replaced", StateGrade::Pending),
        HydraState::All => label("all instances are flooded", StateGrade::Bad),
        HydraState::Exhausted => {
            label("an instance is flooded, and there were too many swaps already", StateGrade::Bad)
        }
    }
}

/// Returns the label of Hydra's state among the nodes of a cluster.
pub fn node_flood_label(hydra: &NodesHydraStatus) -> StateLabel {
    match hydra.state {
        HydraState::Calm => label("no node is flooded", StateGrade::Good),
        HydraState::Attack if !hydra.standby.is_empty() => {
            label("a node is flooded: `rustbalance cluster swap` replaces it", StateGrade::Bad)
        }
        HydraState::Attack | HydraState::NoStandby => {
            label("a node is flooded, and no standby is healthy", StateGrade::Bad)
        }
        HydraState::Swapping => label("a node is being replaced", StateGrade::Pending),
        HydraState::All => {
            label("the flood reaches every node that gets published", StateGrade::Bad)
        }
        HydraState::Exhausted => {
            label("a node is flooded, and there were too many swaps already", StateGrade::Bad)
        }
    }
}

/// Says how many addresses of a host name are up, if the name has several.
pub fn addresses_text(backend: &BackendStatus) -> Option<String> {
    let count = backend.addresses.filter(|count| *count > 1)?;
    Some(format!("{} of {count} addresses are up", backend.addresses_up?))
}

/// Says when a backend that counts as up without a health check was last reached.
pub fn unchecked_text(backend: &BackendStatus, now: SystemTime) -> Option<String> {
    let reached = backend.reached_at.as_deref().and_then(|at| age(at, now));
    (backend.unchecked && backend.state == BackendState::Up).then(|| match reached {
        Some(age) => format!("not checked, last reached {age} ago"),
        None => "not checked".to_owned(),
    })
}

/// Returns the result of a backend's last check, or else its [`unchecked_text`].
pub fn check_text(backend: &BackendStatus, now: SystemTime) -> Option<String> {
    backend.check.clone().or_else(|| unchecked_text(backend, now))
}

/// Whether the RFC 3339 timestamp `at` is too old to show that a backend still works.
pub fn is_stale(at: Option<&str>, now: SystemTime) -> bool {
    let stale_at = |at| SystemTime::UNIX_EPOCH + Duration::from_secs(at) + REACHED_AGE_MAX;
    at.and_then(unix_seconds).is_some_and(|at| stale_at(at) <= now)
}

/// Returns a warning if a port would have no backend that is up without the one at `address`.
/// `service` and `port` restrict the command to that backend, as in `rustbalance backend`.
pub fn last_backend_warning(
    status: &FullStatus,
    address: &str,
    service: Option<&str>,
    port: Option<u16>,
) -> Option<String> {
    let serves =
        |backend: &&BackendStatus| backend.state == BackendState::Up || backend.last_resort;
    let mut ports = Vec::new();
    for each in status.services.iter().filter(|each| service.is_none_or(|name| name == each.name)) {
        let serving = || each.backends.iter().filter(serves);
        for BackendStatus { virtual_port, .. } in serving().filter(|it| it.address == address) {
            let has_other =
                serving().any(|it| it.virtual_port == *virtual_port && it.address != address);
            if !has_other && port.is_none_or(|port| port == *virtual_port) {
                ports.push(format!("port {virtual_port} of {}", each.name));
            }
        }
    }
    (!ports.is_empty()).then(|| format!("No other backend is up for {}!", ports.join(", ")))
}

/// Describes a tightened admission.
pub fn tightening_text(AdmissionLimits { rate, effort, seconds }: AdmissionLimits) -> String {
    let time = format_seconds(seconds);
    format!("at most {rate} new clients a second, effort {effort} or more, for {time}")
}

/// Returns the instances of all services, each with its service.
pub fn instances_of(
    status: &FullStatus,
) -> impl Iterator<Item = (&ServiceStatus, &InstanceStatus)> {
    status.services.iter().flat_map(|service| std::iter::repeat(service).zip(&service.instances))
}

/// Returns the links to guards.
pub fn guard_links(links: &[LinkStatus]) -> impl Iterator<Item = &LinkStatus> {
    links.iter().filter(|link| link.purpose.as_deref() == Some("guard"))
}

/// Returns the name of an enum's variant in lower case, such as `draining`.
pub fn variant_name(variant: impl std::fmt::Debug) -> String {
    format!("{variant:?}").to_lowercase()
}

/// Returns the word for what runs an instance. [`Engine::Arti`] stands for any instance in this
/// process, so the word is that of the process's circuit engine.
pub fn engine_word(status: &FullStatus, engine: Engine) -> &str {
    match engine {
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

/// Formats a time in its largest unit: `12 min`.
pub fn format_seconds(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        7200..172_800 => format!("{} h", seconds / 3600),
        _ => format!("{} d", seconds / 86_400),
    }
}

/// Formats a number of bytes with a decimal prefix: `2.5 MB`.
pub fn format_bytes(bytes: u64) -> String {
    bytesize::ByteSize(bytes).display().si().to_string()
}
