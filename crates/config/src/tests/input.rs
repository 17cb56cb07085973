//! Files as people save them, and files that are none.

use std::path::Path;

use super::{MINIMAL, problem, problems, read};
use crate::FullConfig;

#[test]
fn a_character_from_a_web_page_is_named() {
    for (line, words) in [
        ("drain_s\u{a0}= 5", "column 8 has a no-break space (U+00A0)"),
        ("drain_s =\u{a0}5", "column 10 has a no-break space"),
        ("state_dir = \u{201c}/a\u{201d}", "column 13 has a typographic quote (U+201C)"),
        ("\u{200b}drain_s = 5", "column 1 has an invisible character"),
    ] {
        let said = problem(&format!("# \u{a0}\n{line}\n{MINIMAL}"), 2, "");
        assert!(said.contains(words), "{said}");
    }
    assert!(read(&format!("state_dir = \"/a\u{a0}b\" # \u{201c}\n{MINIMAL}")).is_ok());
}

#[test]
fn a_number_or_a_switch_in_quotes_is_told_to_lose_them() {
    for (key, value) in [
        ("turbo.instances", "1"),
        ("turbo.stacks", "1"),
        ("drain_s", "5"),
        ("direct_links", "false"),
    ] {
        let said = problem(&format!("{key} = \"{value}\"\n{MINIMAL}"), 1, key);
        assert!(said.ends_with("remove the quotes"), "{said}");
        assert!(read(&format!("{key} = {value}\n{MINIMAL}")).is_ok(), "{key}");
    }
    let said = problem(&format!("drain_s = \"true\"\n{MINIMAL}"), 1, "drain_s");
    assert!(said.ends_with("write a whole number"), "{said}");
}

#[test]
fn control_characters_are_refused_in_paths_and_never_printed() {
    let backend = |address: &str| MINIMAL.replace("127.0.0.1:80", address);
    for text in [
        backend("unix:/run/a\\nlisten evil"),
        backend("unix:@a\\u001b[2J"),
        backend("handler:a\\u001b[2J"),
        format!("state_dir = \"/a\\u001b[2J\"\n{MINIMAL}"),
        format!("{MINIMAL}[admin]\nsocket = \"a\\rb\"\n"),
        format!("{MINIMAL}[log]\nformat = \"\\u001b[2J\"\n"),
        format!("\"\\u001b[2J\" = 1\n{MINIMAL}"),
    ] {
        let error = read(&text).expect_err(&text);
        let (said, count) = (error.to_string(), error.problems().len());
        assert_eq!(said.matches(char::is_control).count(), count - 1, "{said:?}");
    }
}

#[test]
fn fifty_problems_are_printed_and_the_rest_is_counted() {
    let keys: String = (0..3000).map(|number| format!("k{number} = 1\n")).collect();
    let said = read(&(keys.clone() + MINIMAL)).expect_err("no such keys").to_string();
    assert_eq!(said.lines().count(), 51);
    assert!(said.ends_with("and 2950 more problems"), "{said}");
    assert_eq!(problems(&(keys + MINIMAL))[2999].line, Some(3000));
}

#[test]
fn a_device_or_a_pipe_without_a_writer_is_refused_by_its_name() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let pipe = directory.path().join("pipe");
    nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRWXU).expect("there is room");
    for (file, words) in [(Path::new("/dev/zero"), "not a regular file"), (&pipe, "pipe")] {
        let said = FullConfig::load(file).expect_err("it is none").to_string();
        assert!(said.starts_with(&*file.to_string_lossy()) && said.contains(words), "{said}");
    }
}
