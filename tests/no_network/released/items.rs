//! The public Rust items of the releases can be used as they were released.
//!
//! `items/list.in`, which `scripts/list-items` writes, has a line of Rust for each path, field,
//! variant, signature and trait implementation. This test program does not compile once a line is
//! untrue, and the error shows the line. If the user docs do not show the item, change or delete
//! the line.
//!
//! | name of a line | what it holds |
//! |---|---|
//! | `Type {}` | a struct literal: the struct has no further field |
//! | `Type match` | a `match` without `_`: the enum has no further variant |
//! | `Trait impl` | an implementation: the trait has no further required method |
//!
//! `gone!` marks what 17311ff or 9a7d4dd changed: one name cannot have two shapes. The manual names
//! each such item, and no further line may become `gone!`.

/// The list as text.
const LIST: &str = include_str!("items/list.in");

/// The list as code.
mod list {
    #![allow(warnings, reason = "generated, never called, and names what is deprecated")]
    #![allow(unsafe_op_in_unsafe_fn, unused_must_use, clippy::all, reason = "the same")]

    use rustbalance::*;

    macro_rules! item {
        ($name:literal $($code:item)*) => { const _: () = { $($code)* }; };
    }
    macro_rules! gone {
        ($($line:tt)*) => {};
    }
    macro_rules! feature {
        ($name:literal) => {};
    }

    include!("items/list.in");
}

/// The names of the lines that call this macro.
pub(super) fn names(called: &str) -> impl Iterator<Item = &'static str> {
    LIST.lines().filter(move |line| line.starts_with(called)).filter_map(|it| it.split('"').nth(1))
}

/// A line's name as the manual writes it: from the type on, or with the last module.
fn short(name: &str) -> String {
    let path = name.split(' ').next().unwrap_or(name).trim_end_matches(':');
    let parts: Vec<&str> = path.split("::").collect();
    let first = parts.iter().position(|part| part.starts_with(char::is_uppercase));
    parts[first.unwrap_or(parts.len().saturating_sub(2))..].join("::")
}

#[test]
fn each_released_cargo_feature_exists() {
    let manifest: toml::Table = include_str!("../../../Cargo.toml").parse().expect("it is TOML");
    let features: Vec<&str> = names("feature!").collect();
    assert!(features.contains(&"cluster"), "the list was not read: {features:?}");
    for feature in features {
        assert!(manifest["features"].get(feature).is_some(), "the feature `{feature}` is gone");
    }
}

#[test]
fn the_manual_names_each_item_that_is_gone() {
    let page = include_str!("../../../CHANGELOG.md");
    let (_, section) = page.split_once("## Upgrading a program").expect("the page has the section");
    let gone: Vec<String> = names("gone!").map(short).collect();
    assert_eq!(gone.len(), 99, "a released line stays true; add a new type or method instead");
    let is_named = |name: &&String| {
        section.contains(&format!("`{name}`")) || section.contains(&format!("::{name}`"))
    };
    let missing: Vec<&String> = gone.iter().filter(|name| !is_named(name)).collect();
    assert!(missing.is_empty(), "CHANGELOG.md has to say what to use for {missing:?}");
}
