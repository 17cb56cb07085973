//! Replaces `setup.rs` in a build without the feature `cluster`, which cannot be a node.

use std::process::ExitCode;

use anyhow::bail;
use rustbalance_status::FullStatus;

use crate::args::Target;
use crate::cluster::args::{InitArgs, JoinArgs};

const REFUSAL: &str = "this program was built without the feature `cluster`";

/// Returns `None`: only a running process can answer.
pub(super) fn identity(_: &Target) -> Option<ExitCode> {
    None
}

/// Refuses.
pub(super) fn init(_: &InitArgs, _: &Target, _: &str) -> anyhow::Result<()> {
    bail!(REFUSAL)
}

/// Refuses.
pub(super) fn join(_: &str, _: &JoinArgs, _: &Target) -> anyhow::Result<FullStatus> {
    bail!(REFUSAL)
}

/// Does nothing: this build knows no unit.
pub(super) fn disable_unit(_: &Target) -> anyhow::Result<()> {
    Ok(())
}

/// Does nothing: this build knows no unit.
pub(super) fn warn_of_disabled_unit(_: &Target) {}

/// Returns `false`: this build reads no ticket, so only an empty line ends one.
pub(super) fn is_whole_ticket(_: &str) -> bool {
    false
}
