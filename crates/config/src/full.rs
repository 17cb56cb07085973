//! [`FullConfig`], the whole checked configuration: a [`Config`], and the keys of the file for
//! which `Config` has no field.
//!
//! `Config` is public, and other programs may build it and its field types with struct literals, so
//! adding a field or a variant would break them. A new key becomes a field of [`ConfigExtension`]
//! or [`ServiceExtension`] instead, and is called an *extension key*.
//!
//! The functions that return a plain `Config` refuse a file that sets an extension key. They detect
//! such a key by comparing the `ConfigExtension` with its default, so no list of extension keys has
//! to be maintained.
//!
//! Only this crate, `node` and `cli` know of extension keys. The crates below `node` get a
//! [`ResolvedService`](crate::resolved::ResolvedService).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::path::PathBuf;

use rustbalance_onion::config::{DefenceSettings, SingleOnion};
use rustbalance_proxy::config::{BackendAddress, CheckConfig, OverLimit};
use rustbalance_torcontrol::HashedPassword;

use crate::limits::ADDED_SERVICES_DEFAULT;
use crate::problem::ConfigError;
use crate::settings::{Config, Overrides, Service};

/// A checked configuration with every key of the file, including keys that later versions add.
///
/// Create it with [`ConfigBuilder::build_full`](crate::builder::ConfigBuilder::build_full), from a
/// file with [`FullConfig::load`], or from a [`Config`]. It dereferences to `Config`.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct FullConfig {
    /// The keys for which `Config` has a field.
    pub config: Config,
    /// The other keys.
    #[doc(hidden)]
    pub extension: ConfigExtension,
}

/// The keys for which [`Config`] has no field. `Default` is the value when the file sets none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConfigExtension {
    /// Whether `drain_serves_new` is `false`: after SIGTERM, new clients are refused while the
    /// process waits for the open streams to end.
    pub drain_refuses_new: bool,
    /// The table `[control]`, which configures the control port.
    pub control: ControlKeys,
    /// The file with a further token for `/metrics`, which several processes can share.
    pub metrics_token_file: Option<PathBuf>,
    /// Whether `[cluster.roulette] draw` is `"auto"`. If so, `Roulette` has the default number.
    pub is_draw_auto: bool,
    /// `[turbo] bandwidth_mbit`; see [`crate::capacity`].
    pub(crate) bandwidth: Option<WantedBandwidth>,
    /// The ID of the group that may share the state and the keys.
    pub(crate) trusted_group: Option<u32>,
    /// The key `added_services_max`. `None` means the default; see
    /// [`ConfigExtension::added_services_max`].
    pub(crate) added_services_max: Option<usize>,
    /// The table `[defence]`, if the file has no service. Otherwise each service's settings have a
    /// copy of the table, and this field is unused.
    pub(crate) defence: DefenceSettings,
    /// The table `[single_onion]`, if the file has no service. Otherwise each service's settings
    /// have a copy of the table, and this field is unused.
    pub(crate) single_onion: Option<SingleOnion>,
    /// The extension keys of each service, by its name; see [`ConfigExtension::service`].
    pub(crate) services: BTreeMap<String, ServiceExtension>,
}

/// The key `[turbo] bandwidth_mbit`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WantedBandwidth {
    pub(crate) mbit: u32,
    /// Whether the file lacks `stacks`. `Turbo::stacks` then has the number that this rate needs.
    pub(crate) sets_stacks: bool,
}

/// The keys of `[[service]]`, and of the tables below it, for which [`Service`] has no field.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServiceExtension {
    /// The file to which the onion address is written.
    pub hostname_file: Option<PathBuf>,
    /// The number of instances that keep introduction points, if the key is set.
    pub intro_instances: Option<u16>,
    /// The first virtual port of each port range with `proxy_protocol = "tor"`. Such a range sends
    /// its backends C tor's variant of the PROXY protocol line. Its `PortConfig` cannot express
    /// that, and has `ProxyProtocol::V1`.
    pub tor_line_ports: BTreeSet<u16>,
    /// The keys `tls` and `status` of each health check that sets one, by the first virtual port of
    /// its range.
    pub checks: BTreeMap<u16, CheckExtension>,
}

