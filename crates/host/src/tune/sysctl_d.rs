//! Which file sets a sysctl when the machine starts: the one with the last line of sysctl.d(5) and
//! /etc/sysctl.conf that names it, or else with the last pattern that matches it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use super::drop_ins::DropIns;

/// Directories, the strongest first: a file hides those of the same name behind it.
const DIRECTORIES: [&str; 5] = [
    "/etc/sysctl.d",
    "/run/sysctl.d",
    "/usr/local/lib/sysctl.d",
    "/usr/lib/sysctl.d",
    "/lib/sysctl.d",
];

/// Read after all others by sysctl(8).
const LAST: &str = "/etc/sysctl.conf";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Setter {
    /// `file:line`.
    pub(super) place: String,
    pub(super) value: String,
}

/// All lines that set sysctls.
#[derive(Clone, Debug, Default)]
pub(crate) struct Setters {
    /// For each sysctl that a line names, the line that wins.
    named: BTreeMap<String, Setter>,
    /// Lines with `*` or `?` in their key, in their order.
    patterns: Vec<(String, Setter)>,
    /// Sysctls that a line `-key` takes out of all patterns.
    excluded: BTreeSet<String>,
}

impl Setter {
    /// Whether the administrator wrote it, and not the distribution.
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

    /// The line that wins for a sysctl.
    pub(super) fn of(&self, name: &str) -> Option<&Setter> {
        let mut patterns = self.patterns.iter().rev().filter(|_| !self.excluded.contains(name));
        let matching = || patterns.find(|(key, _)| matches(key, name)).map(|(_, setter)| setter);
        self.named.get(name).or_else(matching)
    }

    /// Take a line that is no comment.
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

/// Whether a pattern of glob(7) stands for a sysctl; no wildcard stands for a dot.
fn matches(pattern: &str, name: &str) -> bool {
    let name = name.as_bytes();
    // For each length, whether the pattern so far matches so many bytes of the name.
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
