//! The process's bootstrap progress and network liveness, as control-spec, section 5.5, defines
//! them. `info` answers `GETINFO` from this state, and each change of the state causes an event.

use crate::event::ControlEvent;

/// The state of the process's connection to the Tor network.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NetworkState {
    /// The bootstrap progress in percent. It is 100 once services can be published.
    pub bootstrap_percent: u8,
    /// Whether there is a Tor directory, and a guard that builds circuits.
    pub is_live: bool,
}

impl NetworkState {
    /// Returns the events that tell a controller of the change from `before`.
    pub fn events_since(self, before: NetworkState) -> Vec<ControlEvent> {
        let mut events = Vec::new();
        if self.is_live != before.is_live {
            events.push(ControlEvent::Liveness(self.is_live));
        }
        if self.bootstrap_percent != before.bootstrap_percent {
            events.push(ControlEvent::Bootstrap(self.bootstrap_percent));
        }
        if self.builds_circuits() != before.builds_circuits() {
            events.push(ControlEvent::Circuits(self.builds_circuits()));
        }
        events
    }

    pub(crate) fn is_bootstrapped(self) -> bool {
        self.bootstrap_percent == 100
    }

    pub(crate) fn builds_circuits(self) -> bool {
        self.is_bootstrapped() && self.is_live
    }
}
