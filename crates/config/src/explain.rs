//! Prints the effective configuration as TOML with comments, for `check --explain`. The output is a
//! valid configuration file, and contains no secret key and no password.
//!
//! Each key's declaration in the module `keys` says how its value is printed. This module puts the
//! tables in order and adds comments. It also prints `[arti]`, whose keys are arti's own and have
//! no declarations.

use std::fmt::Write;

use rustbalance_proxy::config::PortConfig;
use rustbalance_types::redact::REDACTED;

use crate::full::FullConfig;
use crate::keys::{
    RawAdmin, RawCheck, RawClients, RawCluster, RawClusterHydra, RawConfig, RawControl, RawCtor,
    RawDefence, RawHydra, RawListen, RawLog, RawPort, RawPow, RawRemote, RawRoulette, RawService,
    RawSingleOnion, RawTurbo, RawVault,
};
use crate::kinds::RawTable;
use crate::service::ServiceConfig;
use crate::shown::{Shown, quoted_path};

/// Returns the configuration as TOML with comments.
pub fn explain(config: &FullConfig) -> String {
    let mut text = String::new();
    write_config(config, &mut text).expect("writing to a String cannot fail");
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
        let document = toml::Table::from_iter([("arti".to_owned(), arti)]);
        let printed = toml::to_string(&document).map_err(|_| std::fmt::Error)?;
        writeln!(out, "\n# arti's own configuration, as it was written\n{}", printed.trim_end())?;
    }
    Ok(())
}

/// Writes `[[service]]` and its subtables.
fn write_service(
    config: &FullConfig,
    service: &ServiceConfig,
    out: &mut String,
) -> std::fmt::Result {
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
    write_ports(&service.ports, out)?;
    service.settings.remotes.iter().try_for_each(|remote| write_table::<RawRemote>(remote, out))
}

/// Writes a `[[service.port]]` for each of `ports`.
pub(crate) fn write_ports(ports: &[PortConfig], out: &mut String) -> std::fmt::Result {
    for port in ports {
        write_table::<RawPort>(port, out)?;
        match &port.check {
            Some(check) => write_table::<RawCheck>(check, out)?,
            None => writeln!(out, "# no [service.port.check]: streams alone tell who is down")?,
        }
    }
    Ok(())
}

fn write_table<T: RawTable>(table: &T::Checked, out: &mut String) -> std::fmt::Result {
    writeln!(out, "\n{}", T::TABLE.heading)?;
    write_keys::<T>(table, out)
}

/// Writes the keys of a table, in the order of their declarations. `T::SHOWN` has a function for
/// each key, which takes the key's value from `table`.
fn write_keys<T: RawTable>(table: &T::Checked, out: &mut String) -> std::fmt::Result {
    for (key, value_of) in T::TABLE.keys.iter().zip(T::SHOWN) {
        match value_of(table) {
            Shown::Value(value) if key.unit.is_empty() => writeln!(out, "{} = {value}", key.name)?,
            Shown::Value(value) => writeln!(out, "{} = {value}  # {}", key.name, key.unit)?,
            Shown::Unset => {
                let default = key.default.words.replace('`', "");
                writeln!(out, "# {} is not set: {default}", key.name)?;
            }
            Shown::Nothing => {}
        }
    }
    Ok(())
}

/// Redacts bridge lines and passwords in arti's tables, including passwords in URLs.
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
                    toml::Value::String(text) if is_secret(key) => REDACTED.clone_into(text),
                    toml::Value::Array(values) if is_secret(key) => {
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
fn is_secret(key: &str) -> bool {
    key == "bridges" || key.contains("password")
}
