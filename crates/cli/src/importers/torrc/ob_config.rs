//! Reads the file `ob_config` in the `HiddenServiceDir` of an OnionBalance instance. It has the
//! syntax of a torrc, and one option: `MasterOnionAddress`, once for each address.

use std::path::Path;

use rustbalance_vault::OnionAddress;

use super::include::read_text;
use super::syntax;
use crate::importers::escape::printable_path;
use crate::limits::TORRC_BYTES_MAX;

const OPTION: &str = "MasterOnionAddress";

/// Returns the master addresses of the instance in `directory`: at least one, and each once.
///
/// # Errors
/// A problem in the form `reason; fix`. It never quotes the file, which may be anything.
pub(super) fn master_addresses(directory: &Path) -> Result<Vec<String>, String> {
    let file = directory.join("ob_config");
    let label = printable_path(&file);
    let (text, bytes) = read_text(&file, TORRC_BYTES_MAX).map_err(|error| {
        format!(
            "cannot read {label} ({error}), which names the master address; import where that \
             file is, as root or as tor's user"
        )
    })?;
    if bytes > TORRC_BYTES_MAX {
        return Err(format!("{label} is too large; keep only its {OPTION} lines"));
    }
    let entries =
        syntax::entries(&text).map_err(|(line, error)| format!("{label}:{line}: {error}"))?;
    let mut masters = Vec::new();
    for entry in entries {
        let wrong = |problem: &str| format!("{label}:{}: {problem}", entry.line);
        if !entry.name.eq_ignore_ascii_case(OPTION) {
            return Err(wrong(&format!("this file has no other option; write {OPTION}")));
        }
        let master = entry.value.parse::<OnionAddress>().map_err(|_| {
            wrong("this is no onion address; write the one that OnionBalance publishes")
        })?;
        if !masters.contains(&master) {
            masters.push(master);
        }
    }
    if masters.is_empty() {
        return Err(format!("{label} has no {OPTION}; write the address that OnionBalance has"));
    }
    Ok(masters.iter().map(ToString::to_string).collect())
}
