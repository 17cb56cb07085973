//! Finds the configuration line that sets a sysctl at boot, so that `tune` does not override the
//! administrator's own value. Among the files of sysctl.d(5) and /etc/sysctl.conf, the last line
//! with the sysctl's exact name wins. Without such a line, the last matching pattern wins.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use super::drop_ins::DropIns;

/// The directories by priority, highest first. A file hides files of the same name in later
/// directories.
const DIRECTORIES: [&str; 5] = [
    "/etc/sysctl.d",
    "/run/sysctl.d",
    "/usr/local/lib/sysctl.d",
    "/usr/lib/sysctl.d",
    "/lib/sysctl.d",
];

/// The file that sysctl(8) reads last.
const SYSCTL_CONF: &str = "/etc/sysctl.conf";

/// A line that sets a sysctl.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SysctlLine {
    /// Where the line is, as `file:line`.
    pub(super) location: String,
    pub(super) value: String,
}

/// All lines that set sysctls.
#[derive(Clone, Debug, Default)]
pub(crate) struct SysctlLines {
    /// The last line for each exact name.
    by_name: BTreeMap<String, SysctlLine>,
    /// Lines with `*` or `?` in their key, in their order.
    patterns: Vec<(String, SysctlLine)>,
    /// The sysctls that a line `-key` excludes from all patterns.
    excluded: BTreeSet<String>,
}

impl SysctlLine {
    /// Whether the line is in a file of the administrator, and not of the distribution.
    pub(super) fn is_from_administrator(&self) -> bool {
        !self.location.starts_with("/usr/lib/") && !self.location.starts_with("/lib/")
    }
}

impl SysctlLines {
    pub(super) fn read(files: &mut DropIns<'_>) -> SysctlLines {
        let mut sysctl_lines = SysctlLines::default();
        for path in files.conf_files(&DIRECTORIES).into_iter().chain([PathBuf::from(SYSCTL_CONF)]) {
            let text = files.read_text(&path).unwrap_or_default();
            let lines = (1..).zip(text.lines().map(str::trim));
            for (number, line) in lines.filter(|(_, line)| !line.starts_with(['#', ';'])) {
                sysctl_lines.add(line, format!("{}:{number}", path.display()));
            }
        }
        sysctl_lines
    }

    /// Returns the line that sets the sysctl `name` at boot.
    pub(super) fn line_for(&self, name: &str) -> Option<&SysctlLine> {
        let mut patterns = self.patterns.iter().rev().filter(|_| !self.excluded.contains(name));
        let matching = || patterns.find(|(key, _)| matches(key, name)).map(|(_, entry)| entry);
        self.by_name.get(name).or_else(matching)
    }

    /// Parses and stores a line that is not a comment. `location` is its `file:line`.
    fn add(&mut self, line: &str, location: String) {
        let sysctl_name = |key: &str| key.trim().trim_start_matches(['-', '/']).replace('/', ".");
        let Some((key, value)) = line.split_once('=') else {
            self.excluded.extend(line.starts_with('-').then(|| sysctl_name(line)));
            return;
        };
        let entry = SysctlLine { location, value: value.trim().to_owned() };
        if key.contains(['*', '?']) {
            self.patterns.push((sysctl_name(key), entry));
        } else {
            self.by_name.insert(sysctl_name(key), entry);
        }
    }
}

/// Whether a glob(7) pattern matches a sysctl's name. No wildcard matches a dot.
fn matches(pattern: &str, name: &str) -> bool {
    let name = name.as_bytes();
    // `matched[n]`: whether the pattern so far matches the first `n` bytes of the name.
    let mut matched: Vec<bool> = (0..=name.len()).map(|length| length == 0).collect();
    for pattern_byte in pattern.bytes() {
        let mut next = vec![pattern_byte == b'*' && matched[0]];
        for (at, byte) in name.iter().copied().enumerate() {
            next.push(match pattern_byte {
                b'*' => matched[at + 1] || next[at] && byte != b'.',
                b'?' => matched[at] && byte != b'.',
                _ => matched[at] && byte == pattern_byte,
            });
        }
        matched = next;
    }
    matched[name.len()]
}
