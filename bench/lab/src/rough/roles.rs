//! The roles of a rough network's relays, and the state that gives them to a service.

use std::fmt::Write as _;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result};
use serde_json::{Value, json};

use super::{Machine, Rough, RoughRelay};
use crate::network::AUTHORITIES;
use crate::{OnionService, OnionServiceSpec};

/// How long a service keeps the vanguards that it was given: the longest life of a third hop.
const VANGUARD_LIFE: Duration = Duration::from_secs(48 * 3600);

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
}

impl Role {
    /// All roles, in the order of the relays.
    pub(super) const ALL: [Role; 7] = [
        Role::Authority,
        Role::Common,
        Role::Guard,
        Role::SpareGuard,
        Role::Layer2,
        Role::Layer3,
        Role::HsDir,
    ];

    /// Returns the number of relays. The layers have the sizes of full vanguards.
    pub(super) fn count(self) -> usize {
        match self {
            Role::Authority => AUTHORITIES,
            Role::Common => 6,
            Role::Guard => 2,
            Role::SpareGuard | Role::HsDir => 1,
            Role::Layer2 => 4,
            Role::Layer3 => 8,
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
        let dir = state_dir.join("arti/state/state");
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
        let id = |relay: &RoughRelay| json!({ "ed25519": relay.ed25519, "rsa": relay.fingerprint });
        let since = self.consensus_date()? + "Z";
        let guard = |relay: &RoughRelay| {
            json!({
                "id": id(relay), "orports": relay.or_addresses(), "added_at": since,
                "added_by": null, "disabled": null, "confirmed_at": since, "unlisted_since": null,
            })
        };
        let sample: Vec<Value> = self.all_guards().map(guard).collect();
        let confirmed: Vec<Value> = self.all_guards().map(id).collect();
        let guards = json!({
            "default": { "guards": sample, "confirmed": confirmed },
            "restricted": { "guards": [], "confirmed": [] },
        });
        std::fs::write(dir.join("guards.json"), guards.to_string())?;
        let until = SystemTime::now() + VANGUARD_LIFE;
        let vanguard = |relay| json!({ "id": id(relay), "when": until });
        let second = Vec::from_iter(second.iter().copied().map(vanguard));
        let third = Vec::from_iter(self.vanguards(3).iter().map(vanguard));
        let vanguards = json!({ "l2_vanguards": second, "l3_vanguards": third });
        Ok(std::fs::write(dir.join("vanguards.json"), vanguards.to_string())?)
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
        let since = self.consensus_date()?;
        let mut state = String::new();
        for (index, guard) in self.all_guards().enumerate() {
            writeln!(
                state,
                "Guard in=default rsa_id={} nickname={} sampled_on={since} sampled_idx={index} \
                 listed=1 confirmed_on={since} confirmed_idx={index}",
                guard.fingerprint, guard.nickname
            )?;
        }
        let mut extra = format!(
            "LearnCircuitBuildTimeout 1\nHSLayer2Nodes {}",
            fingerprints(second.iter().copied())
        );
        if !third.is_empty() {
            write!(extra, "\nHSLayer3Nodes {}", fingerprints(third))?;
        }
        let spec = OnionServiceSpec { ports, vanguards_lite: true, extra };
        machine.lab.onion_service_with_state(&spec, Some(&state))
    }

    /// Returns the beginning of the consensus, as `2026-01-31T12:00:00`.
    fn consensus_date(&self) -> Result<String> {
        let consensus = self.lab.consensus()?;
        let date = consensus.lines().find_map(|line| line.strip_prefix("valid-after "));
        Ok(date.context("the consensus has no date")?.replace(' ', "T"))
    }
}

/// Returns relays as a list for a torrc.
pub(super) fn fingerprints<'a>(relays: impl IntoIterator<Item = &'a RoughRelay>) -> String {
    relays.into_iter().map(|relay| relay.fingerprint.as_str()).collect::<Vec<_>>().join(",")
}
