//! Whether the process runs with the configuration that it was last given.

use rustbalance_types::text::escape_control;
use serde::{Deserialize, Serialize};

/// What the reloads have left unapplied. A restart or an upgrade begins with no field set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ReloadStatus {
    /// When the last reload was refused (RFC 3339, UTC); `None` if it has succeeded.
    pub failed_at: Option<String>,
    /// The first reason for that refusal.
    pub problem: Option<String>,
    /// The keys that a reload has changed, and that take effect only at the next start.
    pub needs_restart: Vec<String>,
    /// The services whose new settings are not on the HSDirs yet.
    pub unpublished: Vec<String>,
}

impl ReloadStatus {
    /// Returns a sentence for a failed reload, and one for a pending restart.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let failure = self.failed_at.as_ref().map(|at| {
            let problem = self.problem.as_deref().unwrap_or("see the log");
            format!("the reload at {at} failed: {}", escape_control(problem))
        });
        let restart = (!self.needs_restart.is_empty())
            .then(|| format!("restart or upgrade to apply {}", self.needs_restart.join(", ")));
        failure.into_iter().chain(restart).collect()
    }
}
