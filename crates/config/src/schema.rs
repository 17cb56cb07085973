//! The parts of a key's declaration ([`crate::keys`] has all of them), and the advice for a
//! misspelt key.

use std::fmt;

use crate::shown::quoted;

/// One table of the configuration.
#[derive(Debug)]
#[cfg_attr(not(test), expect(dead_code, reason = "tests make the documents of it"))]
pub(crate) struct Table {
    /// As written in a heading; empty for the top of the file.
    pub heading: &'static str,
    /// What it is for: in the example above its heading.
    pub about: &'static str,
    /// How it stands in the example.
    pub form: Form,
    /// Its keys, in the order in which they are shown.
    pub keys: &'static [Key],
}

/// How a table stands in the annotated example.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    /// With its heading.
    Open,
    /// As a whole in a comment.
    Commented,
    /// In a comment, as a value in braces.
    Inline,
}

#[derive(Debug)]
#[cfg_attr(not(test), expect(dead_code, reason = "tests make the documents of it"))]
pub(crate) struct Key {
    /// As written.
    pub name: &'static str,
    /// The value where it is not written.
    pub default: DefaultValue,
    /// What its values count or mean, where its name does not end with a unit; `check --explain`
    /// prints it behind the value.
    pub unit: &'static str,
    pub effect: Effect,
    /// What it is for. The first paragraph stands in the example and in the reference, the others
    /// in the reference alone.
    pub text: &'static str,
    /// The table, or tables, that stand under it.
    pub inner: Option<&'static Table>,
}

/// What holds where a key is not written, and how the annotated example shows the key.
#[derive(Debug)]
#[cfg_attr(not(test), expect(dead_code, reason = "tests make the documents of it"))]
pub(crate) struct DefaultValue {
    /// In words; empty where `value` says it.
    pub words: &'static str,
    /// What the example shows.
    pub value: Toml,
    /// How it shows it.
    pub line: ExampleLine,
}

/// How a key stands in the annotated example.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExampleLine {
    /// `#key = value`: without the `#` it means what it means with it.
    Holds,
    /// `# key = value`: the value is one of many.
    Sample,
    /// `key = value`: a configuration has to say it.
    Written,
    /// Not at all: tables of its own stand for it.
    None,
    /// As a table, which `value` has with its heading: another crate reads what is in it.
    Foreign,
}

/// A value as TOML has it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Toml {
    Number(u64),
    /// A text, without its quotes.
    Text(&'static str),
    Switch(bool),
    /// Anything else, as it is written.
    Written(&'static str),
}

/// When a change of a key takes effect in a process that runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// With SIGHUP.
    Reload,
    /// With the next start or upgrade; SIGHUP says so.
    Restart,
    /// With the next start; SIGHUP refuses it.
    Start,
}

/// The number that holds.
pub(crate) const fn number(number: u64) -> DefaultValue {
    DefaultValue { words: "", value: Toml::Number(number), line: ExampleLine::Holds }
}

/// The text that holds.
pub(crate) const fn text(text: &'static str) -> DefaultValue {
    DefaultValue { words: "", value: Toml::Text(text), line: ExampleLine::Holds }
}

/// What holds, `true` or `false`.
pub(crate) const fn switch(on: bool) -> DefaultValue {
    DefaultValue { words: "", value: Toml::Switch(on), line: ExampleLine::Holds }
}

/// What holds, of another type, as TOML.
pub(crate) const fn written(toml: &'static str) -> DefaultValue {
    DefaultValue { words: "", value: Toml::Written(toml), line: ExampleLine::Holds }
}

/// No value expresses the default, so `words` describe it; `sample` shows a possible value.
pub(crate) const fn unset(words: &'static str, sample: &'static str) -> DefaultValue {
    DefaultValue { words, value: Toml::Written(sample), line: ExampleLine::Sample }
}

/// The key is required or recommended; `words` say what happens without it.
pub(crate) const fn needed(words: &'static str, sample: &'static str) -> DefaultValue {
    DefaultValue { words, value: Toml::Written(sample), line: ExampleLine::Written }
}

/// There are no such tables.
pub(crate) const fn absent() -> DefaultValue {
    DefaultValue { words: "", value: Toml::Written(""), line: ExampleLine::None }
}

/// A table that is read elsewhere, as in `sample`.
pub(crate) const fn foreign(sample: &'static str) -> DefaultValue {
    DefaultValue { words: "", value: Toml::Written(sample), line: ExampleLine::Foreign }
}

impl DefaultValue {
    /// The same default, which the documents describe with `words`.
    pub(crate) const fn or_rather(mut self, words: &'static str) -> DefaultValue {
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
            Toml::Written(toml) => f.write_str(toml),
        }
    }
}

impl Table {
    /// This table and all below it, in the order of the example.
    pub(crate) fn all(&'static self) -> Vec<&'static Table> {
        let below = self.keys.iter().filter_map(|key| key.inner).flat_map(Table::all);
        std::iter::once(self).chain(below).collect()
    }

    /// Whether there is a key of this name.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.keys.iter().any(|key| key.name == name)
    }
}

/// The fix for an operator who wrote `unknown` in `table`; `top` is the top of the file.
pub(crate) fn advice(top: &'static Table, table: &Table, unknown: &str) -> String {
    if let Some(near) = nearest(table, unknown) {
        return format!("did you mean `{near}`?");
    }
    // The top itself has no heading.
    let owner = top.all().into_iter().skip(1).find(|other| other.has(unknown));
    if let Some(other) = owner {
        return format!("it belongs to {}", other.heading);
    }
    let names: Vec<&str> = table.keys.iter().map(|key| key.name).collect();
    format!("remove it; the keys here are {}", names.join(", "))
}

/// The key that is a typing error away from `unknown`: one edit for every three characters.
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
