//! Profiles: the built-in one, and what is refused in others.

use std::collections::BTreeSet;
use std::path::Path;

use crate::tune::profile::Profile;

/// A setting that is right.
const GOOD: &str = "[[setting]]\nname = \"net.core.somaxconn\"\nvalue = 16384\n\
    unit = \"connections\"\ndirection = \"raise\"\nwhy = \"a\"\ndanger = \"b\"\nsource = \"c\"\n\
    since = \"2.6\"\n";

/// What is said of a directory with this file.
fn said(text: &str) -> Result<usize, String> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    std::fs::write(directory.path().join("mine.toml"), text).expect("it is ours");
    let loaded = Profile::load(directory.path());
    let path = format!("{}/", directory.path().display());
    loaded
        .map(|profile| profile.settings.len())
        .map_err(|error| error.to_string().replace(&path, ""))
}

/// Proves that the built-in profile can be read, and that each setting has a name of its own and
/// says what an administrator needs to decide.
#[test]
fn every_setting_says_why_and_what_may_go_wrong() {
    let profile = Profile::built_in();
    let names: BTreeSet<&str> = profile.settings.iter().map(|one| one.name.as_str()).collect();
    assert_eq!(names.len(), profile.settings.len());
    for one in &profile.settings {
        assert!(!one.why.is_empty() && !one.danger.is_empty(), "{}", one.name);
        assert!(one.source.starts_with("https://"), "{}: {}", one.name, one.source);
        assert!(one.since.split('.').all(|part| part.parse::<u16>().is_ok()), "{}", one.name);
    }
}

/// Proves that a mistake is named with its line and what to write in its place.
#[test]
fn a_mistake_in_a_profile_is_named_with_its_line() {
    assert_eq!(said(GOOD), Ok(1));
    for (good, bad, expected) in [
        ("why = ", "reason = ", "mine.toml:6: unknown field `reason`"),
        ("\"connections\"", "\"percents\"", "mine.toml:4: unknown variant `percents`"),
        (
            "\"connections\"",
            "\"word\"",
            "mine.toml:4: net.core.somaxconn: the unit word does not go",
        ),
        ("16384", "\"many\"", "mine.toml:4: net.core.somaxconn: the unit connections does not go"),
        ("16384", "0", "mine.toml:3: net.core.somaxconn: 0 is out of the range of Connections"),
        ("16384", "[1, 99999999999]", "write 1 to 2147483647"),
        ("net.core.somaxconn", "net..core", "mine.toml:2: net..core: this is no name of a sysctl"),
        ("\"raise\"", "\"up\"", "mine.toml:5: unknown variant `up`"),
        ("since = \"2.6\"", "", "missing field `since`"),
        ("value", "kind = \"file\"\nfile = \"/etc/passwd\"\nvalue", "mine.toml:4: "),
        ("value", "kind = \"file\"\nfile = \"/sys/../etc\"\nvalue", "write a path below /proc"),
        ("value", "kind = \"boot\"\nvalue", "does not go with the value 16384"),
        ("\n", "\n\"", "mine.toml:2: "),
    ] {
        let error = said(&GOOD.replacen(good, bad, 1)).expect_err(bad);
        assert!(error.contains(expected) && error.contains("; "), "{bad}: {error}");
    }
    let twice = said(&format!("{GOOD}{GOOD}")).expect_err("it is there twice");
    assert!(twice.starts_with("mine.toml:11: net.core.somaxconn: it is there twice"), "{twice}");
}

/// Proves that a directory without a profile is no empty profile, which would find nothing to do.
#[test]
fn a_directory_without_a_profile_is_refused() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let error = Profile::load(directory.path()).expect_err("it is empty").to_string();
    assert!(error.contains("this directory has 0 files *.toml"), "{error}");
    assert!(Profile::load(Path::new("/nonexistent")).is_err());
}
