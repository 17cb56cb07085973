//! The settings that a ticket brings, and those that it must not bring.

use std::path::Path;

use super::{CARRIED, NodeSettings, NodeSettingsError, carried_key};
use crate::explain::explain;
use crate::full::FullConfig;
use crate::keys::RawConfig;
use crate::kinds::RawTable as _;

const FRESH: &str = "state_dir = '/state'\n[[service]]\nport = [{ virtual = 80, hello = true }]\n";

const PROXY: &str = "[arti.channel]\noutbound_proxy = 'socks5://me:secret@127.0.0.1:1'\n";

/// A node whose settings are all carried, except `state_dir` and `enabled`.
const NODE: &str = "state_dir = '/state'
    vault = { rejoin = 'approve', memory = 'require' }
    defence.close_overused = true
    [cluster]
    enabled = true
    profile = 'wan'
    hydra = { standby = 1, rate_factor = 4 }
    roulette = { level = 'calm', draw = 2 }
    [[service]]
    name = 'shop'
    key = 'cluster'
    clients.directory = '/state/clients-shop'
    bytes_per_circuit_per_second = 5000
    [[service.port]]
    virtual = '80-81'
    backends = ['127.0.0.1:1', { address = 'web:2', backup = true }]
    allow_hostnames = ['web']
    proxy_protocol = 'tor'
    check.kind = 'http'
";

fn load(text: &str) -> FullConfig {
    FullConfig::from_text(text, Path::new("/etc/a.toml")).unwrap_or_else(|error| panic!("{error}"))
}

fn settings(text: &str) -> NodeSettings {
    NodeSettings::of(&load(text)).expect("it is TOML")
}

#[test]
fn a_new_node_gets_the_same_effective_configuration() {
    let mut tables = settings(NODE).tables_for(&load(FRESH)).expect("all keys are carried");
    tables.insert("state_dir".to_owned(), "/state".into());
    let text = tables.to_string().replace("[cluster]\n", "[cluster]\nenabled = true\n");
    assert_eq!(explain(&load(&text)), explain(&load(NODE)));
}

#[test]
fn no_secret_and_no_path_of_a_key_is_carried() {
    let text = NODE.replace("'cluster'", "'/secret.key'").replace("/state", "/secret");
    let text = text.replace("memory = 'require'", "unlock = 'file:/secret'");
    let settings = settings(&format!("{text}{PROXY}[admin]\nlisten = '127.0.0.1:3'\nonion = true"));
    let json = serde_json::to_string(&settings).expect("it is JSON");
    assert!(!json.contains("secret") && !json.contains("dashboard"), "{json}");
}

#[test]
fn a_machine_needs_its_own_restrictions_where_the_signer_has_some() {
    let reachable = "[arti.path_rules]\nreachable_addrs = ['0.0.0.0/0:*']";
    for table in [PROXY, reachable, "[turbo]\nsource_addresses = ['127.0.0.2']"] {
        let settings = settings(&format!("{NODE}{table}"));
        let refused = settings.tables_for(&load(FRESH));
        assert!(matches!(refused, Err(NodeSettingsError::Unrestricted(_))), "{refused:?}");
        settings.tables_for(&load(&format!("{FRESH}{table}"))).expect("it has its own");
    }
}

#[test]
fn a_ticket_with_any_other_key_or_with_control_characters_is_refused() {
    for tables in [
        "ctor.binary = 'sh'",
        "state_dir = '/'",
        "vault.unlock = 'wait'",
        "cluster.listen = '127.0.0.1:1'",
        "service = [{ hostname_file = 'file' }]",
        "service = [{ name = \"\\u001b[2J\" }]",
    ] {
        let tables = tables.parse().expect("it is TOML");
        let settings = NodeSettings { tables, ..settings(NODE) };
        assert!(settings.tables_for(&load(FRESH)).is_err(), "{settings:?}");
    }
}

/// Fails for a new key, until its author has added it to `CARRIED` or to this list.
#[test]
fn each_key_is_carried_or_is_known_to_stay() {
    let mut staying = Vec::new();
    for table in RawConfig::TABLE.all() {
        if CARRIED.iter().any(|(heading, _)| *heading == table.heading) {
            let names = table.keys.iter().map(|key| key.name);
            staying.extend(names.filter(|name| carried_key(table, name).is_none()));
        }
    }
    // The last seven are carried as keys of `[hydra]`.
    let expected = "state_dir trusted_group drain_s drain_serves_new memory_max \
        added_services_max direct_links \
        turbo ctor listen admin control log arti key credentials hostname_file \
        master_onion_addresses \
        remote_interval_min_s remote_interval_max_s clients remote client_key unlock \
        stored_periods standby confirmed enabled name listen advertise weight rate_factor \
        rate_floor half_life_s harm_percent rendezvous_floor busy_percent hold_s";
    assert_eq!(staying.join(" "), expected);
}
