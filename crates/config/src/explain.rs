//! The effective configuration as TOML with comments: what `check --explain` prints. It can be read
//! back as a configuration file. No key's contents and no password is in it.
//!
//! The declaration of a key (in `keys`) says what is printed of it. This module has the order of
//! the tables, and the values of more than one line.

use std::fmt::Write;
use std::path::Path;
use std::time::Duration;

use rustbalance_proxy::config::{BackendAddress, PortConfig, PortTarget, ProxyProtocol};
use rustbalance_types::redact::REDACTED;

use crate::checked::{Config, Service};
use crate::full::{FullConfig, FullPort, FullService};
use crate::keys::{
    RawAdmin, RawBackend, RawCheck, RawClients, RawCluster, RawClusterHydra, RawConfig, RawControl,
    RawCtor, RawDefence, RawHydra, RawListen, RawLog, RawPort, RawPow, RawRemote, RawRoulette,
    RawService, RawSingleOnion, RawTurbo, RawVault,
};
use crate::schema::RawTable;

/// What is printed of a key.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Shown {
    /// `key = value`, with the value as TOML has it.
    Value(String),
    /// That it is not set, and what holds then.
    Unset,
    /// Nothing: tables stand for it, or another key makes it useless.
    Nothing,
}

impl Shown {
    /// Its value, or nothing.
    pub(crate) fn if_there<T>(value: Option<T>) -> Shown
    where
        Shown: From<T>,
    {
        value.map_or(Shown::Nothing, Shown::from)
    }
}

impl<T> From<Option<T>> for Shown
where
    Shown: From<T>,
{
    fn from(value: Option<T>) -> Shown {
        value.map_or(Shown::Unset, Shown::from)
    }
}

/// Values that TOML writes as Rust does.
macro_rules! shown_as_it_is {
    ($($value:ty),*) => {
        $(impl From<$value> for Shown {
            fn from(value: $value) -> Shown {
                Shown::Value(value.to_string())
            }
        })*
    };
}

shown_as_it_is!(bool, u8, u16, u32, u64, u128);

impl From<&str> for Shown {
    fn from(text: &str) -> Shown {
        Shown::Value(quoted(text))
    }
}

impl From<String> for Shown {
    fn from(text: String) -> Shown {
        Shown::Value(quoted(&text))
    }
}

impl From<&Path> for Shown {
    fn from(path: &Path) -> Shown {
        Shown::Value(quoted_path(path))
    }
}

/// In seconds: a key with another unit shows the number itself.
impl From<Duration> for Shown {
    fn from(duration: Duration) -> Shown {
        Shown::from(duration.as_secs())
    }
}

/// As [`explain_full`], with the defaults of the keys that `config` cannot carry.
pub fn explain(config: &Config) -> String {
    explain_full(&config.clone().into())
}

/// Print a configuration.
pub fn explain_full(config: &FullConfig) -> String {
    let mut text = String::new();
    write_config(config, &mut text).expect("a String takes all that is written to it");
    text
}

fn write_config(config: &FullConfig, out: &mut String) -> std::fmt::Result {
    match &config.file {
        Some(file) => writeln!(out, "# The effective configuration of {}.", file.display())?,
        None => writeln!(out, "# The effective configuration of the command line.")?,
    }
    writeln!(out, "# Defaults are filled in and paths are complete.\n")?;
    write_keys::<RawConfig>(config, out)?;
    for service in &config.services {
        write_service(config, service, out)?;
    }
    config.listens.iter().try_for_each(|listen| write_table::<RawListen>(listen, out))?;
    write_table::<RawVault>(config, out)?;
    write_table::<RawTurbo>(config, out)?;
    write_table::<RawHydra>(config, out)?;
    write_table::<RawDefence>(config, out)?;
    write_table::<RawSingleOnion>(config, out)?;
    write_table::<RawCtor>(config, out)?;
    write_table::<RawCluster>(config, out)?;
    write_table::<RawClusterHydra>(config, out)?;
    write_table::<RawRoulette>(config, out)?;
    write_table::<RawAdmin>(config, out)?;
    write_table::<RawControl>(config, out)?;
    write_table::<RawLog>(config, out)?;
    if !config.arti.is_empty() {
        let mut arti = toml::Value::Table(config.arti.clone());
        redact(&mut arti);
        let whole = toml::Table::from_iter([("arti".to_owned(), arti)]);
        let printed = toml::to_string(&whole).map_err(|_| std::fmt::Error)?;
        writeln!(out, "\n# arti's own configuration, as it was written\n{}", printed.trim_end())?;
    }
    Ok(())
}

