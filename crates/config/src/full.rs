//! [`FullConfig`], the checked configuration, from which the components are made.
//!
//! Programs that embed RustBalance see this type's fields and public methods. What only the other
//! crates need is therefore a free function.

use std::path::{Path, PathBuf};
use std::time::Duration;

use rustbalance_onion::config::{DefenceSettings, SingleOnion};
use rustbalance_policy::hydra::HydraConfig;
use rustbalance_proxy::config::ListenConfig;

use crate::memory::MemoryMax;
use crate::service::{LinkRoute, ServiceConfig};
use crate::settings::{
    AdminConfig, ClusterConfig, ControlConfig, CtorConfig, LogConfig, TurboConfig, VaultConfig,
    has_proxy,
};

/// A checked configuration, with defaults filled in.
///
/// Create it with [`ConfigBuilder`](crate::builder::ConfigBuilder), or from a file with
/// [`FullConfig::load`]. The fields follow the file's tables, and any release may add some. Changes
/// to them are not checked again.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct FullConfig {
    /// The configuration file; `None` if the configuration was built from the command line.
    pub file: Option<PathBuf>,
    /// The absolute path of the directory for keys, sockets and arti's state.
    pub state_dir: PathBuf,
    /// The ID of the group that may share the state and the keys.
    pub trusted_group: Option<u32>,
    /// How long open streams are served after SIGTERM.
    pub drain: Duration,
    /// Whether new clients are served during that time.
    pub drain_serves_new: bool,
    /// How much memory the process may hold.
    pub memory_max: MemoryMax,
    /// The maximum number of services that may be added at run time.
    pub added_services_max: usize,
    /// The services; none only if services may be added at run time.
    pub services: Vec<ServiceConfig>,
    /// The sockets on which C tor daemons or other load balancers pass clients to a service's
    /// backends. Each has a different address.
    pub listens: Vec<ListenConfig>,
    /// The instances that run in this process.
    pub turbo: TurboConfig,
    /// How master keys and credentials are protected.
    pub vault: VaultConfig,
    /// Flood detection, and the replacement of a flooded instance by a standby.
    pub hydra: HydraConfig,
    /// The checks against guard discovery.
    pub defence: DefenceSettings,
    /// The settings of single onion mode, if the process uses that mode.
    pub single_onion: Option<SingleOnion>,
    /// C tor daemons that this process runs.
    pub ctor: CtorConfig,
    /// The cluster that this process is a node of.
    pub cluster: ClusterConfig,
    /// The table `[arti]`, with arti's own configuration. The Tor stack checks it when it starts.
    pub arti: toml::Table,
    /// `direct_links`: an address may be served without its earlier proxy or source addresses.
    pub has_direct_links: bool,
    /// The admin socket, the dashboard and the metrics.
    pub admin: AdminConfig,
    /// The control port.
    pub control: ControlConfig,
    /// The log.
    pub log: LogConfig,
    /// Settings that are allowed but suspicious, one sentence each. Show them to the operator.
    pub warnings: Vec<String>,
    /// Each path that the file names, after its key.
    pub(crate) paths: Vec<(String, PathBuf)>,
}

impl FullConfig {
    /// The key file of a service: the configured one, or `<name>.key` in the state directory.
    pub fn key_file(&self, service: &ServiceConfig) -> PathBuf {
        match &service.key_path {
            Some(path) => path.clone(),
            None => self.state_dir.join(format!("{}.key", service.settings.name)),
        }
    }

    /// The file for the credentials that a service receives from another node of the cluster.
    pub fn clusters_credentials_file(&self, service: &ServiceConfig) -> PathBuf {
        self.state_dir.join(format!("{}.periods", service.settings.name))
    }

    /// The admin socket's path.
    pub fn admin_socket(&self) -> PathBuf {
        self.state_dir.join(&self.admin.socket)
    }

    /// The path of the socket that reports status in OnionBalance's format.
    pub fn onionbalance_socket(&self) -> Option<PathBuf> {
        self.admin.onionbalance_socket.as_ref().map(|path| self.state_dir.join(path))
    }

