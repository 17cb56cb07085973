//! The services that releases have added, from `tests/no_network/released/stored/`.

use std::path::{Path, PathBuf};

use rustbalance_config::FullConfig;
use rustbalance_onion::ServiceSettings;
use rustbalance_proxy::handler::Handlers;
use rustbalance_types::whole_file;
use rustbalance_vault::control_port;
use serde_json::Value;

use super::{ServiceDefinition, files};

#[test]
fn an_added_service_of_a_release_is_inherited_with_its_directory() {
    let (definition, directory, settings) = inherit("ac3aea46");
    assert_eq!(settings.clients_directory, Some(files::clients_directory(&directory)));
    assert_eq!(definition["mask"], Value::Null);
}

/// The crate `onion` opens the directory's files with this mask.
#[test]
fn an_added_service_of_a_release_is_inherited_with_its_mask() {
    let (definition, _, settings) = inherit("1d08e5ac");
    assert!(settings.pow.enabled);
    assert_eq!(definition["mask"].as_array().map(Vec::len), Some(32));
}

/// Inherits the service of a release. Returns its definition as this version would hand it on, its
/// directory and its settings.
fn inherit(release: &str) -> (Value, PathBuf, ServiceSettings) {
    let stored = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join(format!("../../tests/no_network/released/stored/{release}/added"));
    let read = |name: &str| std::fs::read_to_string(stored.join(name)).expect("it is committed");
    let state_dir = stored.join("state");
    let inherited = read("inherited.json");
    let inherited = inherited.replace("/tmp/rb-stored/state", &state_dir.to_string_lossy());
    let [inherited]: [Value; 1] = serde_json::from_str(&inherited).expect("one service");
    let definition: ServiceDefinition =
        serde_json::from_value(inherited["definition"].clone()).expect("today's type reads it");
    let handed_on = serde_json::to_value(&definition).expect("the definition came from JSON");
    for (name, value) in inherited["definition"].as_object().expect("an object") {
        assert_eq!(&handed_on[name], value, "{name}");
    }
    let directory = files::directory(&state_dir, definition.id);
    assert!(directory.join("revisions-mirror.json").is_file(), "{}", directory.display());

    let key = inherited["key"].as_str().expect("a text");
    let key = control_port::parse(key.as_bytes()).expect("a key");
    let empty = tempfile::tempdir().expect("a temporary directory");
    let path = empty.path().join("rustbalance.toml");
    let text = b"state_dir = \"state\"\nadded_services_max = 1";
    whole_file::replace(&path, text).expect("there is room");
    let config = FullConfig::load(&path).expect("the file is right");
    let checked = definition.check(key, &config, &Handlers::default()).expect("it can be served");
    let settings = checked.config.settings;
    assert_eq!(checked.keys.onion_address().to_string(), read("address").trim());
    assert_eq!(settings.name, "mirror");
    (handed_on, directory, settings)
}