/// The keys of a health check for which [`CheckConfig`] has no field.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CheckExtension {
    /// Whether the check speaks TLS.
    pub tls: bool,
    /// The only status with which an HTTP check passes; `None`: any from 200 to 399.
    pub status: Option<u16>,
    /// Whether a backend that is down gets no stream, even as the last resort.
    pub strict: bool,
}

/// The keys of `[control]`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ControlKeys {
    /// The control port's address. If it is set, `cookie_file` or `password` is set too.
    pub listen: Option<ControlAddress>,
    /// The file to which the authentication cookie is written.
    pub cookie_file: Option<PathBuf>,
    /// The hash of the password.
    pub password: Option<HashedPassword>,
    /// The SOCKS port of a tor beside this process, which the control port reports.
    pub socks_address: Option<SocketAddr>,
    /// Whether `listen` may be an address that other machines reach.
    pub may_listen_beyond_loopback: bool,
    /// The ID of the group that may read the cookie and connect to the socket.
    pub group: Option<u32>,
    /// The host names that `ADD_ONION` may give as targets, in lower case.
    pub host_names: Vec<String>,
    /// The keys that begin with `default_`.
    pub defaults: AddOnionDefaults,
}

/// The defaults for the settings that an `ADD_ONION` command does not give. A field of `None` means
/// the same default as in a `[[service]]`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct AddOnionDefaults {
    /// `[service.pow] enabled`.
    pub has_pow: bool,
    /// `[service.pow] queue_rate`, if it is a number.
    pub pow_queue_rate: Option<u32>,
    /// `streams_per_circuit_max`.
    pub streams_max: Option<u32>,
    /// `streams_per_circuit_per_second`.
    pub streams_per_second: Option<u64>,
    /// `bytes_per_circuit_per_second`.
    pub bytes_per_second: Option<u64>,
    /// `over_limit`.
    pub over_limit: OverLimit,
}

/// The address of the control port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ControlAddress {
    /// An IP address and a port.
    Tcp(SocketAddr),
    /// A socket file.
    Unix(PathBuf),
}

/// A service together with its extension keys, for `check --explain`.
pub(crate) struct FullService {
    pub service: Service,
    pub extension: ServiceExtension,
}

/// A health check together with its extension keys, for `check --explain`.
pub(crate) struct FullCheck {
    pub config: CheckConfig,
    pub extension: CheckExtension,
}

impl FullConfig {
    /// Returns the settings of single onion mode, if the process uses that mode.
    pub fn single_onion(&self) -> Option<&SingleOnion> {
        let fallback = self.extension.single_onion.as_ref();
        self.config.single_onion().or(fallback.filter(|_| self.services.is_empty()))
    }

    /// Makes this process trust the group of `trusted_group`, if that key is set. Call this before
    /// the state or a key is read, and not at a reload.
    #[doc(hidden)]
    pub fn trust_group(&self) {
        if let Some(group) = self.extension.trusted_group {
            rustbalance_types::trusted_group::set(group);
        }
    }

    /// The settings of `[defence]`.
    pub(crate) fn defence(&self) -> DefenceSettings {
        self.services.first().map_or(self.extension.defence, |service| service.settings.defence)
    }

    /// Applies the command line's options to the configuration.
    ///
    /// # Errors
    /// As [`Config::with_overrides`].
    #[doc(hidden)]
    pub fn with_overrides(self, overrides: &Overrides) -> Result<FullConfig, ConfigError> {
        Ok(FullConfig { config: self.config.with_overrides(overrides)?, ..self })
    }
}

impl ConfigExtension {
    /// Returns the extension keys of the service `name`.
    pub fn service(&self, name: &str) -> ServiceExtension {
        self.services.get(name).cloned().unwrap_or_default()
    }

    /// Returns the maximum number of services that may be added at run time.
    pub fn added_services_max(&self) -> usize {
        self.added_services_max.unwrap_or(ADDED_SERVICES_DEFAULT)
    }

