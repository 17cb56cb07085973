//! Gives the reply to "What limits it?". Does no I/O.
//!
//! A slow step makes every later one look slow, so the steps are tried in the order of a client's
//! way out: the core, the links, the relays beyond them. A flood can exhaust any of these, and then
//! takes the blame. The backend is measured apart from them, and comes last.

use rustbalance_status::view::ShownBackendState;
use rustbalance_status::{
    BackendStatus, Bottleneck, BottleneckStatus, CapacityLimit, FullStatus, HydraState, ServingStep,
};

use super::history::{Counted, Evidence, Fraction};
use super::links::{self, LinkTrouble, UplinkDirection};
use crate::limits::bottleneck as limits;

/// How this process could get more from its cores, and from its relays.
#[derive(Clone, Debug, Default)]
pub(crate) struct CapacityAdvice {
    pub(crate) cores: String,
    pub(crate) relays: String,
}

/// Returns the diagnosis, without its time. The counts come from `evidence`, and the states of the
/// moment from `status`.
pub(super) fn judge(
    evidence: &Evidence,
    status: &FullStatus,
    advice: &CapacityAdvice,
) -> BottleneckStatus {
    let backend = backend(evidence, status);
    let found = [
        core(evidence, status, advice),
        links(evidence, advice),
        admission(evidence, status),
        relays(evidence, status, advice),
    ];
    let in_tor = found.into_iter().flatten().next();
    let in_tor = in_tor.map(|found| flood_behind(&found, evidence).unwrap_or(found));
    let in_tor = in_tor.filter(|found| found.cause.is_found() || backend.is_none());
    match (in_tor, backend) {
        (Some(mut found), Some(backend)) => {
            found.evidence += &format!("; besides, {}", backend.evidence);
            found
        }
        (Some(found), None) | (None, Some(found)) => found,
        (None, None) => without_cause(status, advice),
    }
}

fn diagnosis(cause: Bottleneck, evidence: impl Into<String>, advice: &str) -> BottleneckStatus {
    let mut diagnosis = BottleneckStatus::default();
    diagnosis.cause = cause;
    diagnosis.evidence = evidence.into();
    diagnosis.advice = (!advice.is_empty()).then(|| advice.to_owned());
    diagnosis
}

/// Whether a share is more than the chance of a few clients.
fn is_marked(share: Fraction, percent: u64) -> bool {
    share.part >= limits::EVENTS_MIN && share.reaches(percent)
}

fn core(
    evidence: &Evidence,
    status: &FullStatus,
    advice: &CapacityAdvice,
) -> Option<BottleneckStatus> {
    const STARVED: &str = "look for a CPU quota, or for another program on its CPU";
    status.cores.iter().find_map(|core| {
        let number = core.core?;
        let count = |counted: fn(u16) -> Counted| evidence.count(counted(number));
        let busy = Fraction::of(count(Counted::BusyMs), evidence.span.as_millis() as u64);
        let late = Fraction::of(count(Counted::LateTasks), count(Counted::TimedTasks));
        let has_cpu = status.capacity.as_ref().and_then(|capacity| capacity.cores_used_percent);
        let advice = if has_cpu >= Some(limits::HALF_PERCENT) { &advice.cores } else { STARVED };
        let text = if busy.reaches(limits::BUSY_PERCENT) {
            format!("core {number} has work {}% of the time", busy.percent())
        } else if is_marked(late, limits::SOME_PERCENT) {
            let (percent, ms) = (late.percent(), limits::LAG_MS);
            format!("{percent}% of the tasks of core {number} wait over {ms} ms to run")
        } else if core.waiting_ms >= limits::SLOW_MS {
            format!("core {number} has run nothing for {} s", core.waiting_ms / 1000)
        } else {
            return None;
        };
        Some(diagnosis(Bottleneck::Core, text, advice))
    })
}