    /// Gives `service` its copy of the settings that all services of the process share.
    pub(crate) fn share_with(&self, service: &mut ServiceConfig) {
        service.settings.defence = self.defence;
        service.settings.single_onion.clone_from(&self.single_onion);
        service.link_route = if has_proxy(&self.arti) {
            LinkRoute::Proxy
        } else if self.turbo.source_addresses.is_empty() {
            LinkRoute::Direct
        } else {
            LinkRoute::SourceAddresses
        };
        service.has_direct_links = self.has_direct_links;
    }
}

/// Makes this process trust the group of `trusted_group`, if that key is set. Call this before the
/// state or a key is read, and not at a reload.
pub fn trust_group(config: &FullConfig) {
    if let Some(group) = config.trusted_group {
        rustbalance_types::trusted_group::set(group);
    }
}

/// Returns the files and directories that the configuration names for the process to read, without
/// the state directory and the secret of `[vault] unlock`. A backup takes them. The path of a new
/// key is among them, unless that key is listed here.
pub fn input_paths(config: &FullConfig) -> impl Iterator<Item = &Path> {
    const OTHER_KEYS: [&str; 4] = ["state_dir", "binary", "cookie_file", "hostname_file"];
    let is_input = |key: &str| !OTHER_KEYS.contains(&key.rsplit('.').next().unwrap_or(key));
    config.paths.iter().filter(move |(key, _)| is_input(key)).map(|(_, path)| path.as_path())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use rustbalance_proxy::config::ProxyProtocol;

    use super::{FullConfig, LinkRoute};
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

    /// Returns the configuration, and the result of reading what `check --explain` prints of it.
    fn with_explained(builder: &ConfigBuilder) -> [FullConfig; 2] {
        let config = builder.build_full().expect("the keys are right");
        let again = FullConfig::from_text(&explain(&config), Path::new("/etc/rustbalance.toml"));
        [config, again.expect("the printed text is valid")]
    }

    #[test]
    fn a_hostname_file_belongs_to_one_service() {
        for config in with_explained(&with_files([None, Some("/srv/hostname")])) {
            assert_eq!(config.services[0].hostname_file, None);
            assert_eq!(config.services[1].hostname_file, Some("/srv/hostname".into()));
        }
    }

    #[test]
    fn tors_proxy_line_belongs_to_one_port() {
        let port = |number, header| {
            PortBuilder::new(number).set("hello", true).set("proxy_protocol", header)
        };
        let service = ServiceBuilder::new("shop").port(port(80, "v1")).port(port(81, "tor"));
        for config in with_explained(&ConfigBuilder::new("/srv/state").service(service)) {
            let headers = config.services[0].ports.iter().map(|port| port.proxy_protocol);
            assert!(headers.eq([Some(ProxyProtocol::V1), Some(ProxyProtocol::Tor)]));
        }
    }

    #[test]
    fn every_service_knows_the_route_of_the_links() {
        let plain = with_files([None, None]);
        let proxy = toml::toml! { channel.outbound_proxy = "socks5://127.0.0.1:1080" };
        let sources = toml::toml! { source_addresses = ["127.0.0.2"] };
        for (builder, route) in [
            (plain.clone().set("turbo", sources), LinkRoute::SourceAddresses),
            (plain.clone().arti(proxy), LinkRoute::Proxy),
            (plain, LinkRoute::Direct),
        ] {
            let config = builder.build_full().expect("the keys are right");
            assert!(config.services.iter().map(|service| service.link_route).eq([route; 2]));
        }
    }

    #[test]
    fn two_services_cannot_share_a_hostname_file() {
        let error = with_files([Some("/srv/a"), Some("/srv/./a")]).build_full();
        let error = error.expect_err("one address would replace the other").to_string();
        assert!(error.contains("service[1].hostname_file: service \"shop\" has"), "{error}");
    }
}
