//! [`Checker`] collects the problems of a configuration file while the modules of `checked` check
//! its tables. It also has the checks that they all need: of numbers, addresses, words and paths.
//!
//! An `At<T>` is one *entry* of the file: a value with its key and line number.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use rustbalance_proxy::config::BackendAddress;

use crate::address;
use crate::keys::RawConfig;
use crate::kinds::Scalar;
use crate::problem::Problem;
use crate::reader::At;
use crate::value::KeyValue;

/// Collects the problems and warnings of one file.
pub(super) struct Checker<'a> {
    /// The directory of the configuration file, at which relative paths start.
    pub base: PathBuf,
    /// The errors found so far.
    pub problems: &'a mut Vec<Problem>,
    /// The warnings found so far.
    pub warnings: Vec<String>,
    /// Whether this machine serves clients. If it does, every service needs a port.
    pub serves_clients: bool,
    /// Each path that [`Checker::path`] has resolved, after its key.
    pub paths: Vec<(String, PathBuf)>,
}

impl<'a> Checker<'a> {
    /// Creates a checker that appends to `problems`, for a machine that serves clients.
    pub(super) fn new(base: PathBuf, problems: &'a mut Vec<Problem>) -> Checker<'a> {
        Checker { base, problems, warnings: Vec::new(), serves_clients: true, paths: Vec::new() }
    }

    /// Returns a key's number. If the number is outside `range`, records a problem and returns the
    /// key's default.
    pub(super) fn within<T>(&mut self, key: KeyValue<i64>, range: RangeInclusive<T>) -> T
    where
        T: Copy + PartialOrd + TryFrom<i64> + std::fmt::Display,
    {
        // Checking continues with the default, so that one bad value causes only one problem.
        let default = T::try_from(key.default).unwrap_or(*range.start());
        self.number(Some(&key.at), range, default)
    }

    /// Like [`Checker::within`], for a key whose unit is seconds.
    pub(super) fn seconds(&mut self, key: KeyValue<i64>, range: RangeInclusive<u64>) -> Duration {
        Duration::from_secs(self.within(key, range))
    }

    /// Returns the number in `entry`, or `default` if the file has none. If the number is outside
    /// `range`, records a problem and returns `default`.
    pub(super) fn number<T>(
        &mut self,
        entry: Option<&At<i64>>,
        range: RangeInclusive<T>,
        default: T,
    ) -> T
    where
        T: Copy + PartialOrd + TryFrom<i64> + std::fmt::Display,
    {
        let Some(entry) = entry else { return default };
        match T::try_from(entry.value) {
            Ok(number) if range.contains(&number) => number,
            _ => {
                self.problems.push(entry.problem(
                    format!("{} is out of range", entry.value),
                    format!("write a number from {} to {}", range.start(), range.end()),
                ));
                default
            }
        }
    }

    /// Whether a problem is already recorded for `key` or for a key nested in it. Callers ask this
    /// before they report a key as missing, so that an invalid key is not reported twice.
    pub(super) fn has_problem_at(&self, key: &str) -> bool {
        // Above this limit, skip the search: a further problem would not be printed anyway, and
        // searching for each one would take quadratic time.
        self.problems.len() > crate::limits::PROBLEMS_PRINTED_MAX
            || self.problems.iter().any(|problem| problem.key.starts_with(key))
    }

    /// Records that a key is missing in the table at `place`, unless the key is there but invalid.
    /// `suffix` is the key's path below the table, as in `.virtual`. With an empty `suffix`, any
    /// problem in the table suppresses the report.
    pub(super) fn report_missing(&mut self, place: &At<()>, suffix: &str, reason: &str, fix: &str) {
        if !self.has_problem_at(&format!("{}{suffix}", place.key)) {
            self.problems.push(place.problem(reason, fix));
        }
    }

    /// Parses a backend or listener address, or records a problem. A relative path starts at the
    /// configuration file's directory. A host name must be in `allowed_hosts`.
    pub(super) fn address(
        &mut self,
        entry: &At<String>,
        allowed_hosts: &[String],
    ) -> Option<BackendAddress> {
        match address::parse_backend(&entry.value, &self.base, allowed_hosts) {
            Ok(address) => Some(address),
            Err(error) => {
                let text = entry.value.escape_debug();
                let reason = format!("\"{text}\": {}", error.reason());
                self.problems.push(entry.problem(reason, error.fix()));
                None
            }
        }
    }

    /// Parses `IP:PORT` with a port other than 0, or records a problem whose advice shows
    /// `example`. Returns `None` without a problem if the file has no such entry.
    pub(super) fn socket_address(
        &mut self,
        entry: Option<&At<String>>,
        example: &str,
    ) -> Option<SocketAddr> {
        let entry = entry?;
        let address = entry.value.parse::<SocketAddr>().ok().filter(|address| address.port() != 0);
        if address.is_none() {
            let text = entry.value.escape_debug();
            let reason = format!("\"{text}\" is not an address with a port");
            let fix = format!("write IP:PORT or [IPV6]:PORT, as in \"{example}\"");
            self.problems.push(entry.problem(reason, fix));
        }
        address
    }

    /// Returns the value that `words` pairs with the word in `entry`, or records a problem that
    /// lists all words. `noun` says in that problem what the word stands for, such as "mode".
    pub(super) fn word<T: Copy>(
        &mut self,
        entry: &At<String>,
        noun: &str,
        words: &[(&str, T)],
    ) -> Option<T> {
        if let Some((_, value)) = words.iter().find(|(word, _)| *word == entry.value) {
            return Some(*value);
        }
        let quoted: Vec<String> = words.iter().map(|(word, _)| format!("\"{word}\"")).collect();
        let (last, others) = quoted.split_last().expect("a key has at least one word");
        let reason = format!("there is no {noun} \"{}\"", entry.value.escape_debug());
        self.problems.push(entry.problem(reason, format!("write {} or {last}", others.join(", "))));
        None
    }

    /// Checks a path, and resolves it against the configuration file's directory.
    pub(super) fn path(&mut self, entry: &At<String>) -> PathBuf {
        if entry.value.is_empty() {
            let fix = "write a path or remove the key";
            self.problems.push(entry.problem("the path is empty", fix));
        }
        if entry.value.contains(char::is_control) {
            self.problems.push(entry.problem("the path has a control character", "remove it"));
        }
        let path = self.base.join(&entry.value);
        self.paths.push((entry.key.clone(), path.clone()));
        path
    }
}

/// Whether the file configures an instance on this machine: in this process (`[turbo]`), or as a
/// C tor daemon (`[ctor]`).
pub(super) fn has_instances(raw: &RawConfig) -> bool {
    // With `[turbo] enabled = false` the process runs one instance, whatever `instances` says.
    let is_turbo_off = !raw.turbo.enabled().value();
    let in_process = is_turbo_off || raw.turbo.instances().value() != Scalar::Integer(0);
    in_process || raw.ctor.instances().value() != 0
}