fn links(evidence: &Evidence, advice: &CapacityAdvice) -> Option<BottleneckStatus> {
    let are_rendezvous_slow = is_marked(evidence.slow_rendezvous_now(), limits::SOME_PERCENT);
    let Some(trouble) = links::trouble(evidence, are_rendezvous_slow) else {
        return refusals(evidence);
    };
    Some(match trouble {
        LinkTrouble::Uplink(UplinkDirection::Sending, text) => {
            let advice = "add bandwidth for sending or a node, or make the pages smaller";
            diagnosis(Bottleneck::Uplink, text, advice)
        }
        LinkTrouble::Uplink(UplinkDirection::Receiving, text) => {
            let advice = "add bandwidth for receiving or a node, or limit the size of uploads";
            diagnosis(Bottleneck::Uplink, text, advice)
        }
        LinkTrouble::Relay { is_direct: false, evidence } => {
            diagnosis(Bottleneck::Guard, evidence, &format!("if it lasts, {}", advice.relays))
        }
        LinkTrouble::Relay { is_direct: true, evidence } => {
            diagnosis(Bottleneck::Relays, evidence, "wait, since the clients choose these relays")
        }
        LinkTrouble::Unknown(text) => {
            let advice = "compare the machine's traffic with the rate of its uplink";
            diagnosis(Bottleneck::Undecided, text, advice)
        }
    })
}

fn refusals(evidence: &Evidence) -> Option<BottleneckStatus> {
    let refused = evidence.count(Counted::CreatesRefused);
    let accepted: u64 = evidence.links.values().map(|link| link.samples.creates).sum();
    let throttled = evidence.count(Counted::Throttled);
    let is_refusing = is_marked(Fraction::of(refused, refused + accepted), limits::SOME_PERCENT);
    (is_refusing || throttled >= limits::EVENTS_MIN).then(|| {
        let text =
            format!("guards refused {refused} circuits, and {throttled} clients were held back");
        diagnosis(Bottleneck::Guard, text, "look for another Tor process on this IP address")
    })
}

/// Finds more introductions than the queues, the memory or Hydra's detector put up with.
fn admission(evidence: &Evidence, status: &FullStatus) -> Option<BottleneckStatus> {
    let introductions = evidence.count(Counted::Introductions);
    let dropped = Fraction::of(evidence.count(Counted::Dropped), introductions);
    if status.memory.refusing {
        let text = "new clients are refused because memory is short";
        return Some(diagnosis(Bottleneck::Undecided, text, "raise memory_max, and restart"));
    }
    if status.open_files.is_some_and(|files| files.refusing) {
        let text = "streams are refused because the limit of open files is reached";
        return Some(diagnosis(Bottleneck::Undecided, text, "raise LimitNOFILE, or `ulimit -n`"));
    }
    if is_marked(dropped, limits::DROPPED_PERCENT) {
        let text = format!("{}% of the introductions are dropped", dropped.percent());
        return Some(flood(text));
    }
    let is_detected = status.services.iter().any(|each| each.hydra.state != HydraState::Calm);
    is_detected.then(|| flood("an instance gets far more introductions than usual".to_owned()))
}

fn flood(evidence: String) -> BottleneckStatus {
    diagnosis(Bottleneck::Flood, evidence, "follow the runbook \"The service is under attack\"")
}

/// Returns the diagnosis of a flood, if one has caused what was `found`.
fn flood_behind(found: &BottleneckStatus, evidence: &Evidence) -> Option<BottleneckStatus> {
    let count = |counted| evidence.count(counted);
    let introductions = count(Counted::Introductions);
    let rate = introductions / evidence.span.as_secs().max(1);
    let useful = Fraction::of(count(Counted::Streams), introductions);
    // The clients of a crowd introduce themselves again and again too, but answers fill its links.
    let is_crowd = matches!(found.cause, Bottleneck::Uplink | Bottleneck::Guard)
        && Fraction::of(count(Counted::PayloadBytes), count(Counted::LinkBytes))
            .reaches(limits::MOST_PERCENT);
    (rate >= limits::FLOOD_RATE_MIN && !useful.reaches(limits::SOME_PERCENT) && !is_crowd).then(
        || {
            let percent = useful.percent();
            let cause = format!("{rate} introductions a second, and {percent}% as many requests");
            flood(format!("{cause}; {}", found.evidence))
        },
    )
}

