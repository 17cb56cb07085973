//! Every error names its line, and its key and not only its value.

use super::{MINIMAL, good, problem, problems, read};
use crate::keys::RawConfig;
use crate::kinds::RawTable as _;
use crate::schema::Table;

/// From C tor's own tests.
const ONION: &str = "25njqamcweflpvkl73j4szahhihoc4xt3ktcgjnpaingr5yhkenl5sid.onion";

/// Values that are right for no key, or for few.
const VALUES: [&str; 13] = [
    "-1",
    "0",
    "99999999999999",
    "1.5",
    "true",
    "\"\"",
    "\"no such thing\"",
    "\"\\u0001\"",
    "[]",
    "[\"\"]",
    "[-1]",
    "{}",
    "1979-05-27",
];

/// A file in which `line` sets `key` of a table, and everything else is right.
pub(super) fn with(table: &Table, key: &str, line: &str) -> String {
    let unless =
        |other: &str, text: &str| if key == other { String::new() } else { format!("{text}\n") };
    let head = table.heading;
    match head {
        "" => format!("{line}\n{MINIMAL}"),
        "[[service]]" => format!("{head}\n{line}\n{}", &MINIMAL[12..]),
        "[[service.port]]" => format!(
            "[[service]]\n{head}\n{line}\n{}{}",
            unless("virtual", "virtual = 80"),
            unless("backends", "backends = [\"127.0.0.1:80\"]")
        ),
        "backends" => {
            let address = unless("address", ", address = \"127.0.0.1:80\"");
            let backend = format!("backends = [{{ {line}{} }}]", address.trim_end());
            format!("[[service]]\n[[service.port]]\nvirtual = 80\n{backend}\n")
        }
        "[[service.remote]]" => {
            format!(
                "{MINIMAL}{head}\n{line}\n{}",
                unless("address", &format!("address = \"{ONION}\""))
            )
        }
        "[[listen]]" => format!(
            "{MINIMAL}{head}\n{line}\n{}{}",
            unless("address", "address = \"127.0.0.1:90\""),
            unless("virtual", "virtual = 80")
        ),
        "[control]" => {
            format!("{MINIMAL}{head}\n{line}\n{}", unless("cookie_file", "cookie_file = \"c\""))
        }
        _ => format!("{MINIMAL}{head}\n{line}\n"),
    }
}

/// Proves for every key that what is refused of it says where it stands and which key it is.
#[test]
fn every_refusal_names_the_line_and_the_key() {
    let mut refused = 0;
    for table in RawConfig::TABLE.all() {
        // Tables that these files have already.
        let keys = table.keys.iter().map(|key| key.name);
        let keys = keys.filter(|key| !["service", "port"].contains(key));
        for (key, value) in keys.flat_map(|key| VALUES.map(|value| (key, value))) {
            let text = with(table, key, &format!("{key} = {value}"));
            let Err(error) = read(&text) else { continue };
            refused += 1;
            let typed = text.lines().position(|line| line.contains(&format!("{key} = {value}")));
            let typed = typed.map(|line| line + 1);
            for problem in error.problems() {
                assert!(problem.line.is_some() && !problem.key.is_empty(), "{text}\n{error}");
                let fix_is_whole = !problem.fix.is_empty() && !problem.reason.is_empty();
                assert!(fix_is_whole && problem.fix != "correct it", "{text}\n{error}");
            }
            // What is wrong may be that another key does not go with it.
            let named = error.problems().iter().any(|problem| {
                let last = problem.key.rsplit('.').next().unwrap_or_default();
                problem.line == typed && last.split('[').next() == Some(key)
            });
            assert!(named || ["hello", "backup"].contains(&key), "{text}\n{error}");
        }
    }
    // Most of them: each key takes one type, and few of the texts.
    assert!(refused > 500, "{refused}");
}

#[test]
fn a_line_that_is_no_toml_is_named_with_its_key_and_without_its_value() {
    for (line, words) in [
        ("virtual = 80", "duplicate key, at virtual)"),
        ("queue_max = 8o", ", at queue_max)"),
        ("balance = \"random_two", ", at balance)"),
        ("[service.port.check", ", at [service.port.check)"),
    ] {
        let found = problems(&format!("{MINIMAL}{line}\n"));
        assert_eq!(found[0].line, Some(5), "{found:?}");
        assert!(found[0].reason.contains(words), "{found:?}");
        assert!(!found[0].reason.contains("8o"), "{found:?}");
    }
}

