//! The documents that are made from the declarations of the keys: the annotated example, the tables
//! of the reference, and its list for SIGHUP. A test fails where one differs from the declarations;
//! with `RUSTBALANCE_BLESS=1` in the environment it writes them instead.

use super::{EXAMPLE, MINIMAL, good, read};
use crate::explain::explain;
use crate::keys::{RawBackend, RawConfig};
use crate::kinds::RawTable;
use crate::schema::{Effect, ExampleLine, Form, Key, Table};
use crate::{FullConfig, restart};

/// What the example begins with.
const HEAD: &str = "\
# RustBalance: every key, with its default, its unit and its reason.
#
# A line that begins with \"#key = value\" shows the default; remove the \"#\" to change it. A line
# that begins with \"# key = value\" shows what a value looks like. Lines without \"#\" are what a
# configuration has to say. Check yours with
#
#     rustbalance check --config rustbalance.toml --explain
#
# Relative paths are below the directory of this file. The reference is configuration.md.
";

/// What ends the part of a page that is made.
const END: &str = "<!-- end of what is made from crates/config/src/keys -->";

/// Proves that each document has every key, and says only what the declaration says.
#[test]
fn the_documents_say_what_the_declarations_of_the_keys_say() {
    let folder = rustbalance_types::testing::repository().join("docs/reference");
    let written =
        |name: &str| std::fs::read_to_string(folder.join(name)).expect("it is in the repository");
    let page = written("configuration.md");
    for (name, made) in
        [("rustbalance.example.toml", example()), ("configuration.md", reference(&page))]
    {
        if std::env::var_os("RUSTBALANCE_BLESS").is_some() {
            std::fs::write(folder.join(name), &made).expect("the repository can be written");
        }
        let written = written(name);
        let differs = written.lines().zip(made.lines()).find(|(written, made)| written != made);
        let says = "is not as crates/config/src/keys says: run this test with RUSTBALANCE_BLESS=1";
        assert!(written == made, "{name} {says}; the first line that differs: {differs:?}");
    }
    let example = example();
    let long: Vec<&str> = example.lines().filter(|line| line.chars().count() > 100).collect();
    assert!(long.is_empty(), "too long to read: {long:#?}");
    // Each table has its place in the page.
    for table in RawConfig::TABLE.all() {
        assert_eq!(page.matches(&mark(table)).count(), 1, "{}", mark(table));
    }
    assert_eq!(page.matches(RESTART).count(), 1, "{RESTART}");
}

/// Proves that `check --explain` prints each key, also those that only some configurations have.
#[test]
fn every_key_is_explained() {
    let onion = "25njqamcweflpvkl73j4szahhihoc4xt3ktcgjnpaingr5yhkenl5sid.onion";
    let more = format!(
        "[[service.remote]]\naddress = \"{onion}\"\n[[service.port]]\nvirtual = 81\nhello = true\n\
         [[service.port]]\nvirtual = 82\nallow_hostnames = [\"a.b\"]\nbackends = [{{ address = \
         \"a.b:1\", connections_max = 1, lane = \"banned\", check = false }}, \"127.0.0.1:1\", \
         {{ address = \"{onion}:1\", client_key = \"k\" }}]\n\
         [service.port.check]\npath = \"/\"\n[[listen]]\naddress = \"127.0.0.1:90\"\nvirtual = 80\n"
    );
    let limits = "dos_rate_per_second = 1\nstreams_per_circuit_per_second = 1\n\
                  bytes_per_circuit_per_second = 1\n";
    let service = MINIMAL.replace("[[service]]\n", &format!("[[service]]\n{limits}"));
    let all = explain(&good(&format!("{service}{more}")));
    for table in RawConfig::TABLE.all() {
        assert!(all.contains(table.heading), "{} is missing in\n{all}", table.heading);
        // Tables are found by their headings; arti's are printed only where there are some.
        let lines = table.keys.iter().filter(|key| {
            key.inner.is_none_or(|inner| inner.form == Form::Inline)
                && key.default.line != ExampleLine::Foreign
        });
        for Key { name, .. } in lines {
            let told = match table.form {
                Form::Inline => [format!(" {name} = "), String::new()],
                _ => [format!("\n{name} = "), format!("\n# {name} is not set: ")],
            };
            let found = told.iter().any(|told| !told.is_empty() && all.contains(told));
            assert!(found, "{} {name} is missing in\n{all}", table.heading);
        }
    }
}

