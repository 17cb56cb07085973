//! What the record remembers, and what it refuses.

use rustbalance_onion::config::SingleOnion;

use super::{Declared, REVEALED, ServiceSettings, begin, problem, refusal, warning};

/// An address that the specification has as its example.
const ONION: &str = "pg6mmjiyjmcrsslvykfwnntlaru7p5svn6y2ymmju6nubxndf4pscryd.onion";

const NOTHING: Declared = Declared { has_proxy: false, has_direct_links: false, is_public: false };

/// The settings of a service in single onion mode.
fn single(confirmed: &[&str]) -> ServiceSettings {
    let confirmed = confirmed.iter().map(|text| text.parse().expect("an onion address")).collect();
    ServiceSettings {
        single_onion: Some(SingleOnion { confirmed }),
        ..ServiceSettings::new("renamed")
    }
}

#[test]
fn an_address_that_was_anonymous_needs_its_confirmation_each_time_that_it_was() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let state = directory.path();
    let refused = |onion| refusal(state, &single(&[]), NOTHING, onion);
    assert_eq!(refused(ONION), None);
    for _ in 0..2 {
        begin(state, &ServiceSettings::new("main"), NOTHING, ONION).expect("anonymous is allowed");
        assert!(refused(ONION).is_some_and(|why| why.contains("\" was ")));
        assert_eq!(refused("another.onion"), None);
        assert!(begin(state, &single(&[]), NOTHING, ONION).is_err());
        begin(state, &single(&[ONION]), NOTHING, ONION).expect("the address is confirmed");
        assert_eq!(refused(ONION), None);
    }
    std::fs::write(state.join("served.json"), "{").expect("there is room");
    assert!(refused(ONION).is_some() && problem(state).is_some());
}

#[test]
fn an_address_of_single_onion_mode_gets_a_warning_at_each_anonymous_start() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let start = |settings: &ServiceSettings, onion| {
        begin(directory.path(), settings, NOTHING, onion).expect("the mode is allowed");
        warning(directory.path(), settings, onion)
    };
    assert_eq!(start(&single(&[]), ONION), None);
    for _ in 0..2 {
        assert_eq!(start(&ServiceSettings::new("main"), ONION), Some(REVEALED));
        assert_eq!(start(&ServiceSettings::new("main"), "another.onion"), None);
    }
}

#[test]
fn counters_of_an_earlier_release_count_as_anonymous_under_any_name() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let state = directory.path();
    std::fs::write(state.join("revisions-old.json"), "{}").expect("there is room");
    assert!(refusal(state, &single(&[]), NOTHING, ONION).is_some());
    begin(state, &ServiceSettings::new("other"), NOTHING, "another.onion")
        .expect("anonymous is allowed");
    assert!(refusal(state, &single(&[]), NOTHING, ONION).is_some());
}

#[test]
fn each_protection_of_an_address_needs_its_own_line_at_every_start() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let state = directory.path();
    let earlier = format!(r#"{{"has_unknown":false,"addresses":{{"{ONION}":"anonymous"}}}}"#);
    std::fs::write(state.join("served.json"), earlier).expect("there is room");
    let public = ServiceSettings::new("renamed");
    let refused = |declared, onion| refusal(state, &public, declared, onion).unwrap_or_default();
    assert_eq!(refused(NOTHING, ONION), "");
    let clients_directory = Some(state.join("clients"));
    let private = ServiceSettings { clients_directory, ..ServiceSettings::new("main") };
    begin(state, &private, Declared { has_proxy: true, ..NOTHING }, ONION).expect("it gains both");
    for _ in 0..2 {
        assert!(refused(Declared { has_direct_links: true, ..NOTHING }, ONION).contains("public"));
        assert!(refused(Declared { is_public: true, ..NOTHING }, ONION).contains("direct_links"));
        assert_eq!(refused(NOTHING, "another.onion"), "");
        let both = Declared { is_public: true, has_direct_links: true, ..NOTHING };
        begin(state, &public, both, ONION).expect("the operator has given both up");
    }
}
