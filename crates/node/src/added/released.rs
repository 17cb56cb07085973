//! A service that release ac3aea46 has added, from `tests/no_network/released/stored/`.

use std::path::Path;

use rustbalance_config::FullConfig;
use rustbalance_proxy::handler::Handlers;
use rustbalance_types::whole_file;
use rustbalance_vault::control_port;
use serde_json::Value;

use super::{ServiceDefinition, files};

#[test]
fn an_added_service_of_a_release_is_inherited_with_its_directory() {
    let stored = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../tests/no_network/released/stored/ac3aea46/added");
    let read = |name: &str| std::fs::read_to_string(stored.join(name)).expect("it is committed");
    let state_dir = stored.join("state");
    let inherited = read("inherited.json");
    let inherited = inherited.replace("/tmp/rb-stored/state", &state_dir.to_string_lossy());
    let [inherited]: [Value; 1] = serde_json::from_str(&inherited).expect("one service");
    let definition: ServiceDefinition =
        serde_json::from_value(inherited["definition"].clone()).expect("today's type reads it");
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
    let settings = checked.resolved.settings;
    assert_eq!(checked.keys.onion_address().to_string(), read("address").trim());
    assert_eq!(settings.name, "mirror");
    assert_eq!(settings.clients_directory, Some(files::clients_directory(&directory)));
}
