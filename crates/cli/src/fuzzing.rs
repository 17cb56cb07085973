//! The entry point of the fuzz target for the torrc import.
//!
//! Called by `fuzz/` and by the test that replays its corpus. [`torrc`] panics when an invariant
//! is broken, and returns whether the input was accepted. No input can make it open a real file:
//! `%include` lines are dropped, and every path is prefixed with a directory that cannot exist.

use std::path::Path;

use rustbalance_config::FullConfig;

use crate::importers::torrc::import_text;

/// A directory that no user can create. The kernel's path resolution fails here, before it reaches
/// the input's part of the path, even if that part begins with `..`.
const NOWHERE: &str = "/proc/no-such-directory/";

/// The top-level TOML tables that the converted configuration may have.
const TABLES: [&str; 5] = ["service", "single_onion", "turbo", "arti", "control"];

/// Converts `data` as `rustbalance import torrc --without Sandbox` would, and checks the result.
/// `--without` makes the import ignore an option.
pub fn torrc(data: &[u8]) -> bool {
    let imported =
        import_text(&String::from_utf8_lossy(data), &["Sandbox".to_owned()], confine_path);
    let (text, warnings) = match imported {
        Ok(imported) => imported,
        Err(refusal) => {
            assert_printable(&refusal.to_string());
            return false;
        }
    };
    assert_printable(&text);
    assert!(!warnings.iter().any(|warning| warning.contains(char::is_control)), "{warnings:?}");
    let tables: toml::Table = text.parse().expect("an import writes TOML");
    assert!(tables.keys().all(|name| TABLES.contains(&name.as_str())), "{text}");
    let services = tables.get("service").and_then(toml::Value::as_array).map_or(0, Vec::len);
    let key_imports = text.lines().filter(|line| line.starts_with("#   rustbalance key import "));
    assert_eq!(key_imports.count(), services, "{text}");
    let config = FullConfig::from_text(&text, &Path::new(NOWHERE).join("rustbalance.toml"));
    let config = config.unwrap_or_else(|error| panic!("the result is refused: {error}\n{text}"));
    assert_eq!(config.services.len(), services);
    true
}

/// Returns the `value` of the torrc option `name`, with [`NOWHERE`] in front of any path in it.
fn confine_path(name: &str, value: &str) -> String {
    if name == "HiddenServiceDir" {
        return format!("{NOWHERE}{value}");
    }
    let Some((before, path)) = value.split_once("unix:") else { return value.to_owned() };
    match path.strip_prefix('"') {
        Some(quoted) => format!("{before}unix:\"{NOWHERE}{quoted}"),
        None => format!("{before}unix:{NOWHERE}{path}"),
    }
}

/// Asserts that `text` is not empty and has no control character except line feeds.
fn assert_printable(text: &str) {
    assert!(!text.is_empty() && !text.contains(|c: char| c.is_control() && c != '\n'), "{text:?}");
}

#[cfg(test)]
mod tests {
    use super::{NOWHERE, confine_path, import_text};

    #[test]
    fn the_corpus_of_torrcs_breaks_no_invariant() {
        rustbalance_types::testing::replay_corpus("torrc", super::torrc);
    }

    #[test]
    fn no_path_of_an_input_is_used() {
        let torrc = "%include /missing\n+hiddenservicedir /a\nHiddenServicePort 1 unix:/b\n\
                     HiddenServicePort 2 unix:\"/c\"\n";
        let (text, _) = import_text(torrc, &[], confine_path).expect("the torrc is valid");
        for name in ["a", "b", "c"] {
            assert!(text.contains(&format!("{NOWHERE}/{name}")), "{text}");
        }
    }
}