    /// Stores the extension keys of a service. A service that sets none gets no entry, so that a
    /// file without extension keys yields `ConfigExtension::default()`.
    pub(crate) fn set_service(&mut self, name: &str, extension: ServiceExtension) {
        if extension != ServiceExtension::default() {
            self.services.insert(name.to_owned(), extension);
        }
    }
}

impl fmt::Display for ControlAddress {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ControlAddress::Tcp(address) => address.fmt(formatter),
            ControlAddress::Unix(path) => BackendAddress::Unix(path.clone()).fmt(formatter),
        }
    }
}

impl From<Config> for FullConfig {
    fn from(config: Config) -> FullConfig {
        FullConfig { config, extension: ConfigExtension::default() }
    }
}

impl Deref for FullConfig {
    type Target = Config;

    fn deref(&self) -> &Config {
        &self.config
    }
}

impl DerefMut for FullConfig {
    fn deref_mut(&mut self) -> &mut Config {
        &mut self.config
    }
}

impl Deref for FullService {
    type Target = Service;

    fn deref(&self) -> &Service {
        &self.service
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::FullConfig;
    use crate::Config;
    use crate::builder::{ConfigBuilder, PortBuilder, ServiceBuilder};
    use crate::explain::explain;

    /// Two services, with these values of `hostname_file`.
    fn with_files(files: [Option<&str>; 2]) -> ConfigBuilder {
        let mut builder = ConfigBuilder::new("/srv/state");
        for (name, file) in ["shop", "wiki"].into_iter().zip(files) {
            let service = ServiceBuilder::new(name).port(PortBuilder::new(80).set("hello", true));
            let set = |service: ServiceBuilder, file| service.set("hostname_file", file);
            builder = builder.service(file.into_iter().fold(service, set));
        }
        builder
    }

    #[test]
    fn a_released_entry_point_refuses_by_name_the_key_that_it_cannot_carry() {
        let builder = with_files([None, Some("/srv/hostname")]);
        let full = builder.build_full().expect("the keys are right");
        assert_eq!(full.extension.service("shop").hostname_file, None);
        assert_eq!(full.extension.service("wiki").hostname_file, Some("/srv/hostname".into()));
        let text = explain(&full);
        let file = Path::new("/etc/rustbalance.toml");
        let again = FullConfig::from_text(&text, file).expect("the printed text is valid");
        assert_eq!(again.extension, full.extension);
        for refused in [builder.build(), Config::from_text(&text, file)] {
            let error = refused.expect_err("`Config` has no field for the key");
            let keys: Vec<&str> = error.problems().iter().map(|found| &*found.key).collect();
            assert_eq!(keys, ["service[1].hostname_file"]);
            assert!(error.to_string().contains("`FullConfig`"), "{error}");
        }
        assert!(with_files([None, None]).build().is_ok());
        let without_services = ConfigBuilder::new("/srv/state");
        assert!(without_services.build_full().is_ok() && without_services.build().is_err());
    }

    #[test]
    fn tors_proxy_line_belongs_to_one_port_and_a_released_entry_point_refuses_it() {
        let port = |number, header| {
            PortBuilder::new(number).set("hello", true).set("proxy_protocol", header)
        };
        let service = ServiceBuilder::new("shop").port(port(80, "v1")).port(port(81, "tor"));
        let builder = ConfigBuilder::new("/srv/state").service(service);
        let full = builder.build_full().expect("the keys are right");
        assert_eq!(full.extension.service("shop").tor_line_ports, [81].into());
        let again = FullConfig::from_text(&explain(&full), Path::new("/etc/rustbalance.toml"));
        assert_eq!(again.expect("the printed text is valid").extension, full.extension);
        let error = builder.build().expect_err("`Config` has no such version");
        let keys: Vec<&str> = error.problems().iter().map(|found| &*found.key).collect();
        assert_eq!(keys, ["service[0].port[1].proxy_protocol"]);
    }

    #[test]
    fn two_services_cannot_share_a_hostname_file() {
        let error = with_files([Some("/srv/a"), Some("/srv/./a")]).build_full();
        let error = error.expect_err("one address would replace the other").to_string();
        assert!(error.contains("service[1].hostname_file: service \"shop\" has"), "{error}");
    }
}
