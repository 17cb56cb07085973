//! The roles of a rough network's relays, and the state that gives them to a service.

use std::path::Path;

use anyhow::Result;

use super::{Machine, Rough, RoughOptions, RoughRelay};
use crate::assignment::Assignment;
use crate::network::AUTHORITIES;
use crate::{OnionService, OnionServiceSpec};

/// The part that a relay plays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// An authority, and otherwise as [`Role::Common`].
    Authority,
    /// Any hop of a client, an introduction point, or a hop behind a service's vanguards.
    Common,
    /// A service's guard.
    Guard,
    /// A service's third primary guard.
    SpareGuard,
    /// A service's second hop.
    Layer2,
    /// A service's third hop.
    Layer3,
    /// Only an HSDir.
    HsDir,
    /// A guard of one service that does not share [`Role::Guard`].
    FurtherGuard,
}

impl Role {
    /// All roles, in the order of the relays.
    pub(super) const ALL: [Role; 8] = [
        Role::Authority,
        Role::Common,
        Role::Guard,
        Role::SpareGuard,
        Role::Layer2,
        Role::Layer3,
        Role::HsDir,
        Role::FurtherGuard,
    ];

    /// Returns the number of relays. The layers have the sizes of full vanguards.
    pub(super) fn count(self, options: RoughOptions) -> usize {
        match self {
            Role::Authority => AUTHORITIES,
            Role::Common => 6,
            Role::Guard => 2,
            Role::SpareGuard | Role::HsDir => 1,
            Role::Layer2 => 4,
            Role::Layer3 => 8,
            Role::FurtherGuard => 2 * options.further_guard_pairs,
        }
    }

    /// Returns the nickname of a relay, which is counted from 0 within its role.
    pub(super) fn nickname(self, number: usize) -> String {
        let name = match self {
            Role::Authority => "auth",
            Role::Common => "relay",
            Role::Guard => "guard",
            Role::SpareGuard => "spare",
            Role::Layer2 => "second",
            Role::Layer3 => "third",
            Role::HsDir => "hsdir",
            Role::FurtherGuard => "further",
        };
        format!("{name}{number}")
    }

    /// Returns whether paths that are drawn by weight have such relays.
    pub(super) fn is_common(self) -> bool {
        matches!(self, Role::Authority | Role::Common)
    }
}

impl Rough {
    /// Writes the guards and vanguards into the state directory of a RustBalance that has not run
    /// yet. The directory is made if it is missing.
    ///
    /// # Errors
    /// When the files cannot be written.
    pub fn assign_roles(&self, state_dir: &Path) -> Result<()> {
        self.assign_roles_with(state_dir, &Vec::from_iter(self.vanguards(2)))
    }

    /// As [`Rough::assign_roles`], with these relays as the second layer.
    ///
    /// # Errors
    /// When the files cannot be written.
    pub fn assign_roles_with(&self, state_dir: &Path, second: &[&RoughRelay]) -> Result<()> {
        let assignment = self.assignment(self.guards(), second, self.vanguards(3));
        assignment.write_state(&self.lab, state_dir, 0)
    }

    /// As [`Rough::assign_roles`], with these two guards.
    ///
    /// # Errors
    /// When the files cannot be written.
    pub fn assign_roles_behind(&self, state_dir: &Path, guards: &[RoughRelay]) -> Result<()> {
        let second = Vec::from_iter(self.vanguards(2));
        self.assignment(guards, &second, self.vanguards(3)).write_state(&self.lab, state_dir, 0)
    }

    /// Starts a C tor service with the same guards and vanguards. It learns its circuit build
    /// timeout, as on the public network.
    ///
    /// # Errors
    /// When it does not start.
    pub fn c_tor(&self, machine: &Machine, ports: Vec<(u16, String)>) -> Result<OnionService> {
        self.c_tor_with(machine, ports, &Vec::from_iter(self.vanguards(2)), self.vanguards(3))
    }

    /// As [`Rough::c_tor`], with these layers of vanguards. Without a third layer, its paths are
    /// those of vanguards lite.
    ///
    /// # Errors
    /// When it does not start.
    pub fn c_tor_with(
        &self,
        machine: &Machine,
        ports: Vec<(u16, String)>,
        second: &[&RoughRelay],
        third: &[RoughRelay],
    ) -> Result<OnionService> {
        self.start_c_tor(machine, ports, &self.assignment(self.guards(), second, third))
    }

    /// As [`Rough::c_tor`], with these two guards and the paths of vanguards lite.
    ///
    /// # Errors
    /// When it does not start.
    pub fn c_tor_behind(
        &self,
        machine: &Machine,
        ports: Vec<(u16, String)>,
        guards: &[RoughRelay],
    ) -> Result<OnionService> {
        let second = Vec::from_iter(self.vanguards(2));
        self.start_c_tor(machine, ports, &self.assignment(guards, &second, &[]))
    }

    fn start_c_tor(
        &self,
        machine: &Machine,
        ports: Vec<(u16, String)>,
        assignment: &Assignment,
    ) -> Result<OnionService> {
        let extra = format!("LearnCircuitBuildTimeout 1\n{}", assignment.torrc());
        let spec = OnionServiceSpec { ports, vanguards_lite: true, extra };
        machine.lab.onion_service_with_state(&spec, Some(&assignment.c_tor_state(&self.lab)?))
    }

    fn assignment(
        &self,
        guards: &[RoughRelay],
        second: &[&RoughRelay],
        third: &[RoughRelay],
    ) -> Assignment {
        let plain = |relay: &RoughRelay| relay.relay.clone();
        Assignment {
            guards: guards.iter().chain([self.spare_guard()]).map(plain).collect(),
            second: second.iter().copied().map(plain).collect(),
            third: third.iter().map(plain).collect(),
        }
    }
}
