//! The text of a file to [`RawConfig`]: what was typed, each value with its line. No meaning yet.

use toml::de::DeTable;

use crate::characters::lookalike;
use crate::keys::RawConfig;
use crate::kinds::RawTable as _;
use crate::problem::Problem;
use crate::reader::{Document, TableReader};

/// Read a file's text: what could be read, and all that is wrong with syntax, types and keys.
pub(crate) fn read(text: &str) -> (RawConfig, Vec<Problem>) {
    let mut document = Document::new(text, RawConfig::TABLE);
    let (parsed, errors) = DeTable::parse_recoverable(text);
    let line_of = |error: &toml::de::Error| error.span().map(|span| document.line(span.start));
    let mut errors: Vec<_> = errors.into_iter().map(|error| (line_of(&error), error)).collect();
    // One mistake causes several errors in its line.
    errors.sort_by_key(|(line, _)| *line);
    errors.dedup_by_key(|(line, _)| *line);
    for (line, error) in errors {
        let text = line.map_or("", |line| document.line_text(line));
        let (reason, fix) = lookalike(without_comment(text)).unwrap_or_else(|| {
            let key = key_of(text).map_or_else(String::new, |key| format!(", at {key}"));
            let message = error.message().replace('\n', ", ");
            (format!("this is not TOML ({message}{key})"), "correct the line; see https://toml.io")
        });
        document.problems.push(Problem { line, key: String::new(), reason, fix: fix.to_owned() });
    }
    if !document.problems.is_empty() {
        // What the parser guessed after an error would only bring wrong advice.
        return (RawConfig::default(), document.problems);
    }
    let top = TableReader::top(parsed.get_ref(), &mut document);
    let raw = RawConfig::take(&top, &mut document);
    (raw, document.problems)
}

/// A line up to its first `#`.
fn without_comment(line: &str) -> &str {
    line.split_once('#').map_or(line, |(before, _)| before)
}

/// The key, or the heading, of a line that is no TOML; never a value.
fn key_of(line: &str) -> Option<&str> {
    let line = line.trim();
    let key = match line.split_once('=') {
        Some((key, _)) => key.trim(),
        None if line.starts_with('[') => without_comment(line).trim(),
        None => return None,
    };
    let of_a_key = |c: char| c.is_ascii_alphanumeric() || "_-.[]\"' ".contains(c);
    (!key.is_empty() && key.chars().all(of_a_key)).then_some(key)
}
