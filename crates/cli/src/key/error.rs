//! Converts errors about key files into the messages that `rustbalance key` prints.

use rustbalance_vault::KeyError;

/// Returns an error with the same message but without a source. The message already contains the
/// source's text, which would otherwise be printed twice.
pub(super) fn one_line(error: KeyError) -> anyhow::Error {
    anyhow::Error::msg(error.to_string())
}
