//! Chooses the state directory for a configuration that does not set `state_dir`. That directory
//! holds the keys, the admin socket and Tor's state.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use nix::unistd::{AccessFlags, access, geteuid};
pub use rustbalance_types::state_dir::SYSTEM_STATE_DIR;

/// Returns the default state directory, without creating it.
///
/// This is [`SYSTEM_STATE_DIR`] for root and for a user who may write to it. For other users it is
/// `rustbalance` in their XDG state directory (XDG Base Directory Specification 0.8).
pub fn default_state_dir() -> PathBuf {
    let system_dir = Path::new(SYSTEM_STATE_DIR);
    let may_use_system_dir = geteuid().is_root() || access(system_dir, AccessFlags::W_OK).is_ok();
    choose(may_use_system_dir, |name| std::env::var_os(name))
}

/// Chooses between the system-wide and the user's state directory. `environment` looks up an
/// environment variable; it is a parameter so that tests can replace it.
fn choose(may_use_system_dir: bool, environment: impl Fn(&str) -> Option<OsString>) -> PathBuf {
    let directory = |name| environment(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let user_dir = directory("XDG_STATE_HOME")
        .or_else(|| directory("HOME").map(|home| home.join(".local/state")));
    match user_dir {
        Some(user_dir) if !may_use_system_dir => user_dir.join("rustbalance"),
        _ => PathBuf::from(SYSTEM_STATE_DIR),
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::choose;

    #[test]
    fn the_system_comes_before_the_user_and_xdg_before_home() {
        let both = |name: &str| match name {
            "XDG_STATE_HOME" => Some("/home/a/state".into()),
            "HOME" => Some("/home/a".into()),
            _ => None,
        };
        let home = |name: &str| (name == "HOME").then(|| "/home/a".into());
        let relative = |_: &str| Some("state".into());
        assert_eq!(choose(true, both), Path::new("/var/lib/rustbalance"));
        assert_eq!(choose(false, both), Path::new("/home/a/state/rustbalance"));
        assert_eq!(choose(false, home), Path::new("/home/a/.local/state/rustbalance"));
        assert_eq!(choose(false, relative), Path::new("/var/lib/rustbalance"));
    }
}
