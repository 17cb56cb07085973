//! Parses the text of a configuration file into a [`RawConfig`], in which each value has its line
//! number. The values are checked later, by [`crate::checked`].

use toml::de::DeTable;

use crate::characters::lookalike;
use crate::keys::RawConfig;
use crate::kinds::RawTable as _;
use crate::problem::Problem;
use crate::reader::{Document, TableReader};

/// Parses `text`. Returns the values that could be read, and a problem for each syntax error, wrong
/// type and unknown key. If there is a syntax error, no values are returned.
pub(crate) fn read(text: &str) -> (RawConfig, Vec<Problem>) {
    let mut document = Document::new(text, RawConfig::TABLE);
    let (parsed, errors) = DeTable::parse_recoverable(text);
    let line_of = |error: &toml::de::Error| error.span().map(|span| document.line(span.start));
    let mut errors: Vec<_> = errors.into_iter().map(|error| (line_of(&error), error)).collect();
    // One mistake can cause several errors in its line, so keep only the first of each line.
    errors.sort_by_key(|(line, _)| *line);
    errors.dedup_by_key(|(line, _)| *line);
    for (line, error) in errors {
        let text = line.map_or("", |line| document.line_text(line));
        // If the line has a character that only looks like syntax, such as a typographic quote,
        // report that character instead of the parser's message.
        let (reason, fix) = lookalike(without_comment(text)).unwrap_or_else(|| {
            let key = key_of(text).map_or_else(String::new, |key| format!(", at {key}"));
            let message = error.message().replace('\n', ", ");
            (format!("this is not TOML ({message}{key})"), "correct the line; see https://toml.io")
        });
        document.problems.push(Problem::at(line, "", reason, fix));
    }
    if !document.problems.is_empty() {
        // After a syntax error the parser's result is a guess, and would cause misleading errors.
        return (RawConfig::default(), document.problems);
    }
    let top_table = TableReader::top(parsed.get_ref(), &mut document);
    let raw = RawConfig::from_table(&top_table, &mut document);
    (raw, document.problems)
}

/// Returns the part of a line before its first `#`.
fn without_comment(line: &str) -> &str {
    line.split_once('#').map_or(line, |(before, _)| before)
}

/// Returns the key or the table heading of an invalid line, for an error message. The result never
/// includes the line's value.
fn key_of(line: &str) -> Option<&str> {
    let line = line.trim();
    let key = match line.split_once('=') {
        Some((key, _)) => key.trim(),
        None if line.starts_with('[') => without_comment(line).trim(),
        None => return None,
    };
    let is_key_char = |c: char| c.is_ascii_alphanumeric() || "_-.[]\"' ".contains(c);
    (!key.is_empty() && key.chars().all(is_key_char)).then_some(key)
}
