//! Gives a service its guards and vanguards by writing them into its state before its first start.
//! The service keeps its default configuration, and is free to dial other relays.

use std::fmt::Write as _;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result};
use serde_json::{Value, json};

use crate::{Lab, Relay};

/// How long a service keeps the vanguards that it was given: the longest life of a third hop.
const VANGUARD_LIFE: Duration = Duration::from_secs(48 * 3600);

/// The relays of one Tor client: a stack of RustBalance, or a C tor daemon.
#[derive(Clone, Debug)]
pub struct Assignment {
    /// The guards, in the order in which they are used.
    pub guards: Vec<Relay>,
    /// The second layer of vanguards.
    pub second: Vec<Relay>,
    /// The third layer; empty for a C tor with vanguards lite.
    pub third: Vec<Relay>,
}

impl Assignment {
    /// Writes the relays of a `stack` into RustBalance's state directory, which is made if it is
    /// missing.
    ///
    /// # Errors
    /// When the files cannot be written.
    pub fn write_state(&self, lab: &Lab, state_dir: &Path, stack: usize) -> Result<()> {
        let name = if stack == 0 { "state".to_owned() } else { format!("state-{stack}") };
        let dir = state_dir.join("arti").join(name).join("state");
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
        let id = |relay: &Relay| json!({ "ed25519": relay.ed25519, "rsa": relay.fingerprint });
        let since = consensus_date(lab)? + "Z";
        let guard = |relay: &Relay| {
            json!({
                "id": id(relay), "orports": relay.or_addresses(), "added_at": since,
                "added_by": null, "disabled": null, "confirmed_at": since, "unlisted_since": null,
            })
        };
        let sample: Vec<Value> = self.guards.iter().map(guard).collect();
        let confirmed: Vec<Value> = self.guards.iter().map(id).collect();
        let guards = json!({
            "default": { "guards": sample, "confirmed": confirmed },
            "restricted": { "guards": [], "confirmed": [] },
        });
        std::fs::write(dir.join("guards.json"), guards.to_string())?;
        let until = SystemTime::now() + VANGUARD_LIFE;
        let [second, third] = [&self.second, &self.third].map(|layer| {
            Vec::from_iter(layer.iter().map(|relay| json!({ "id": id(relay), "when": until })))
        });
        let vanguards = json!({ "l2_vanguards": second, "l3_vanguards": third });
        Ok(std::fs::write(dir.join("vanguards.json"), vanguards.to_string())?)
    }

    /// Returns C tor's file `state` with these guards.
    pub(crate) fn c_tor_state(&self, lab: &Lab) -> Result<String> {
        let since = consensus_date(lab)?;
        let mut state = String::new();
        for (index, guard) in self.guards.iter().enumerate() {
            writeln!(
                state,
                "Guard in=default rsa_id={} nickname={} sampled_on={since} sampled_idx={index} \
                 listed=1 confirmed_on={since} confirmed_idx={index}",
                guard.fingerprint, guard.nickname
            )?;
        }
        Ok(state)
    }

    /// Returns the lines of a torrc with these vanguards.
    pub(crate) fn torrc(&self) -> String {
        let mut lines = format!("HSLayer2Nodes {}", fingerprints(&self.second));
        if !self.third.is_empty() {
            lines.push_str(&format!("\nHSLayer3Nodes {}", fingerprints(&self.third)));
        }
        lines
    }
}

/// Returns relays as a list for a torrc.
pub(crate) fn fingerprints<'a>(relays: impl IntoIterator<Item = &'a Relay>) -> String {
    relays.into_iter().map(|relay| relay.fingerprint.as_str()).collect::<Vec<_>>().join(",")
}

/// Returns the beginning of the consensus, as `2026-01-31T12:00:00`.
fn consensus_date(lab: &Lab) -> Result<String> {
    let consensus = lab.consensus()?;
    let date = consensus.lines().find_map(|line| line.strip_prefix("valid-after "));
    Ok(date.context("the consensus has no date")?.replace(' ', "T"))
}
