//! [`NodeSettings`], the part of a configuration that a cluster's ticket brings to a new node.
//!
//! The node that signs a ticket takes them from its running configuration. `cluster join --listen`
//! checks them against the same list, [`CARRIED`], and writes them to its own file. They never hold
//! a secret, the path of a key, or a setting that describes a machine.

use rustbalance_tor::config::ReachablePatterns;
use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use crate::explain::explain;
use crate::full::FullConfig;
use crate::keys::{KEY_FROM_CLUSTER, RawConfig};
use crate::kinds::RawTable as _;
use crate::schema::{self, ExampleLine, Key};
use crate::settings::{DASHBOARD_SERVICE, has_proxy};

/// The keys that a ticket carries, by the heading of their table.
const CARRIED: &[(&str, &str)] = &[
    ("", "service vault hydra defence single_onion cluster"),
    (
        "[[service]]",
        "name intro_points_per_instance intro_instances intro_points_max distinct_descriptors \
         dos_rate_per_second dos_burst streams_per_circuit_max streams_per_circuit_per_second \
         streams_per_circuit_burst bytes_per_circuit_per_second bytes_per_circuit_burst \
         over_limit allow_unknown_ports verify_interval_s theft_check_s pow port",
    ),
    ("[service.pow]", "enabled queue_rate queue_burst"),
    (
        "[[service.port]]",
        "virtual balance backends allow_hostnames resolve_interval_s hello connect_timeout_s \
         queue_max queue_timeout_s idle_timeout_s half_close_timeout_s slow_start_s \
         proxy_protocol check",
    ),
    ("backends", "address weight backup check connections_max lane"),
    ("[service.port.check]", "kind path host status tls interval_s timeout_s rise fall strict"),
    ("[vault]", "warn_days memory rejoin"),
    (
        "[hydra]",
        "mode rate_factor rate_floor half_life_s harm_percent rendezvous_floor busy_percent \
         hold_s swaps_per_hour",
    ),
    (
        "[defence]",
        "rendezvous_use_ratio close_overused hsdir_bytes_max circuit_bytes_max circuit_age_max_s \
         no_link_s circuits_failing_s",
    ),
    ("[single_onion]", "enabled location_is_public"),
    ("[cluster]", "profile rotation_s island_after_s refound_after_s evict_s hydra roulette"),
    ("[cluster.hydra]", "standby mode swaps_per_hour"),
    ("[cluster.roulette]", "level draw epoch_s reuse_points grace_s"),
];

/// The settings that all nodes of a cluster have in common.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeSettings {
    /// The keys of [`CARRIED`] that differ from their defaults, as in a configuration file.
    tables: Table,
    /// The names of the services that have client authorization.
    private: Vec<String>,
    /// Whether the signer has `outbound_proxy`. The value may hold a password, and is not carried.
    has_proxy: bool,
    /// Whether the signer has `reachable_addrs`.
    has_reachable_addrs: bool,
    /// Whether the signer has `source_addresses`. A release that lacks this field refuses a ticket
    /// that has it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_source_addresses: bool,
}

/// Why a machine does not take a ticket's settings.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum NodeSettingsError {
    /// The ticket has a key that is not on the list.
    #[error("the ticket sets {0:?}, which this version takes from no ticket; compare the versions")]
    NotCarried(String),
    /// A text in the ticket could mislead the reader of a terminal.
    #[error("the ticket's setting {0:?} has unprintable characters")]
    Unprintable(String),
    /// The signer restricts its links to relays, and this machine would not.
    #[error(
        "the node that made the ticket has {0}, and this machine would dial relays without it; \
         write this machine's own value into its configuration first"
    )]
    Unrestricted(&'static str),
}

impl NodeSettings {
    /// Takes the settings from the configuration of a node.
    ///
    /// # Errors
    /// If the configuration cannot be written as TOML, which is not expected.
    pub fn of(config: &FullConfig) -> Result<NodeSettings, toml::de::Error> {
        let mut config = config.clone();
        config.file = None;
        if config.admin.onion {
            config.services.retain(|service| service.settings.name != DASHBOARD_SERVICE);
        }
        let mut tables = explain(&config).parse()?;
        keep_carried(&mut tables, RawConfig::TABLE);
        for (table, service) in services_mut(&mut tables).zip(&config.services) {
            table.insert("name".to_owned(), service.settings.name.as_str().into());
            if !service.settings.pow.enabled {
                table.remove("pow");
            }
        }
        let settings = config.services.iter().map(|service| &service.settings);
        let private = settings.filter(|settings| settings.clients_directory.is_some());
        Ok(NodeSettings {
            tables,
            private: private.map(|settings| settings.name.clone()).collect(),
            has_proxy: has_proxy(&config.arti),
            has_reachable_addrs: ReachablePatterns::of(&config.arti).is_set(),
            has_source_addresses: !config.turbo.source_addresses.is_empty(),
        })
    }

