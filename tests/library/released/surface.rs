//! The commands, configuration keys, status fields, metrics, routes, admin socket and control port
//! of the last release keep working.
//!
//! `surface/list.txt` is what `surface/record.py` has taken from that release's binary and source.
//! It also keeps the configurations of earlier releases. A line's first word says what has to hold:
//!
//! | line | what holds |
//! |---|---|
//! | `command ARGUMENTS` | the command line is taken |
//! | `variable NAME` | the program's source names this environment variable |
//! | `example CONFIG` | `check` takes the configuration |
//! | `setting KEY VALUE` | `check` takes the configuration of the line `base` with this value |
//! | `field PATH VALUE` | the documents' types read this value there, and write it again |
//! | `metric NAME TYPE LABELS` | a status with all those fields gives this metric |
//!
//! [`process`] has the lines that need a running process.

mod process;

use std::path::Path;

use kit::{Config, NO_NETWORK, Place, repository};
use rustbalance_admin::metrics;
use rustbalance_status::hsdirs::{PublishedStatus, VerifiedStatus};
use rustbalance_status::{EventStatus, FullStatus};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use support::seccomp::without_connections;

/// The address that the lists name.
const ONION: &str = "pg6mmjiyjmcrsslvykfwnntlaru7p5svn6y2ymmju6nubxndf4pscryd.onion";

/// Returns the rest of each line of the list that begins with the word `kind`.
fn lines(kind: &str) -> Vec<&'static str> {
    let list = include_str!("surface/list.txt").lines();
    list.filter_map(|line| line.strip_prefix(kind)?.strip_prefix(' ')).collect()
}

/// Fails with every `problem` of the lines of this kind, and if the list has no such line.
fn holds(kind: &str, problem: impl Fn(&str) -> Option<String>) {
    let lines = lines(kind);
    assert!(!lines.is_empty(), "the list has no line `{kind}`");
    let with_line = |line| Some(format!("{kind} {line}: {}", problem(line)?));
    let broken: Vec<String> = lines.into_iter().filter_map(with_line).collect();
    assert!(broken.is_empty(), "restore what was released:\n{}", broken.join("\n"));
}

fn parsed(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{text}: {error}"))
}

/// Returns the first word of a line, and the rest.
fn first_word(line: &str) -> (&str, &str) {
    line.split_once(' ').unwrap_or((line, ""))
}

/// Returns a place with the files that the list names.
fn place() -> Place {
    let place = Place::new();
    place.new_key("main.key");
    place.rustbalance("key derive main.key main.periods --periods 3").ok();
    let client_key = format!("{}:descriptor:x25519:{}\n", &ONION[..56], "A".repeat(52));
    place.write_private("client.auth_private", client_key);
    place.write_private("torrc", "");
    place
}

/// Writes a configuration of the list, for a machine without a network.
fn configure(place: &Place, mut config: Value) {
    let no_network: Value = toml::from_str(NO_NETWORK).expect("the tables are TOML");
    config["arti"]["tor_network"] = no_network["arti"]["tor_network"].clone();
    let table: toml::Table = serde_json::from_value(config).expect("the configuration has no null");
    place.configure(table);
}

/// Returns why `check` refuses a configuration, if it does.
fn refusal(place: &Place, config: Value) -> Option<String> {
    configure(place, config);
    let checked = without_connections(|| place.run("check"));
    (checked.code != 0).then_some(checked.err)
}

/// Returns the value at a path with dots, which is made where it is missing. `name[]` is the first
/// element of a list, and a path that goes on below a list means its first element as well.
fn at<'value>(mut value: &'value mut Value, path: &str) -> &'value mut Value {
    for step in path.split('.') {
        if value.is_array() {
            value = &mut value[0];
        }
        value = &mut value[step.trim_end_matches("[]")];
        if step.ends_with("[]") {
            if value.get(0).is_none() {
                *value = json!([null]);
            }
            value = &mut value[0];
        }
    }
    value
}

/// Returns the release's documents with every field, each with the first of its values.
fn documents() -> Value {
    let mut documents = Value::Null;
    for (path, value) in lines("field").into_iter().rev().map(first_word) {
        *at(&mut documents, path) = parsed(value);
    }
    documents
}

/// Returns a document as today's type reads and writes it.
fn rewritten<T: DeserializeOwned + Serialize>(document: &Value) -> serde_json::Result<Value> {
    serde_json::to_value(T::deserialize(document)?)
}