/// Proves that SIGHUP tells of each change that it does not make, and of no other.
#[test]
fn what_holds_from_the_next_start_on_is_told_and_nothing_else() {
    let before = good(MINIMAL);
    assert_eq!(restart::differences(&before, &before), Vec::<String>::new());
    let values = [
        "7",
        "2",
        "false",
        "[0]",
        "[\"192.0.2.1\"]",
        "\"json\"",
        "\"2 GiB\"",
        "\"x\"",
        "\"require\"",
        "\"127.0.0.1:9180\"",
        "true",
        "\"wan\"",
        "\"calm\"",
        "\"arti\"",
        "\"auto\"",
        "77",
        "777",
        "[\"app\"]",
        "\"close\"",
        &format!("{:?}", super::control::HASH),
    ];
    for table in RawConfig::TABLE.all() {
        let keys = table.keys.iter().filter(|key| key.inner.is_none() && key.name != "state_dir");
        for key in keys {
            let found = values.iter().find_map(|value| {
                let line = format!("{} = {value}", key.name);
                let now = read(&super::refused::with(table, key.name, &line)).ok()?;
                (explain(&now) != explain(&before)).then(|| restart::differences(&before, &now))
            });
            match key.effect {
                // Neither of these two keys can change alone.
                Effect::Restart if table.heading == "[single_onion]" => {
                    let both = "[single_onion]\nenabled = true\nlocation_is_public = true";
                    let found = restart::differences(&before, &good(&format!("{MINIMAL}{both}")));
                    assert!(found.contains(&restart::display_name(table, key)), "{found:?}");
                }
                Effect::Restart if key.default.line != ExampleLine::Foreign => {
                    assert_eq!(found, Some(vec![restart::display_name(table, key)]));
                }
                Effect::Restart => {
                    let now = good(&format!("{MINIMAL}[arti.vanguards]\nmode = \"lite\"\n"));
                    assert_eq!(
                        restart::differences(&before, &now),
                        [restart::display_name(table, key)]
                    );
                }
                Effect::Reload | Effect::Start => {
                    assert_eq!(found.unwrap_or_default(), Vec::<String>::new(), "{}", key.name);
                }
            }
        }
    }
}

/// The annotated example.
fn example() -> String {
    let mut out = HEAD.to_owned();
    write_keys(RawConfig::TABLE, &mut out);
    out
}

/// The keys of a table, and the tables below it.
fn write_keys(table: &Table, out: &mut String) {
    for (index, key) in table.keys.iter().enumerate() {
        let inner = key.inner.filter(|inner| inner.form != Form::Inline);
        if let Some(inner) = inner {
            write_table(inner, out);
            continue;
        }
        let text = paragraph(key.text);
        if !text.is_empty() {
            // The first key follows its heading.
            if index > 0 || table.heading.is_empty() {
                out.push('\n');
            }
            comment(&text, out);
        }
        if key.inner.is_some() {
            write_inline(RawBackend::TABLE, out);
        }
        match key.default.line {
            ExampleLine::Default => out.push_str(&format!("#{}\n", pair(key))),
            ExampleLine::Sample => out.push_str(&format!("# {}\n", pair(key))),
            ExampleLine::Uncommented => out.push_str(&format!("{}\n", pair(key))),
            ExampleLine::Foreign => out.push_str(&key.default.value.to_string()),
            ExampleLine::None => {}
        }
    }
}

/// A key with its value, and behind it what holds without, where the value is not that.
fn pair(key: &Key) -> String {
    let pair = format!("{} = {}", key.name, key.default.value);
    let words = key.default.words.replace('`', "");
    let said = match key.default.line {
        ExampleLine::Default => format!("{pair}  # by default: {words}"),
        _ => format!("{pair}  # not set: {words}"),
    };
    let said_elsewhere = words.is_empty() || key.default.line == ExampleLine::Uncommented;
    if said_elsewhere || said.len() > 90 { pair } else { said }
}

/// A table with its heading.
fn write_table(table: &Table, out: &mut String) {
    out.push('\n');
    comment(&lines(table.about), out);
    if table.form == Form::Uncommented {
        out.push_str(&format!("{}\n", table.heading));
        return write_keys(table, out);
    }
    out.push_str(&format!("#\n#     {}\n", table.heading));
    for key in table.keys {
        for line in paragraph(key.text) {
            out.push_str(&format!("#     # {line}\n"));
        }
        out.push_str(&format!("#     {}\n", pair(key)));
    }
}

