//! [`Checker`] collects problems, and has the small checks that all tables need.

use std::ops::RangeInclusive;
use std::path::PathBuf;

use rustbalance_proxy::config::BackendAddress;

use crate::address;
use crate::full::ConfigExtension;
use crate::keys::RawConfig;
use crate::kinds::Scalar;
use crate::problem::Problem;
use crate::reader::At;
use crate::value::KeyValue;

/// Collects the problems and warnings of one file.
pub(super) struct Checker<'a> {
    /// The directory of the configuration file.
    pub base: PathBuf,
    /// The errors found so far.
    pub problems: &'a mut Vec<Problem>,
    /// The warnings found so far.
    pub warnings: Vec<String>,
    /// Whether this machine serves clients. If it does, every service needs a port.
    pub serves: bool,
    /// The checked keys for which `Config` has no field.
    pub extension: ConfigExtension,
}

impl Checker<'_> {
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

    /// Returns the number in `typed`, or `default` if the file has none. If the number is outside
    /// `range`, records a problem and returns `default`.
    pub(super) fn number<T>(
        &mut self,
        typed: Option<&At<i64>>,
        range: RangeInclusive<T>,
        default: T,
    ) -> T
    where
        T: Copy + PartialOrd + TryFrom<i64> + std::fmt::Display,
    {
        let Some(typed) = typed else { return default };
        match T::try_from(typed.value) {
            Ok(number) if range.contains(&number) => number,
            _ => {
                self.problems.push(typed.problem(
                    format!("{} is out of range", typed.value),
                    format!("write a number from {} to {}", range.start(), range.end()),
                ));
                default
            }
        }
    }

    /// Whether this key, or a key below it, already has a problem. Such a key is not also reported
    /// as missing.
    pub(super) fn reported(&self, key: &str) -> bool {
        // Beyond this limit a further problem would not be printed, and the search would be
        // quadratic.
        self.problems.len() > crate::limits::PROBLEMS_PRINTED_MAX
            || self.problems.iter().any(|problem| problem.key.starts_with(key))
    }

    /// Parse a backend or listener address, or record a problem. A relative path starts at the
    /// configuration file's directory. A host name must be in `allowed`.
    pub(super) fn address(
        &mut self,
        typed: &At<String>,
        allowed: &[String],
    ) -> Option<BackendAddress> {
        match address::parse_backend(&typed.value, &self.base, allowed) {
            Ok(address) => Some(address),
            Err(error) => {
                let typed_text = typed.value.escape_debug();
                let reason = format!("\"{typed_text}\": {}", error.reason());
                self.problems.push(typed.problem(reason, error.fix()));
                None
            }
        }
    }

    /// Check a path. A relative path starts at the configuration file's directory.
    pub(super) fn path(&mut self, typed: &At<String>) -> PathBuf {
        if typed.value.is_empty() {
            let fix = "write a path or remove the key";
            self.problems.push(typed.problem("the path is empty", fix));
        }
        if typed.value.contains(char::is_control) {
            self.problems.push(typed.problem("the path has a control character", "remove it"));
        }
        self.base.join(&typed.value)
    }
}

/// Whether there is an instance on this machine.
pub(super) fn has_instances(raw: &RawConfig) -> bool {
    // Without turbo there is one instance, whatever else is written.
    let single = !raw.turbo.enabled().value();
    let in_process = single || raw.turbo.instances().value() != Scalar::Integer(0);
    in_process || raw.ctor.instances().value() != 0
}
