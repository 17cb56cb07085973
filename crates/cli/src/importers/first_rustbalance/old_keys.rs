//! Says what the import does with each key in the `config.toml` of the first RustBalance, this
//! program's predecessor. A key is either converted, or left out with a warning that tells the
//! operator what to do. Warnings never show a key's value, because some values are secrets.

use std::collections::BTreeMap;

use toml::{Table, Value};

/// The import's treatment of a key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum KeyOutcome {
    /// The parent module converts the key, and itself warns if the value cannot be converted.
    Converted,
    /// The key has no equivalent. The text gives the reason, and says what the operator should do.
    LeftOut(&'static str),
    /// The first RustBalance had no such key.
    Unknown,
}

/// Every key that the first RustBalance read, as (table, keys, outcome). The table's name is empty
/// for top-level keys.
const KEYS: &[(&str, &[&str], KeyOutcome)] = &[
    ("master", &["onion_address", "identity_key_path"], KeyOutcome::Converted),
    ("target", &["onion_address", "port", "use_tls"], KeyOutcome::Converted),
    ("publish", &["max_intro_points"], KeyOutcome::Converted),
    (
        "health",
        &["http_probe_enabled", "http_probe_path", "http_probe_timeout_secs"],
        KeyOutcome::Converted,
    ),
    ("backends", &["onion_address"], KeyOutcome::Converted),
    (
        "",
        &["local_port", "hidden_service_dir"],
        KeyOutcome::LeftOut(
            "RustBalance carries the service itself: take the HiddenServiceDir out of tor's torrc",
        ),
    ),
    (
        "node",
        &["hidden_service_dir"],
        KeyOutcome::LeftOut(
            "instances have no onion address of their own: take the HiddenServiceDir out of tor's \
             torrc",
        ),
    ),
    (
        "node",
        &["id", "priority"],
        KeyOutcome::LeftOut(
            "the publisher is drawn, and [cluster] names a node: end the old nodes first, then see \
             `rustbalance cluster --help`",
        ),
    ),
    (
        "node",
        &["clock_skew_tolerance_secs"],
        KeyOutcome::LeftOut(
            "the limits are fixed: keep the clock right (NTP); `doctor` looks at it",
        ),
    ),
    (
        "tor",
        &["control_host", "control_port", "control_password", "socks_port"],
        KeyOutcome::LeftOut(
            "no tor is needed beside RustBalance: close its control port, and end it if nothing \
             else uses it",
        ),
    ),
    (
        "publish",
        &["refresh_interval_secs"],
        KeyOutcome::LeftOut(
            "nothing to do: a descriptor is published when it changes and before it expires",
        ),
    ),
    (
        "publish",
        &["takeover_grace_secs"],
        KeyOutcome::LeftOut("nothing to do: in a cluster another node publishes within seconds"),
    ),
    (
        "health",
        &["descriptor_max_age_secs"],
        KeyOutcome::LeftOut(
            "nothing to do: a remote instance is left out when its descriptor expires or it fails \
             its probe",
        ),
    ),
    (
        "coordination",
        &[
            "mode",
            "heartbeat_interval_secs",
            "heartbeat_timeout_secs",
            "lease_duration_secs",
            "backoff_jitter_secs",
        ],
        KeyOutcome::LeftOut(
            "end the old nodes first, then make a cluster: `rustbalance cluster --help`",
        ),
    ),
    (
        "coordination",
        &["cluster_token", "join_secret"],
        KeyOutcome::LeftOut(
            "it opens nothing here: end every node, since its holder may join one and get the \
             key",
        ),
    ),
    (
        "wireguard",
        &[
            "interface",
            "listen_port",
            "tunnel_ip",
            "private_key",
            "public_key",
            "external_endpoint",
            "peers",
        ],
        KeyOutcome::LeftOut("no tunnel is needed: take its interface down, and close its port"),
    ),
    (
        "backends",
        &["name"],
        KeyOutcome::LeftOut("instances get numbers: write it as `name` in [[service.remote]]"),
    ),
];

/// Returns the warnings for the keys of `file` that are left out. Keys of the same table with the
/// same outcome share one warning.
pub(super) fn warnings<'a>(file: &'a Table) -> Vec<String> {
    let mut groups: BTreeMap<(&str, KeyOutcome), Vec<String>> = BTreeMap::new();
    let mut add_key = |table: &'a str, key: &str| {
        let name = if table.is_empty() { key.to_owned() } else { format!("{table}.{key}") };
        let names = groups.entry((table, outcome_of(table, key))).or_default();
        if !names.contains(&name) {
            names.push(name);
        }
    };
    for (key, value) in file {
        match value {
            _ if !KEYS.iter().any(|(table, ..)| *table == key.as_str()) => add_key("", key),
            Value::Table(table) => table.keys().for_each(|nested| add_key(key, nested)),
            Value::Array(list) => {
                let tables = list.iter().filter_map(Value::as_table);
                tables.flat_map(Table::keys).for_each(|nested| add_key(key, nested));
            }
            _ => add_key("", key),
        }
    }
    let to_warning = |((_, outcome), names): ((&str, KeyOutcome), Vec<String>)| match outcome {
        KeyOutcome::Converted => None,
        KeyOutcome::LeftOut(text) => Some(format!("{}: left out: {text}", names.join(", "))),
        KeyOutcome::Unknown => {
            Some(format!("{}: left out: the first RustBalance had no such key", names.join(", ")))
        }
    };
    groups.into_iter().filter_map(to_warning).collect()
}

/// Looks up `key` of `table` in [`KEYS`].
fn outcome_of(table: &str, key: &str) -> KeyOutcome {
    let lists_key =
        |(name, keys, _): &&(&str, &[&str], KeyOutcome)| *name == table && keys.contains(&key);
    KEYS.iter().find(lists_key).map_or(KeyOutcome::Unknown, |(_, _, outcome)| *outcome)
}