/// `[[service]]`, and the tables below it.
fn write_service(config: &FullConfig, service: &Service, out: &mut String) -> std::fmt::Result {
    let extension = config.extension.service(&service.settings.name);
    let service = &FullService { service: service.clone(), extension };
    write_table::<RawService>(service, out)?;
    if service.has_clusters_key {
        let path = quoted_path(&config.key_file(service));
        writeln!(out, "# The key comes by `rustbalance cluster join`, and is kept in {path}.")?;
    } else if service.key_path.is_none() && service.credentials_path.is_none() {
        let path = quoted_path(&config.key_file(service));
        writeln!(out, "# The key is made at the first start, in {path}.")?;
    }
    write_table::<RawClients>(service, out)?;
    write_table::<RawPow>(service, out)?;
    for port in &service.ports {
        let has_tor_line = port.proxy_protocol == Some(ProxyProtocol::V1)
            && service.extension.tor_line_ports.contains(&port.virtual_first);
        write_table::<RawPort>(&FullPort { port: port.clone(), has_tor_line }, out)?;
        match &port.check {
            Some(check) => write_table::<RawCheck>(check, out)?,
            None => writeln!(out, "# no [service.port.check]: streams alone tell who is down")?,
        }
    }
    service.settings.remotes.iter().try_for_each(|remote| write_table::<RawRemote>(remote, out))
}

fn write_table<T: RawTable>(table: &T::Means, out: &mut String) -> std::fmt::Result {
    writeln!(out, "\n{}", T::TABLE.heading)?;
    write_keys::<T>(table, out)
}

/// The keys of a table, in the order of their declarations.
fn write_keys<T: RawTable>(table: &T::Means, out: &mut String) -> std::fmt::Result {
    for (key, shown) in T::TABLE.keys.iter().zip(T::SHOWN) {
        match shown(table) {
            Shown::Value(value) if key.unit.is_empty() => writeln!(out, "{} = {value}", key.name)?,
            Shown::Value(value) => writeln!(out, "{} = {value}  # {}", key.name, key.unit)?,
            Shown::Unset => {
                let words = key.default.words.replace('`', "");
                writeln!(out, "# {} is not set: {words}", key.name)?;
            }
            Shown::Nothing => {}
        }
    }
    Ok(())
}

/// The backends of a port, each in its long form.
pub(crate) fn backends(port: &PortConfig) -> Shown {
    let PortTarget::Backends(backends) = &port.target else { return Shown::Nothing };
    let mut list = "[\n".to_owned();
    for backend in backends {
        let keys = RawBackend::TABLE.keys.iter().zip(RawBackend::SHOWN);
        let values = keys.filter_map(|(key, shown)| match shown(backend) {
            Shown::Value(value) => Some(format!("{} = {value}", key.name)),
            Shown::Unset | Shown::Nothing => None,
        });
        list.push_str(&format!("    {{ {} }},\n", values.collect::<Vec<_>>().join(", ")));
    }
    list.push(']');
    Shown::Value(list)
}

/// Names of backends that are looked up, where there are some.
pub(crate) fn names(port: &PortConfig) -> Shown {
    let PortTarget::Backends(backends) = &port.target else { return Shown::Nothing };
    let name = |address: &BackendAddress| match address {
        BackendAddress::Name { host, .. } => Some(quoted(host)),
        _ => None,
    };
    let names: Vec<String> = backends.iter().filter_map(|one| name(&one.address)).collect();
    match names.is_empty() {
        true => Shown::Nothing,
        false => Shown::Value(format!("[{}]", names.join(", "))),
    }
}

/// The word that stands for a value in the configuration.
pub(crate) fn word<T: PartialEq>(words: &[(&'static str, T)], value: &T) -> &'static str {
    let found = words.iter().find(|(_, other)| other == value);
    found.map(|(word, _)| *word).expect("each value has a word")
}

/// A text in TOML's quotes.
pub(crate) fn quoted(text: &str) -> String {
    toml::Value::String(text.to_owned()).to_string()
}

/// A path in TOML's quotes.
pub(crate) fn quoted_path(path: &Path) -> String {
    quoted(&path.to_string_lossy())
}

/// Take bridge lines and passwords in URLs out of arti's tables.
fn redact(value: &mut toml::Value) {
    match value {
        toml::Value::String(text) => {
            if let Some((scheme, rest)) = text.split_once("://")
                && let Some((_, host)) = rest.rsplit_once('@')
            {
                *text = format!("{scheme}://{REDACTED}@{host}");
            }
        }
        toml::Value::Array(values) => values.iter_mut().for_each(redact),
        toml::Value::Table(table) => {
            for (key, value) in table.iter_mut() {
                match value {
                    toml::Value::String(text) if secret(key) => REDACTED.clone_into(text),
                    toml::Value::Array(values) if secret(key) => {
                        *values = vec![toml::Value::String(REDACTED.to_owned())];
                    }
                    value => redact(value),
                }
            }
        }
        _ => {}
    }
}

/// Whether the values of a key are secret.
fn secret(key: &str) -> bool {
    key == "bridges" || key.contains("password")
}
