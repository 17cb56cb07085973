//! The schema of the configuration file: types that describe its tables, keys and defaults.
//!
//! The key declarations in [`crate::keys`] create the values of these types. [`advice`] uses the
//! schema to suggest a correction for an unknown key. Tests generate two documents from it: the
//! *example file*, an annotated configuration with every key, and the *reference*, the page of the
//! documentation that lists the keys.

use std::fmt;

use crate::shown::quoted;

/// One table of the configuration.
#[derive(Debug)]
#[cfg_attr(not(test), expect(dead_code, reason = "tests make the documents of it"))]
pub(crate) struct Table {
    /// The heading, as in `[turbo]`; empty for the top-level table.
    pub heading: &'static str,
    /// The description above the heading in the example file.
    pub about: &'static str,
    /// How the example file shows the table.
    pub form: Form,
    /// The keys, in the order in which they are shown.
    pub keys: &'static [Key],
}

/// How the example file shows a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    /// As a normal table.
    Uncommented,
    /// Commented out, including its heading.
    Commented,
    /// Commented out, as an inline table.
    Inline,
}

/// One key of a table.
#[derive(Debug)]
#[cfg_attr(not(test), expect(dead_code, reason = "tests make the documents of it"))]
pub(crate) struct Key {
    /// The name in the file.
    pub name: &'static str,
    /// The key's default, and the form of its line in the example file.
    pub default: DefaultValue,
    /// The value's unit or a short note; empty if the key's name is clear without one.
    /// `rustbalance check --explain` prints it after the value.
    pub unit: &'static str,
    /// When a change of the key takes effect.
    pub effect: Effect,
    /// The description. The example file has its first paragraph, and the reference has all of it.
    pub text: &'static str,
    /// The schema of the value, if the value is a table or a list of tables.
    pub inner: Option<&'static Table>,
}

/// A key's default, and how the example file shows the key.
#[derive(Debug)]
pub(crate) struct DefaultValue {
    /// A description of the default in words; empty if `value` needs no explanation.
    pub words: &'static str,
    /// The value in the example file.
    pub value: Toml,
    /// The form of the key's line in the example file.
    pub line: ExampleLine,
}

/// The form of a key's line in the example file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExampleLine {
    /// `#key = value`: the value is the default, so uncommenting the line changes nothing.
    Default,
    /// `# key = value`: the value is only a sample.
    Sample,
    /// `key = value`: the key is required or recommended.
    Uncommented,
    /// No line: the key names subtables, which are shown with their own headings.
    None,
    /// A table that another crate reads. `value` has its whole text, including the heading.
    Foreign,
}

/// A TOML value.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Toml {
    Number(u64),
    /// A text, without its quotes.
    Text(&'static str),
    Switch(bool),
    /// Any other value, in TOML syntax.
    Literal(&'static str),
}

/// When a change of a key takes effect in a running process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// At a reload (SIGHUP).
    Reload,
    /// At a restart, or in an upgrade, where a new process takes over from the running one. A
    /// reload succeeds, and reports the change as pending.
    Restart,
    /// Only after the process has been stopped and started again. A reload refuses the change, and
    /// so does an upgrade.
    Start,
}

/// Declares an integer default.
pub(crate) const fn number(number: u64) -> DefaultValue {
    DefaultValue { words: "", value: Toml::Number(number), line: ExampleLine::Default }
}

/// Declares a string default.
pub(crate) const fn text(text: &'static str) -> DefaultValue {
    DefaultValue { words: "", value: Toml::Text(text), line: ExampleLine::Default }
}

/// Declares a boolean default.
pub(crate) const fn switch(on: bool) -> DefaultValue {
    DefaultValue { words: "", value: Toml::Switch(on), line: ExampleLine::Default }
}

/// Declares a default of another type, in TOML syntax.
pub(crate) const fn toml_literal(toml: &'static str) -> DefaultValue {
    DefaultValue { words: "", value: Toml::Literal(toml), line: ExampleLine::Default }
}

