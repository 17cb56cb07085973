//! Converts the vault's errors for `rustbalance key`.

use rustbalance_vault::KeyError;

/// Drops the error's source, which its message already contains, so that it is not printed twice.
pub(super) fn one_line(error: KeyError) -> anyhow::Error {
    anyhow::Error::msg(error.to_string())
}
