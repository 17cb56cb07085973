//! Refuses to take over from a release whose dialogue this one does not speak. The check comes
//! before the dialogue, so the old process notices nothing.

use std::path::Path;

use rustbalance_admin::client;

/// The major and minor version of the oldest release from which an upgrade works.
const OLDEST: [u64; 2] = [0, 6];

/// Checks the version of the process at the admin socket `path`. Passes if none answers. Blocks.
pub(super) fn check(path: &Path) -> Result<(), String> {
    let Ok(status) = client::status_of_any_version(path) else { return Ok(()) };
    status["version"].as_str().map_or(Ok(()), check_version)
}

fn check_version(version: &str) -> Result<(), String> {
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

#[cfg(test)]
mod tests {
    use super::check_version;

    #[test]
    fn the_oldest_process_that_upgrades_is_of_0_6_0() {
        assert!(check_version("0.5.0").is_err_and(|text| text.contains("needs 0.6.0 or later")));
        assert_eq!(["0.6.0", "0.10.1", "1.0.0"].map(check_version), [Ok(()), Ok(()), Ok(())]);
    }
}
