//! Decides whether a new client gets through to one service. `rustbalance_node::health::serving`
//! reports the current faults to a [`ServingState`], and other components query that state:
//!
//! ```text
//!   faults now --> ServingState::note --+--> has_fault:  picks the next client's node
//!                                       +--> has_lasted: affects points and publishing
//!                                       '--> status:     feeds readiness, metrics, dashboard
//! ```
//!
//! A *step* is one thing that a client's connection needs: guards, introduction points, a backend
//! and so on. A *fault* is a step that fails. Each step has a delay. A fault *has lasted* once
//! every check during that delay has found it. A backend's restart or the loss of one link takes
//! less time, and so changes neither readiness nor a descriptor. A fault ends with the first check
//! that does not find it.
//!
//! A service begins as down. While it is down, faults count without their delay, so it comes up
//! only when a check finds that some clients get through.

use std::time::{Duration, Instant, SystemTime};

use rustbalance_status::{PortServingStatus, ServingLevel, ServingStatus, ServingStep};
use rustbalance_types::clock::rfc3339;

use crate::limits;

/// The clients that a fault stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultScope {
    /// All new clients.
    All,
    /// The clients of this virtual port.
    Port(u16),
    /// The clients of this machine's instances, while a remote instance or a slow backend still
    /// serves, or while memory is short. The service is not down, but the local instances leave
    /// their clients to others.
    Local,
    /// At most some clients, because another Tor stack or instance still serves. A fault that
    /// clients can cause has this scope too.
    Partial,
}

/// A step that fails at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServingFault {
    /// The step.
    pub step: ServingStep,
    /// The clients that are stopped.
    pub scope: FaultScope,
    /// The cause, as a sentence for the operator.
    pub cause: String,
}

/// A fault that has not ended, and when a check first found it.
#[derive(Clone, Debug)]
struct OpenFault {
    fault: ServingFault,
    since: Instant,
    has_lasted: bool,
}

/// Whether a new client gets through to one service, and if not, why.
#[derive(Clone, Debug, Default)]
pub struct ServingState {
    /// The faults of the last check, in the order of their steps.
    faults: Vec<OpenFault>,
    /// The first port of each of the service's port ranges.
    ports: Vec<u16>,
    level: ServingLevel,
    /// When the level or the first failing step last changed.
    changed_at: Option<SystemTime>,
}

/// Returns how long a fault of `step` has to last before it counts.
fn delay(step: ServingStep) -> Duration {
    Duration::from_millis(match step {
        ServingStep::Guards => limits::SERVING_GUARDS_MS,
        ServingStep::Points | ServingStep::Descriptor => limits::SERVING_POINTS_MS,
        ServingStep::Backend => limits::SERVING_BACKEND_MS,
        ServingStep::Memory => limits::SERVING_MEMORY_MS,
        _ => 0,
    })
}

impl ServingState {
    /// Records the `faults` of one check of a service that has these `ports`.
    pub fn note(
        &mut self,
        faults: Vec<ServingFault>,
        ports: Vec<u16>,
        now: Instant,
        wall: SystemTime,
    ) {
        let before = (self.level, self.first_step());
        let open = |fault: ServingFault| {
            let is_same = |open: &&OpenFault| {
                (open.fault.step, open.fault.scope) == (fault.step, fault.scope)
            };
            let since = self.faults.iter().find(is_same).map_or(now, |open| open.since);
            let has_lasted = now.saturating_duration_since(since) >= delay(fault.step);
            OpenFault { fault, since, has_lasted }
        };
        self.faults = faults.into_iter().map(open).collect();
        self.faults.sort_by_key(|open| open.fault.step);
        self.ports = ports;
        let was_down = self.level == ServingLevel::Down;
        self.level = if self.first_stopping(|open| open.has_lasted || was_down).is_some() {
            ServingLevel::Down
        } else if self.faults.iter().any(OpenFault::degrades) {
            ServingLevel::Degraded
        } else {
            ServingLevel::Up
        };
        if self.changed_at.is_none() || before != (self.level, self.first_step()) {
            self.changed_at = Some(wall);
        }
    }

    /// Whether all, some or no clients are served.
    pub fn level(&self) -> ServingLevel {
        self.level
    }

    /// Whether `step` fails now for the clients of at least one port.
    pub fn has_fault(&self, step: ServingStep) -> bool {
        self.of_step(step).next().is_some()
    }

    /// Whether `step` fails for the clients of at least one port, and that fault has lasted.
    pub fn has_lasted(&self, step: ServingStep) -> bool {
        self.of_step(step).any(|open| open.has_lasted)
    }

    /// Whether `step` fails for all clients, and that fault has lasted.
    pub fn stops_all(&self, step: ServingStep) -> bool {
        self.first_stopping(|open| open.has_lasted && open.fault.step == step).is_some()
    }

    /// Returns the state in the form of the status document.
    pub fn status(&self) -> ServingStatus {
        let mut status = ServingStatus::default();
        status.level = self.level;
        status.step = self.first_step();
        status.cause = status.step.map(|step| {
            let of_step = self.faults.iter().filter(|open| open.fault.step == step);
            Vec::from_iter(of_step.map(|open| open.fault.cause.as_str())).join("; ")
        });
        status.since = self.changed_at.map(rfc3339);
        status.ports = self.ports.iter().map(|port| self.port_status(*port)).collect();
        status
    }

    fn port_status(&self, port: u16) -> PortServingStatus {
        let is_counted = |open: &&OpenFault| open.has_lasted || self.level == ServingLevel::Down;
        let first = self.faults.iter().filter(is_counted).find(|open| open.stops(port));
        let mut status = PortServingStatus::default();
        status.port = port;
        status.step = first.map(|open| open.fault.step);
        status.cause = first.map(|open| open.fault.cause.clone());
        status
    }

    /// Returns the step that explains the level.
    fn first_step(&self) -> Option<ServingStep> {
        let first = match self.level {
            ServingLevel::Down => self.first_stopping(|_| true),
            _ => self.faults.iter().find(|open| open.degrades()),
        };
        first.map(|open| open.fault.step)
    }

    /// Considers the faults for which `is_counted` is true. If these faults together stop all
    /// clients, returns the first fault that contributes to that.
    fn first_stopping(&self, is_counted: impl Fn(&OpenFault) -> bool) -> Option<&OpenFault> {
        let counted = || self.faults.iter().filter(|open| is_counted(open));
        let is_closed =
            |port: &u16| counted().any(|open| open.fault.scope == FaultScope::Port(*port));
        let are_all_closed = self.ports.iter().all(is_closed);
        counted().find(|open| match open.fault.scope {
            FaultScope::All => true,
            FaultScope::Port(_) => are_all_closed,
            FaultScope::Local | FaultScope::Partial => false,
        })
    }

    /// Returns the faults of `step`, except those with the scope `Partial`.
    fn of_step(&self, step: ServingStep) -> impl Iterator<Item = &OpenFault> {
        let faults = self.faults.iter().filter(move |open| open.fault.step == step);
        faults.filter(|open| open.fault.scope != FaultScope::Partial)
    }
}

impl OpenFault {
    /// Whether the fault makes a service degraded. A fault of the backends or of memory does so at
    /// once, because clients are refused. A fault of the network has to last first, because a short
    /// one only delays clients.
    fn degrades(&self) -> bool {
        self.has_lasted || self.fault.step >= ServingStep::Backend
    }

    fn stops(&self, port: u16) -> bool {
        self.fault.scope == FaultScope::All || self.fault.scope == FaultScope::Port(port)
    }
}

#[cfg(test)]
mod tests;