/// Declares a key that is unset by default. `description` says what applies while it is unset, and
/// `sample` is a value for the example file.
pub(crate) const fn unset(description: &'static str, sample: &'static str) -> DefaultValue {
    DefaultValue { words: description, value: Toml::Literal(sample), line: ExampleLine::Sample }
}

/// Declares a required or recommended key, which the example file sets to `sample`. `description`
/// says what happens without the key.
pub(crate) const fn needed(description: &'static str, sample: &'static str) -> DefaultValue {
    let value = Toml::Literal(sample);
    DefaultValue { words: description, value, line: ExampleLine::Uncommented }
}

/// Declares a key whose value is a subtable or a list of subtables. It is absent by default.
pub(crate) const fn subtable() -> DefaultValue {
    DefaultValue { words: "", value: Toml::Literal(""), line: ExampleLine::None }
}

/// Declares a table that another crate reads. The example file shows `sample`.
pub(crate) const fn foreign(sample: &'static str) -> DefaultValue {
    DefaultValue { words: "", value: Toml::Literal(sample), line: ExampleLine::Foreign }
}

impl DefaultValue {
    /// Sets the description of the default, for a default that the value alone does not explain.
    pub(crate) const fn in_words(mut self, words: &'static str) -> DefaultValue {
        self.words = words;
        self
    }
}

impl fmt::Display for Toml {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Toml::Number(number) => number.fmt(f),
            Toml::Text(text) => f.write_str(&quoted(text)),
            Toml::Switch(on) => on.fmt(f),
            Toml::Literal(toml) => f.write_str(toml),
        }
    }
}

impl Table {
    /// Returns this table and all nested tables, in the order of the example file.
    pub(crate) fn all(&'static self) -> Vec<&'static Table> {
        let nested = self.keys.iter().filter_map(|key| key.inner).flat_map(Table::all);
        std::iter::once(self).chain(nested).collect()
    }

    /// Whether the table has a key of this name.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.keys.iter().any(|key| key.name == name)
    }
}

/// Returns advice for an operator who wrote the key `unknown` in `table`. It names a similar key,
/// or else the table that has such a key, or else all keys of `table`. `top` is the top-level table
/// of the schema.
pub(crate) fn advice(top: &'static Table, table: &Table, unknown: &str) -> String {
    if let Some(similar) = nearest(table, unknown) {
        return format!("did you mean `{similar}`?");
    }
    // Skip the top-level table: it has no heading that the advice could name.
    let owner = top.all().into_iter().skip(1).find(|candidate| candidate.has(unknown));
    if let Some(owner) = owner {
        return format!("it belongs to {}", owner.heading);
    }
    let names: Vec<&str> = table.keys.iter().map(|key| key.name).collect();
    format!("remove it; the keys here are {}", names.join(", "))
}

/// Returns the key of `table` with the smallest edit distance to `unknown`. The distance may be at
/// most one edit for every three characters of `unknown`.
fn nearest(table: &Table, unknown: &str) -> Option<&'static str> {
    let edits_max = (unknown.chars().count() / 3).max(1);
    let names = table.keys.iter().map(|key| key.name);
    names
        .map(|name| (strsim::osa_distance(name, unknown), name))
        .filter(|(edits, _)| *edits <= edits_max)
        .min()
        .map(|(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::advice;
    use crate::keys::{RawConfig, RawPort, RawService, RawTurbo};
    use crate::kinds::RawTable;

    #[test]
    fn advice_names_the_nearest_key_or_the_right_table() {
        let top = RawConfig::TABLE;
        let turbo = RawTurbo::TABLE;
        assert_eq!(advice(top, top, "sate_dir"), "did you mean `state_dir`?");
        assert_eq!(advice(top, RawPort::TABLE, "backend"), "did you mean `backends`?");
        assert_eq!(advice(top, turbo, "enabeld"), "did you mean `enabled`?");
        assert_eq!(advice(top, RawService::TABLE, "virtual"), "it belongs to [[service.port]]");
        assert!(advice(top, turbo, "zzz").starts_with("remove it; the keys here are enabled,"));
    }
}
