//! Describes a change of the published nodes: its kind, its reason, and the sentence that the log,
//! the commands and the dashboard show. `cluster::history` makes these events, and the status
//! document lists them. They decide nothing.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A change of the nodes whose introduction points the descriptors list. Displays as a sentence.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SelectionEvent {
    /// The time of the decision (RFC 3339, UTC).
    pub at: String,
    /// The kind of change.
    pub kind: SelectionEventKind,
    /// The reason that the deciding node has given.
    pub reason: SelectionReason,
    /// Roulette's epoch after the change.
    pub epoch: u64,
    /// The names of the nodes that have become published. For a draw, all nodes that were drawn.
    pub added: Vec<String>,
    /// The names of the nodes that are no longer published.
    pub removed: Vec<String>,
}

/// The kind of a [`SelectionEvent`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum SelectionEventKind {
    /// Roulette has drawn the nodes of a new epoch.
    Draw,
    /// A standby has taken a node's place, in a flood or on command.
    Swap,
    /// A standby has taken the place of a node that cannot serve.
    Replacement,
    /// More or fewer nodes are published than before.
    Resize,
    /// A kind that only a later release knows.
    #[default]
    #[serde(other)]
    Unknown,
}

/// The reason for a [`SelectionEvent`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum SelectionReason {
    /// The removed node was flooded.
    Flood,
    /// The operator has asked for the swap.
    Command,
    /// The removed nodes did not answer the leader.
    Silent,
    /// The removed nodes were stopped or evicted.
    Left,
    /// The removed nodes offered no introduction point.
    NoPoints,
    /// The removed nodes took no clients, or have failed in different ways.
    CannotServe,
    /// The previous epoch was over.
    EpochEnded,
    /// Roulette has started, or its level has changed.
    FirstDraw,
    /// The epoch had begun with too few nodes, and more have become ready.
    ShortDraw,
    /// Roulette is off, so the setting `standby` decides how many nodes are published.
    StandbyCount,
    /// The cluster is too small for standbys or for Roulette.
    TooFewNodes,
    /// A node of another release has decided, and has given no reason that this release knows.
    #[default]
    #[serde(other)]
    Unknown,
}

impl SelectionEvent {
    /// Returns the first half of the event's sentence: the change.
    fn change_text(&self) -> String {
        let added = name_list(&self.added);
        let removed = name_list(&self.removed);
        match self.kind {
            SelectionEventKind::Draw => format!("Roulette drew {added} for epoch {}", self.epoch),
            SelectionEventKind::Swap => format!("Hydra swapped {removed} for {added}"),
            _ if self.removed.is_empty() => format!("the cluster began to publish {added}"),
            _ if self.added.is_empty() => format!("the cluster stopped publishing {removed}"),
            _ => format!("{added} replaced {removed}"),
        }
    }

    /// Returns the second half of the event's sentence: the reason.
    fn reason_text(&self) -> String {
        let removed = name_list(&self.removed);
        match self.reason {
            SelectionReason::Flood => format!("{removed} was flooded"),
            SelectionReason::Command => "the operator asked for it".to_owned(),
            SelectionReason::Silent => format!("{removed} did not answer"),
            SelectionReason::Left => format!("{removed} had left the cluster"),
            SelectionReason::NoPoints => format!("{removed} had no introduction point"),
            SelectionReason::CannotServe => format!("{removed} could not serve clients"),
            SelectionReason::EpochEnded => "the previous epoch was over".to_owned(),
            SelectionReason::FirstDraw => "Roulette had started or changed its level".to_owned(),
            SelectionReason::ShortDraw => "the epoch had begun with too few nodes".to_owned(),
            SelectionReason::StandbyCount => {
                "without Roulette, it keeps the configured number of standbys".to_owned()
            }
            SelectionReason::TooFewNodes => "it had too few nodes to leave any out".to_owned(),
            SelectionReason::Unknown => {
                "the reason is unknown, because a node of another release decided".to_owned()
            }
        }
    }
}

impl fmt::Display for SelectionEvent {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.change_text(), self.reason_text())
    }
}

/// Joins `names`. They come from other machines, so control characters are escaped.
fn name_list(names: &[String]) -> String {
    names.join(", ").escape_debug().to_string()
}
