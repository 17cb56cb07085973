//! A master key that stays away from the node, and credentials that are derived from it for the
//! lab's time periods.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use kit::{Lab, Place};

/// As many periods as there may be.
pub const MANY: &str = "366";

/// A master key that stays where it is, and what is derived from it.
pub struct Master {
    /// Has `master.key`.
    pub offline: Place,
    /// The length of the lab's time periods.
    period_minutes: u64,
}

impl Master {
    /// A new one.
    pub fn new(lab: &Lab) -> Master {
        let offline = Place::new();
        offline.rustbalance("key new master.key").ok();
        Master { offline, period_minutes: lab.period().as_secs() / 60 }
    }

    /// Credentials for so many periods, from a time on.
    pub fn derive(&self, name: &str, periods: &str, from: SystemTime) -> PathBuf {
        let from = humantime::format_rfc3339_seconds(from);
        let minutes = self.period_minutes;
        let derive = format!(
            "key derive master.key {name} --periods {periods} --from {from} \
             --period-minutes {minutes} --offset-minutes {}",
            minutes / 2
        );
        self.offline.rustbalance(derive).ok();
        self.offline.path(name)
    }
}

/// Put a file of credentials in the place of another.
pub fn put(from: &Path, to: &Path) {
    let new = to.with_extension("new");
    std::fs::copy(from, &new).expect("the file can be copied, with its mode");
    std::fs::rename(new, to).expect("the copy can be renamed");
}