/// Returns all Rust below a folder, without the files of tests.
fn source(folder: &Path) -> String {
    let text = |path: std::path::PathBuf| match path.file_stem() {
        Some(name) if name == "tests" => String::new(),
        _ if path.is_dir() => source(&path),
        _ if path.extension().is_none_or(|ending| ending != "rs") => String::new(),
        _ => kit::read(&path),
    };
    let files = std::fs::read_dir(folder).expect("the folder exists");
    files.map(|file| text(file.expect("the folder is readable").path())).collect()
}

#[test]
fn commands_and_flags_are_taken() {
    let place = Place::new();
    holds("command", |line| {
        // Nothing is carried out. The binary reads up to `--help`; its parser reads to the end.
        let words: Vec<&str> = line.split(' ').collect();
        let helped = place.rustbalance(format!("{line} --help"));
        if helped.code != 0 {
            return Some(helped.err);
        }
        let is_help = words.iter().any(|word| ["-h", "--help", "-V", "--version"].contains(word));
        let parser = rustbalance_cli::command();
        let matches = parser.try_get_matches_from(["rustbalance"].iter().chain(&words));
        matches.err().filter(|_| !is_help).map(|error| error.to_string())
    });
}

#[test]
fn environment_variables_are_named() {
    let source = ["src", "crates"].map(|folder| source(&repository().join(folder)));
    holds("variable", |name| {
        let is_named = source.iter().any(|text| text.contains(&format!("\"{name}\"")));
        (!is_named).then(|| "no code names it".to_owned())
    });
}

#[test]
fn example_configurations_are_taken() {
    let place = place();
    holds("example", |line| refusal(&place, parsed(line)));
}

#[test]
fn configuration_keys_take_their_values() {
    let place = place();
    let base = parsed(lines("base")[0]);
    holds("setting", |line| {
        let (key, value) = first_word(line);
        let mut config = base.clone();
        *at(&mut config, key) = parsed(value);
        refusal(&place, config)
    });
}

#[test]
fn a_key_of_arti_without_effect_gets_a_warning() {
    let place = Place::new();
    let arti = "[arti]\npath_rules.long_lived_ports = [22]\n\
                override_net_params = { circwindow = 500, unknown_to_arti = 1 }";
    place.configure(Config::new().with(arti));
    let said = place.run("check").warns(&[]);
    let is_warned = |key| said.lines().any(|line| line.contains(key) && line.contains("warning"));
    let warned = ["long_lived_ports", "unknown_to_arti", "circwindow"].map(is_warned);
    assert_eq!(warned, [true, true, false], "{said}");
}

#[test]
fn an_onion_backend_is_refused_where_arti_forbids_onion_addresses() {
    let place = Place::new();
    let config = Config::new().with("arti.address_filter.allow_onion_addrs = false");
    place.configure(config.clone().backends(["unix:app.sock"]));
    place.run("check").ok();
    place.configure(config.backends([format!("{ONION}:80")]));
    place.run("check").fails(78, &["allow_onion_addrs: the key is false"]);
}

#[test]
fn documents_keep_their_fields_and_words() {
    let documents = documents();
    holds("field", |line| {
        let (path, value) = first_word(line);
        let (root, below) = path.split_once('.').expect("a document, and a field of it");
        let mut document = documents[root].clone();
        *at(&mut document, below) = parsed(value);
        let again = match root {
            "status" => rewritten::<FullStatus>(&document),
            "descriptor" => rewritten::<PublishedStatus>(&document),
            "verify" => rewritten::<VerifiedStatus>(&document),
            "event" => rewritten::<EventStatus>(&document),
            other => panic!("what is {other}?"),
        };
        match again.map(|mut again| at(&mut again, below).take()) {
            Ok(found) => (found != parsed(value)).then(|| format!("it becomes {found}")),
            Err(error) => Some(error.to_string()),
        }
    });
}

#[test]
fn metrics_keep_their_types_and_labels() {
    let status = serde_json::from_value(documents()["status"].take());
    let (_, scrape) = metrics::render(status.expect("a status"), true);
    holds("metric", |line| {
        let (name, rest) = first_word(line);
        let (kind, labels) = first_word(rest);
        let family = name.trim_end_matches("_total").trim_end_matches("_info");
        let is_series = |series: &str| {
            let has = |label| ["{", ","].iter().any(|by| series.contains(&format!("{by}{label}=")));
            let found = series.split(['{', ' ']).next().unwrap_or_default();
            found.trim_end_matches("_bucket") == name && labels.split_whitespace().all(has)
        };
        let is_declared = scrape.contains(&format!("# TYPE {family} {kind}\n"));
        (!is_declared || !scrape.lines().any(is_series)).then(|| "it is missing".to_owned())
    });
}