/// Proves that a fix may hold "; " and a reason may, and that neither is cut there.
#[test]
fn reasons_and_fixes_are_made_apart() {
    let text = MINIMAL.replace("127.0.0.1:80", "/run/a; b");
    let found = problems(&text);
    assert_eq!(found[0].reason, "\"/run/a; b\": this is a path");
    assert_eq!(found[0].fix, "write unix:/run/a; b");
    let long = format!("state_dir = \"/{}\"\n{MINIMAL}", "x".repeat(107));
    let found = problems(&long);
    assert_eq!((found[0].key.as_str(), found[0].line), ("admin.socket", None));
    assert!(!found[0].reason.contains(';'), "{found:?}");
}

#[test]
fn keys_come_from_a_cluster_only_to_a_node_of_one() {
    let text = format!("[[service]]\nkey = \"cluster\"\n{}", &MINIMAL[12..]);
    let found = problems(&text);
    assert_eq!((found[0].key.as_str(), found[0].line), ("service[0].key", Some(2)), "{found:?}");
    let with = format!("{text}[cluster]\nenabled = true\nlisten = \"192.0.2.1:7400\"\n");
    let config = read(&with).expect("it is a node");
    assert!(config.services[0].has_clusters_key && config.services[0].key_path.is_none());
    let file = with.replace("\"cluster\"", "\"./cluster\"");
    let config = read(&file).expect("there may be a file of this name");
    assert!(!config.services[0].has_clusters_key && config.services[0].key_path.is_some());
    let found = problems(&with.replace("[[service]]", "[[service]]\nname = \"node\""));
    assert_eq!((found[0].key.as_str(), found[0].line), ("service[0].name", Some(2)), "{found:?}");
}

#[test]
fn instances_stand_by_only_beside_others_of_this_process() {
    let with = |turbo: &str, standby: u16| {
        format!("{MINIMAL}[turbo]\n{turbo}\n[hydra]\nstandby = {standby}\n")
    };
    for (turbo, standby, words) in [
        ("instances = 1", 1, "1 of 1 instances would stand by"),
        ("instances = 3", 3, "3 of 3 instances would stand by"),
        ("enabled = false", 1, "1 of 1 instances would stand by"),
    ] {
        let found = problem(&with(turbo, standby), 8, "hydra.standby");
        assert!(found.contains(words), "{found}");
    }
    good(&with("instances = 3", 2));
    // C tor daemons and other machines have no points that could wait.
    let ctor = format!("{}[ctor]\ninstances = 2\n", with("instances = 0", 1));
    let found = problem(&ctor, 8, "hydra.standby");
    assert!(found.contains("no instance in this process"), "{found}");
}

#[test]
fn a_threshold_of_a_flood_stands_in_either_table_and_has_one_value() {
    let text = format!("{MINIMAL}[cluster.hydra]\nrate_floor = 7\n");
    assert_eq!(good(&text).hydra.rate_floor, 7);
    good(&format!("{text}[hydra]\nrate_floor = 7\n"));
    let found = problem(&format!("{text}[hydra]\nrate_floor = 8\n"), 6, "cluster.hydra.rate_floor");
    assert!(found.contains("hydra.rate_floor is 8"), "{found}");
    problem(&format!("{text}hold_s = 0\n"), 7, "cluster.hydra.hold_s");
}

#[test]
fn a_factor_that_no_flood_could_reach_is_refused() {
    let text = format!("{MINIMAL}[hydra]\nrate_factor = 181\n");
    let found = problem(&text, 6, "hydra.rate_factor");
    assert!(found.contains("half_life_s = 1810 or more"), "{found}");
    good(&format!("{text}half_life_s = 1810\n"));
}

#[test]
fn single_onion_mode_needs_both_keys_and_the_circuit_engine() {
    let with = |lines: &str| format!("{MINIMAL}[single_onion]\n{lines}\n");
    let both = "enabled = true\nlocation_is_public = true";
    for (lines, words) in [
        ("enabled = true".to_owned(), "reveals where"),
        ("location_is_public = true".to_owned(), "not enabled"),
        (format!("{both}\n[turbo]\ncircuits = \"arti\""), "no circuits of one hop"),
        (format!("{both}\n[ctor]\ninstances = 1"), "C tor daemons"),
    ] {
        let found = problems(&with(&lines));
        assert!(found.iter().any(|one| one.reason.contains(words)), "{lines}: {found:?}");
    }
    let config = read(&with(&format!("{both}\nconfirmed = [{ONION:?}]"))).expect("it is right");
    assert_eq!(config.single_onion.as_ref().map(|mode| mode.confirmed.len()), Some(1));
    assert!(read(&with("")).expect("it is right").single_onion.is_none());
}
