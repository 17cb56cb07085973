//! A master key that stays away from the node, and credentials that are derived from it for the
//! lab's time periods.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use rustbalance_lab::Lab;

/// As many periods as there may be.
pub const MANY: &str = "366";

/// `rustbalance key ...`: what it prints.
pub fn key(arguments: &[&str]) -> String {
    let mut command = Command::new(crate::binary());
    let output = command.arg("key").args(arguments).output().expect("the binary was built");
    let text = |bytes| String::from_utf8(bytes).expect("UTF-8");
    assert!(output.status.success(), "{arguments:?}: {}", text(output.stderr));
    text(output.stdout)
}

/// A master key that stays where it is, and what is derived from it.
pub struct Master {
    /// Its directory.
    offline: tempfile::TempDir,
    /// The length of the lab's time periods.
    period_minutes: u64,
}

impl Master {
    /// A new one.
    pub fn new(lab: &Lab) -> Master {
        let offline = tempfile::tempdir().expect("a temporary directory");
        key(&["new", &offline.path().join("master.key").display().to_string()]);
        Master { offline, period_minutes: lab.period().as_secs() / 60 }
    }

    /// Credentials for so many periods, from a time on.
    pub fn derive(&self, name: &str, periods: &str, from: SystemTime) -> PathBuf {
        let [key_file, file] = ["master.key", name].map(|name| self.offline.path().join(name));
        let [key_path, path] = [&key_file, &file].map(|path| path.display().to_string());
        let from = humantime::format_rfc3339_seconds(from).to_string();
        let mut arguments = vec!["derive", &key_path, &path, "--periods", periods, "--from", &from];
        let [length, offset] = [1, 2].map(|part| (self.period_minutes / part).to_string());
        arguments.extend(["--period-minutes", &length, "--offset-minutes", &offset]);
        key(&arguments);
        file
    }
}

/// Put a file of credentials in the place of another.
pub fn put(from: &Path, to: &Path) {
    let new = to.with_extension("new");
    std::fs::copy(from, &new).expect("it can be copied, with its mode");
    std::fs::rename(new, to).expect("it can be renamed");
}