    /// Returns the tables for the file of a machine that now has the configuration `local`. The
    /// caller checks their values, by loading that file's new text.
    ///
    /// # Errors
    /// [`NodeSettingsError`].
    pub fn tables_for(&self, local: &FullConfig) -> Result<Table, NodeSettingsError> {
        check_carried(&self.tables, RawConfig::TABLE)?;
        if self.has_proxy && !has_proxy(&local.arti) {
            return Err(NodeSettingsError::Unrestricted("[arti.channel] outbound_proxy"));
        }
        if self.has_reachable_addrs && !ReachablePatterns::of(&local.arti).is_set() {
            return Err(NodeSettingsError::Unrestricted("[arti.path_rules] reachable_addrs"));
        }
        if self.has_source_addresses && local.turbo.source_addresses.is_empty() {
            return Err(NodeSettingsError::Unrestricted("[turbo] source_addresses"));
        }
        let mut tables = self.tables.clone();
        for service in services_mut(&mut tables) {
            service.insert("key".to_owned(), KEY_FROM_CLUSTER.into());
            let name = service.get("name").and_then(Value::as_str);
            if let Some(name) = self.private.iter().find(|private| Some(private.as_str()) == name) {
                let directory = local.state_dir.join(format!("clients-{name}"));
                let directory = directory.display().to_string();
                service.insert("clients".to_owned(), toml::toml! { directory = directory }.into());
            }
        }
        Ok(tables)
    }
}

fn services_mut(tables: &mut Table) -> impl Iterator<Item = &mut Table> {
    let services = tables.get_mut("service").and_then(Value::as_array_mut);
    services.into_iter().flatten().filter_map(Value::as_table_mut)
}

/// Returns the declaration of the key `name`, if a ticket carries that key.
fn carried_key(schema: &schema::Table, name: &str) -> Option<&'static Key> {
    let (_, names) = CARRIED.iter().find(|(heading, _)| *heading == schema.heading)?;
    let name = names.split(' ').find(|carried| *carried == name)?;
    schema.keys.iter().find(|key| key.name == name)
}

/// Removes the keys that a ticket does not carry, those with their default, and empty tables.
fn keep_carried(table: &mut Table, schema: &schema::Table) {
    table.retain(|name, value| {
        let Some(key) = carried_key(schema, name) else { return false };
        match (key.inner, value) {
            (Some(inner), Value::Table(table)) => {
                keep_carried(table, inner);
                !table.is_empty()
            }
            (Some(inner), Value::Array(list)) => {
                for table in list.iter_mut().filter_map(Value::as_table_mut) {
                    keep_carried(table, inner);
                }
                true
            }
            (_, value) => !is_default(key, value),
        }
    });
}

fn is_default(key: &Key, value: &Value) -> bool {
    // A default that is described in words depends on other keys.
    let is_constant = key.default.line == ExampleLine::Default && key.default.words.is_empty();
    is_constant && key.default.value.to_string() == value.to_string()
}

/// Checks that `table` has only keys that a ticket carries, and only printable texts.
fn check_carried(table: &Table, schema: &schema::Table) -> Result<(), NodeSettingsError> {
    let is_printable = |c: char| matches!(c, ' '..='~') || c.is_alphanumeric();
    for (name, value) in table {
        let not_carried = || NodeSettingsError::NotCarried(name.clone());
        let key = carried_key(schema, name).ok_or_else(not_carried)?;
        for value in value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice) {
            match value {
                Value::Table(table) => check_carried(table, key.inner.ok_or_else(not_carried)?)?,
                Value::Array(_) => return Err(not_carried()),
                Value::String(text) if !text.chars().all(is_printable) => {
                    return Err(NodeSettingsError::Unprintable(name.clone()));
                }
                _ => {}
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
