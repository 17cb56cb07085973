//! The whole configuration: the released [`Config`], and beside it the keys for which `Config` has
//! no field.
//!
//! A program may build a `Config` and each type below it as a literal, so none of them ever gets a
//! field or a variant. A later key is a field of [`ConfigExtension`] or [`ServiceExtension`]
//! instead. The entry points that return a `Config` refuse such a key; no list of keys is kept for
//! that.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::path::PathBuf;

use rustbalance_onion::config::{DefenceSettings, SingleOnion};
use rustbalance_proxy::config::{BackendAddress, PortConfig};
use rustbalance_torcontrol::HashedPassword;

use crate::limits::ADDED_SERVICES_DEFAULT;
use crate::problem::ConfigError;
use crate::settings::{Config, Overrides, Service};

/// A checked configuration that can carry every key of the file, also those of later versions.
///
/// Get one from [`ConfigBuilder::build_full`](crate::builder::ConfigBuilder::build_full), from a
/// file with [`FullConfig::load`], or from a [`Config`], to which it dereferences.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct FullConfig {
    /// The keys for which `Config` has a field.
    pub config: Config,
    /// The other keys.
    #[doc(hidden)]
    pub extension: ConfigExtension,
}

/// The keys for which [`Config`] has no field. `Default` means that none of them is written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConfigExtension {
    /// Whether new clients are served while earlier streams drain.
    pub drain_serves_new: bool,
    /// `[control]`
    pub control: ControlKeys,
    /// `None` for the default; see [`ConfigExtension::added_services_max`].
    pub(crate) added_services_max: Option<usize>,
    /// `[defence]` of a configuration without a service. Otherwise each service carries it.
    pub(crate) defence: DefenceSettings,
    /// The same for `[single_onion]`.
    pub(crate) single_onion: Option<SingleOnion>,
    /// By the name of the service; see [`ConfigExtension::service`].
    pub(crate) services: BTreeMap<String, ServiceExtension>,
}

/// The keys of `[[service]]`, and of the tables below it, for which [`Service`] has no field.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServiceExtension {
    /// The file that gets the onion address.
    pub hostname_file: Option<PathBuf>,
    /// Whether `[service.pow] queue_rate` is `"auto"`. The settings have the default rate then.
    pub is_queue_rate_auto: bool,
    /// The most instances that keep introduction points; `None` for all.
    pub intro_instances: Option<u16>,
    /// The ports with `proxy_protocol = "tor"`, each by its first number. Their configuration has
    /// version 1.
    pub tor_line_ports: BTreeSet<u16>,
}

/// The keys of `[control]`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ControlKeys {
    /// Where the control port is. If this is set, one of the other two is set as well.
    pub listen: Option<ControlAddress>,
    /// The file that gets the cookie.
    pub cookie_file: Option<PathBuf>,
    /// The hash of the password.
    pub password: Option<HashedPassword>,
}

/// Where the control port is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ControlAddress {
    /// A loopback address.
    Tcp(SocketAddr),
    /// A socket file.
    Unix(PathBuf),
}

/// A service with all of its keys, from which the declarations in [`crate::keys`] show values.
pub(crate) struct FullService {
    pub service: Service,
    pub extension: ServiceExtension,
}

/// A port with all of its keys, as [`FullService`] is a service.
pub(crate) struct FullPort {
    pub port: PortConfig,
    pub has_tor_line: bool,
}

impl FullConfig {
    /// Single onion mode, if the process is in it.
    pub fn single_onion(&self) -> Option<&SingleOnion> {
        let without_services = self.extension.single_onion.as_ref();
        self.config.single_onion().or(without_services.filter(|_| self.services.is_empty()))
    }

    /// The settings of `[defence]`.
    pub(crate) fn defence(&self) -> DefenceSettings {
        self.services.first().map_or(self.extension.defence, |service| service.settings.defence)
    }

    /// The configuration, overridden by the options of the command line.
    ///
    /// # Errors
    /// As [`Config::with_overrides`].
    #[doc(hidden)]
    pub fn with_overrides(self, overrides: &Overrides) -> Result<FullConfig, ConfigError> {
        Ok(FullConfig { config: self.config.with_overrides(overrides)?, ..self })
    }
}

impl ConfigExtension {
    /// The keys of the service with this name.
    pub fn service(&self, name: &str) -> ServiceExtension {
        self.services.get(name).cloned().unwrap_or_default()
    }

    /// The most services that may be added at run time.
    pub fn added_services_max(&self) -> usize {
        self.added_services_max.unwrap_or(ADDED_SERVICES_DEFAULT)
    }

    /// Set the keys of a service. Defaults are not stored, so that equal keys compare equal.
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

impl Deref for FullPort {
    type Target = PortConfig;

    fn deref(&self) -> &PortConfig {
        &self.port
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
        let again = FullConfig::from_text(&text, file).expect("what is printed can be read");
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
        assert_eq!(again.expect("what is printed can be read").extension, full.extension);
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
