//! Refuses to take over from a release whose dialogue this one does not speak. The check comes
//! before the dialogue, so the old process notices nothing.

use std::path::Path;

use rustbalance_admin::client;

/// The major and minor version of the oldest release from which an upgrade works.
const OLDEST: [u64; 2] = [0, 5];

/// Checks the version of the process at the admin socket `path`. Passes if none answers. Blocks.
pub(super) fn check(path: &Path) -> Result<(), String> {
    let Ok(status) = client::status_of_any_version(path) else { return Ok(()) };
    let Some(version) = status["version"].as_str() else { return Ok(()) };
    if version.split('.').map_while(|number| number.parse::<u64>().ok()).ge(OLDEST) {
        return Ok(());
    }
    let [major, minor] = OLDEST;
    Err(format!(
        "the running process has version {}, and goes on; an upgrade needs {major}.{minor}.0 or \
         later, so upgrade it to that version first, or stop it and start this one",
        version.escape_debug()
    ))
}
