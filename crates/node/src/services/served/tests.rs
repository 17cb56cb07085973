//! What the record remembers, and what it refuses.

use std::collections::BTreeMap;
use std::path::Path;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rustbalance_onion::ServiceSettings;
use rustbalance_onion::config::SingleOnion;
use rustbalance_onion::publish::revision::{pow_directory, published_file, revisions_file};
use rustbalance_onion::service::clients::ClientList;

use super::files::{FileGroup, name_after_services};
use super::{FileStems, LinkRoute, REVEALED, ServedAddresses, ServiceConfig, begin, protections};

/// An address that the specification has as its example.
const ONION: &str = "pg6mmjiyjmcrsslvykfwnntlaru7p5svn6y2ymmju6nubxndf4pscryd.onion";

fn refusal(state: &Path, service: &ServiceConfig, onion: &str) -> Option<String> {
    ServedAddresses::load(state)
        .map_or_else(Some, |served| protections::refusal(&served, state, service, onion))
}

fn anonymous(name: &str) -> ServiceConfig {
    ServiceConfig::new(ServiceSettings::new(name), Vec::new())
}

/// A service in single onion mode.
fn single(confirmed: &[&str]) -> ServiceConfig {
    let confirmed = confirmed.iter().map(|text| text.parse().expect("an onion address")).collect();
    let mut service = anonymous("renamed");
    service.settings.single_onion = Some(SingleOnion { confirmed });
    service
}

#[test]
fn an_address_that_was_anonymous_needs_its_confirmation_each_time_that_it_was() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let state = directory.path();
    let refused = |onion| refusal(state, &single(&[]), onion);
    assert_eq!(refused(ONION), None);
    for _ in 0..2 {
        begin(state, &anonymous("main"), ONION).expect("anonymous is allowed");
        assert!(refused(ONION).is_some_and(|why| why.contains("it was ")));
        assert_eq!(refused("another.onion"), None);
        assert!(begin(state, &single(&[]), ONION).is_err());
        begin(state, &single(&[ONION]), ONION).expect("the address is confirmed");
        assert_eq!(refused(ONION), None);
    }
    std::fs::write(state.join("served.json"), "{").expect("there is room");
    assert!(refused(ONION).is_some() && ServedAddresses::load(state).is_err());
}

#[test]
fn an_address_of_single_onion_mode_gets_a_warning_at_each_anonymous_start() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let start = |service: &ServiceConfig, onion| {
        begin(directory.path(), service, onion).expect("the mode is allowed").warning
    };
    assert_eq!(start(&single(&[]), ONION), None);
    for _ in 0..2 {
        assert_eq!(start(&anonymous("main"), ONION), Some(REVEALED));
        assert_eq!(start(&anonymous("main"), "another.onion"), None);
    }
}

#[test]
fn counters_of_an_earlier_release_count_as_anonymous_under_any_name() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let state = directory.path();
    std::fs::write(state.join("revisions-old.json"), "{}").expect("there is room");
    assert!(refusal(state, &single(&[]), ONION).is_some());
    begin(state, &anonymous("other"), "another.onion").expect("anonymous is allowed");
    assert!(refusal(state, &single(&[]), ONION).is_some());
}

#[test]
fn each_protection_of_an_address_needs_its_own_line_at_every_start() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let state = directory.path();
    let earlier = format!(r#"{{"has_unknown":false,"addresses":{{"{ONION}":"anonymous"}}}}"#);
    std::fs::write(state.join("served.json"), earlier).expect("there is room");
    let plain = anonymous("renamed");
    let refused = |service, onion| refusal(state, service, onion).unwrap_or_default();
    assert_eq!(refused(&plain, ONION), "");
    let mut protected = ServiceConfig { link_route: LinkRoute::Proxy, ..anonymous("main") };
    protected.settings.clients_directory = Some(state.join("clients"));
    begin(state, &protected, ONION).expect("an address may gain protections");
    let direct = ServiceConfig { has_direct_links: true, ..plain.clone() };
    let public = ServiceConfig { is_declared_public: true, ..plain.clone() };
    let both = ServiceConfig { is_declared_public: true, ..direct.clone() };
    for _ in 0..2 {
        assert!(refused(&direct, ONION).contains("public"));
        assert!(refused(&public, ONION).contains("direct_links"));
        assert_eq!(refused(&plain, "another.onion"), "");
        begin(state, &both, ONION).expect("the operator has given both up");
    }
}

#[test]
fn a_route_may_only_hide_more_of_the_machine() {
    let routes = [LinkRoute::Direct, LinkRoute::SourceAddresses, LinkRoute::Proxy];
    let by = |link_route| ServiceConfig { link_route, ..anonymous("main") };
    for (at, first) in routes.into_iter().enumerate() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        begin(directory.path(), &by(first), ONION).expect("the address is new");
        let refused = routes.map(|then| refusal(directory.path(), &by(then), ONION).is_some());
        assert_eq!(refused, [0, 1, 2].map(|then| then < at), "{first:?}");
    }
}

/// Four addresses take three names at random, in starts and in reloads. Each writes its address
/// into its files, and has to find just that again.
#[test]
fn an_address_finds_its_own_files_under_any_name() {
    let files = |state: &Path, FileStems { clients, publisher }: &FileStems| {
        let effort = pow_directory(state, publisher).join("effort.json");
        let list = ClientList::path(state, clients);
        [revisions_file(state, publisher), published_file(state, publisher), list, effort]
    };
    for seed in 0..20 {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let state = directory.path();
        let mut rng = StdRng::seed_from_u64(seed);
        let mut written = BTreeMap::new();
        for step in 0..20 {
            let name = ["a", "b", "c"][rng.random_range(0..3)];
            let onion = format!("{}.onion", rng.random_range(0..4));
            let is_start = rng.random_bool(0.5);
            if is_start {
                name_after_services(FileGroup::Publisher, state, [(name, &*onion)]);
            }
            let mut service = anonymous(name);
            service.settings.clients_directory = Some(state.join("clients"));
            begin(state, &service, &onion).expect("the service stays private");
            let served = name_after_services(FileGroup::Clients, state, [(name, &*onion)]);
            let stems = served.stems(state, name, &onion);
            let are_named = stems.clients == name && (!is_start || stems.publisher == name);
            assert!(are_named, "seed {seed}, step {step}: {name} has {stems:?}");
            let text = format!("{onion} {step}");
            let expected = written.insert(onion, text.clone());
            std::fs::create_dir_all(pow_directory(state, &stems.publisher)).expect("there is room");
            for file in files(state, &stems) {
                let found = std::fs::read_to_string(&file).ok();
                assert_eq!(found, expected, "seed {seed}, step {step}: {}", file.display());
                std::fs::write(file, &text).expect("there is room");
            }
        }
    }
}