/// The long form of a value, in a comment.
fn write_inline(table: &Table, out: &mut String) {
    comment(&lines(table.about), out);
    let pair = |key: &Key| format!("{} = {}", key.name, key.default.value);
    // The sample's address is no onion service.
    let keys = table.keys.iter().filter(|key| key.name != "client_key");
    let pairs: Vec<String> = keys.map(pair).collect();
    let (address, others) = pairs.split_first().expect("a backend has an address");
    out.push_str("#\n");
    // An inline table has one line, which has no room for all keys.
    for some in others.chunks(3) {
        out.push_str(&format!("#     {{ {address}, {} }}\n", some.join(", ")));
    }
    out.push_str("#\n");
    for key in table.keys {
        let mut text = paragraph(key.text);
        if let Some(first) = text.first_mut() {
            *first = format!("{}: {first}", key.name);
        }
        comment(&text, out);
    }
}

/// Lines as a comment.
fn comment(lines: &[String], out: &mut String) {
    for line in lines {
        out.push_str(format!("# {line}").trim_end());
        out.push('\n');
    }
}

/// The lines of a text, without what Markdown alone can show.
fn lines(text: &str) -> Vec<String> {
    let line = |line: &str| line.strip_prefix(' ').unwrap_or(line).replace('`', "");
    text.lines().map(line).collect()
}

/// The lines of a text's first paragraph.
fn paragraph(text: &str) -> Vec<String> {
    lines(text).into_iter().take_while(|line| !line.is_empty()).collect()
}

/// What begins the part of the page that has a table's keys.
fn mark(table: &Table) -> String {
    let heading = if table.heading.is_empty() { "the top" } else { table.heading };
    format!("<!-- keys of {heading} -->")
}

/// What begins the part of the page that has the keys that wait for a start.
const RESTART: &str = "<!-- keys that hold from the next start on -->";

/// The reference, with its generated parts made again.
fn reference(page: &str) -> String {
    let mut parts: Vec<(String, String)> =
        RawConfig::TABLE.all().into_iter().map(|table| (mark(table), rows(table))).collect();
    parts.push((RESTART.to_owned(), restart_keys()));
    let mut made = page.to_owned();
    for (mark, part) in parts {
        let Some((before, after)) = made.split_once(&mark) else { continue };
        let (_, after) = after.split_once(END).expect("what is made has an end");
        made = format!("{before}{mark}\n\n{part}\n{END}{after}");
    }
    made
}

/// The table of a table's keys.
fn rows(table: &Table) -> String {
    let mut rows = "| key | default | meaning |\n|---|---|---|\n".to_owned();
    for key in table.keys {
        let text: Vec<&str> = key.text.split_whitespace().collect();
        if text.is_empty() {
            continue;
        }
        let default = match (key.default.words, key.default.line) {
            ("", ExampleLine::Default) => format!("`{}` ", key.default.value),
            ("", _) => String::new(),
            (words, _) => format!("{words} "),
        };
        // A declaration links to a page from the root of the repository, where tidy looks for it.
        let text = text.join(" ").replace("](docs/reference/", "](").replace("](docs/", "](../");
        rows.push_str(&format!("| `{}` | {default}| {text} |\n", key.name));
    }
    rows
}

/// The keys that hold from the next start on, or their tables.
fn restart_keys() -> String {
    let mut names = Vec::new();
    for table in RawConfig::TABLE.all() {
        let keys = table.keys.iter();
        let keys = keys.filter(|key| key.effect == Effect::Restart && key.inner.is_none());
        names.extend(keys.map(|key| format!("`{}`", restart::display_name(table, key))));
    }
    names.dedup();
    format!("{}\n", names.join(", "))
}

/// Proves that the example shows every default as it is: with all of its `#key = value` lines
/// uncommented it means what it means without them.
#[test]
fn the_example_shows_the_defaults_that_hold() {
    let as_it_is = good(EXAMPLE);
    let shown: Vec<_> = EXAMPLE
        .lines()
        .map(|line| match line.strip_prefix('#') {
            // "#key = ..." and not "# a comment"; `hello` stands beside backends as its opposite.
            Some(rest) if rest.starts_with(|c: char| c.is_ascii_lowercase()) => rest,
            _ => line,
        })
        .collect();
    let uncommented = shown.join("\n");
    assert!(uncommented.matches('=').count() > 20, "there are defaults to uncomment");
    let all = good(&uncommented);
    assert_eq!(all.key_file(&all.services[0]), as_it_is.key_file(&as_it_is.services[0]));
    let print = |mut config: FullConfig| {
        config.services[0].key_path = None;
        explain(&config)
    };
    let (all, as_it_is) = (print(all), print(as_it_is));
    assert_eq!(all, as_it_is);
    // And a file that says nothing beyond the necessary means the same, but for one written key.
    let mut minimal = good(&MINIMAL.replace(":80\"", ":8080\""));
    minimal.state_dir = "/var/lib/rustbalance".into();
    assert_eq!(print(minimal), as_it_is);
}