fn relays(
    evidence: &Evidence,
    status: &FullStatus,
    advice: &CapacityAdvice,
) -> Option<BottleneckStatus> {
    // Without a guard every rendezvous fails, and nothing is known of the relays beyond it.
    if status.stacks.iter().any(|stack| stack.step.is_some()) {
        return None;
    }
    let text = |Fraction { part, whole }| {
        format!("{part} of {whole} rendezvous failed or took over {} s", limits::SLOW_MS / 1000)
    };
    if is_marked(evidence.slow_rendezvous, limits::THIRD_PERCENT) {
        let advice = format!("if it lasts, {}", advice.relays);
        return Some(diagnosis(Bottleneck::Relays, text(evidence.slow_rendezvous), &advice));
    }
    let slow = evidence.slow_rendezvous_now();
    let advice = "look again in half a minute, since another cause has only just ended";
    is_marked(slow, limits::THIRD_PERCENT)
        .then(|| diagnosis(Bottleneck::Undecided, text(slow), advice))
}

fn backend(evidence: &Evidence, status: &FullStatus) -> Option<BottleneckStatus> {
    const ADVICE: &str = "find it with `rustbalance backend list`, and read its own log";
    let backends = || status.services.iter().flat_map(|service| &service.backends);
    let is_in = |backend: &BackendStatus, state| ShownBackendState::of(backend) == state;
    // Backends that the operator has drained, or put into maintenance, limit nothing.
    let has_dead_port = status.services.iter().any(|service| {
        let dead =
            service.serving.ports.iter().filter(|port| port.step == Some(ServingStep::Backend));
        dead.map(|port| port.port).any(|port| {
            let mut of_port = service.backends.iter().filter(|each| each.virtual_port == port);
            of_port.any(|backend| is_in(backend, ShownBackendState::Down))
        })
    });
    let Fraction { part, whole } = evidence.late_requests;
    let text = if has_dead_port {
        "a port has no backend that is up".to_owned()
    } else if let Some(queued @ 1..) = backends().map(|backend| backend.queued).max() {
        let text = format!("{queued} streams wait for a free backend");
        return Some(diagnosis(
            Bottleneck::Backend,
            text,
            "add a backend, or raise connections_max",
        ));
    } else if is_marked(evidence.late_requests, limits::SOME_PERCENT) {
        let seconds = limits::SLOW_MS / 1000;
        format!("{} of {whole} requests waited over {seconds} s for their backend", part.min(whole))
    } else if is_marked(evidence.unanswered, limits::HALF_PERCENT) {
        let Fraction { part, whole } = evidence.unanswered;
        format!("{part} of {whole} requests ended without an answer")
    } else if backends().any(|backend| is_in(backend, ShownBackendState::Silent)) {
        "a backend accepts connections and does not answer".to_owned()
    } else if backends().any(|backend| is_in(backend, ShownBackendState::Slow)) {
        "a backend does not pass its checks in time".to_owned()
    } else {
        return None;
    };
    Some(diagnosis(Bottleneck::Backend, text, ADVICE))
}

/// Returns the diagnosis if nothing that we measure is slow.
fn without_cause(status: &FullStatus, advice: &CapacityAdvice) -> BottleneckStatus {
    let undecided = |evidence, advice| diagnosis(Bottleneck::Undecided, evidence, advice);
    if status.services.iter().any(|service| !service.serving.serves()) {
        return undecided("a service cannot be reached", "run `rustbalance status --ready`");
    }
    let Some(capacity) = &status.capacity else {
        return undecided("no backend is slow, and other programs' links are not measured", "");
    };
    let advice = capacity.limit.map(|limit| match limit {
        CapacityLimit::Cores => format!("for more room, {}", advice.cores),
        _ => format!("for more room, {}", advice.relays),
    });
    diagnosis(Bottleneck::Nothing, "no client waits long", &advice.unwrap_or_default())
}
