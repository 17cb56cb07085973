//! Finds the line that sets a sysctl at boot. Among the files of sysctl.d(5) and /etc/sysctl.conf,
//! that is the last line with the sysctl's exact name, or else the last pattern that matches it.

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
const LAST: &str = "/etc/sysctl.conf";

/// A line that sets a sysctl.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Setter {
    /// `file:line`.
    pub(super) place: String,
    pub(super) value: String,
}

/// All lines that set sysctls.
#[derive(Clone, Debug, Default)]
pub(crate) struct Setters {
    /// The last line for each exact name.
    named: BTreeMap<String, Setter>,
    /// Lines with `*` or `?` in their key, in their order.
    patterns: Vec<(String, Setter)>,
    /// The sysctls that a line `-key` excludes from all patterns.
    excluded: BTreeSet<String>,
}

impl Setter {
    /// Whether the line is in a file of the administrator, and not of the distribution.
    pub(super) fn is_administrators(&self) -> bool {
        !self.place.starts_with("/usr/lib/") && !self.place.starts_with("/lib/")
    }
}

impl Setters {
    pub(super) fn read(files: &mut DropIns<'_>) -> Setters {
        let mut setters = Setters::default();
        for path in files.files(&DIRECTORIES).into_iter().chain([PathBuf::from(LAST)]) {
            let text = files.text(&path).unwrap_or_default();
            let lines = (1..).zip(text.lines().map(str::trim));
            for (number, line) in lines.filter(|(_, line)| !line.starts_with(['#', ';'])) {
                setters.add(line, format!("{}:{number}", path.display()));
            }
        }
        setters
    }

    /// Returns the line that sets the sysctl `name` at boot.
    pub(super) fn of(&self, name: &str) -> Option<&Setter> {
        let mut patterns = self.patterns.iter().rev().filter(|_| !self.excluded.contains(name));
        let matching = || patterns.find(|(key, _)| matches(key, name)).map(|(_, setter)| setter);
        self.named.get(name).or_else(matching)
    }

    /// Parses and stores a line that is not a comment.
    fn add(&mut self, line: &str, place: String) {
        let name = |key: &str| key.trim().trim_start_matches(['-', '/']).replace('/', ".");
        let Some((key, value)) = line.split_once('=') else {
            self.excluded.extend(line.starts_with('-').then(|| name(line)));
            return;
        };
        let setter = Setter { place, value: value.trim().to_owned() };
        if key.contains(['*', '?']) {
            self.patterns.push((name(key), setter));
        } else {
            self.named.insert(name(key), setter);
        }
    }
}

/// Whether a glob(7) pattern matches a sysctl's name. No wildcard matches a dot.
fn matches(pattern: &str, name: &str) -> bool {
    let name = name.as_bytes();
    // `reached[n]`: whether the pattern so far matches the first `n` bytes of the name.
    let mut reached: Vec<bool> = (0..=name.len()).map(|length| length == 0).collect();
    for wanted in pattern.bytes() {
        let mut next = vec![wanted == b'*' && reached[0]];
        for (at, byte) in name.iter().copied().enumerate() {
            next.push(match wanted {
                b'*' => reached[at + 1] || next[at] && byte != b'.',
                b'?' => reached[at] && byte != b'.',
                _ => reached[at] && byte == wanted,
            });
        }
        reached = next;
    }
    reached[name.len()]
}
