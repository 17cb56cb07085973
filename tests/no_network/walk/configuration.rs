//! The configuration file as the operator thinks of it, and its edits.
//!
//! Each version of the file is an *edition*. Every service has a second port whose number names the
//! edition, so the status shows by which edition a service is served, whatever a reload has said.

use std::net::{SocketAddr, TcpListener};

use kit::{Config, free_address};

use crate::common::listener;

/// The second port of edition 0.
pub(super) const FIRST_EDITION_PORT: usize = 1000;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Configuration {
    pub(super) services: Vec<Service>,
    has_proxy: bool,
    source_address: Option<String>,
    pub(super) has_direct_links: bool,
    pub(super) has_cluster: bool,
}

/// A table `[[service]]`.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Service {
    /// Stays the same over a rename. The file does not have it.
    pub(super) id: usize,
    pub(super) name: String,
    pub(super) key: Option<String>,
    pub(super) access: Access,
    /// Otherwise port 80 has the built-in page.
    pub(super) has_backend: bool,
}

/// The table `[service.clients]`.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Access {
    Unstated,
    Public,
    /// The name of a directory in the state directory.
    Clients(String),
}

/// The way of the links to relays, from the least to the most protected.
#[derive(Clone, Copy, Debug, Default, PartialEq, PartialOrd)]
pub(super) enum Route {
    #[default]
    Direct,
    SourceAddress,
    Proxy,
}

/// The addresses that a configuration names. The test holds each, and answers on none.
pub(super) struct Sockets {
    pub(super) backend: String,
    second_backend: String,
    proxy: String,
    cluster: SocketAddr,
    _listeners: [TcpListener; 3],
}

impl Sockets {
    pub(super) fn new() -> Sockets {
        let [(first, backend), (second, second_backend), (third, proxy)] =
            std::array::from_fn(|_| listener());
        let cluster = free_address();
        Sockets { backend, second_backend, proxy, cluster, _listeners: [first, second, third] }
    }
}

impl Service {
    fn new(id: usize, name: &str) -> Service {
        let name = name.to_owned();
        Service { id, name, key: None, access: Access::Unstated, has_backend: true }
    }

    /// Returns the path of its key, as the configuration would name it.
    pub(super) fn key_file(&self) -> String {
        self.key.clone().unwrap_or_else(|| format!("state/{}.key", self.name))
    }

    pub(super) fn directory(&self) -> Option<&str> {
        match &self.access {
            Access::Clients(directory) => Some(directory),
            Access::Unstated | Access::Public => None,
        }
    }

    fn table(&self, edition: usize, sockets: &Sockets) -> String {
        let key = self.key.as_deref().map(|key| format!("key = {}", toml::Value::from(key)));
        let key = key.unwrap_or_default();
        let clients = match &self.access {
            Access::Unstated => String::new(),
            Access::Public => "clients.public = true".to_owned(),
            Access::Clients(directory) => format!("clients.directory = 'state/{directory}'"),
        };
        let backend = format!("backends = ['{}']", sockets.backend);
        format!(
            "[[service]]\nname = '{}'\n{key}\n{clients}\n[[service.port]]\nvirtual = 80\n{}\n\
             [[service.port]]\nvirtual = {}\nbackends = ['{}']",
            self.name,
            if self.has_backend { backend.as_str() } else { "hello = true" },
            FIRST_EDITION_PORT + edition,
            sockets.second_backend,
        )
    }
}

impl Configuration {
    /// Returns the configuration with which each sequence begins.
    pub(super) fn first() -> Configuration {
        Configuration { services: vec![Service::new(0, "main")], ..Configuration::default() }
    }

    /// Returns the package's configuration, but for the tables that keep it from the Tor network
    /// and from `/var/lib`.
    pub(super) fn of_package(id: usize) -> Configuration {
        let main = Service { has_backend: false, ..Service::new(id, "main") };
        Configuration { services: vec![main], ..Configuration::default() }
    }

    pub(super) fn service(&self, name: &str) -> Option<&Service> {
        self.services.iter().find(|service| service.name == name)
    }

    pub(super) fn service_mut(&mut self, name: &str) -> Option<&mut Service> {
        self.services.iter_mut().find(|service| service.name == name)
    }

    pub(super) fn route(&self) -> Route {
        match (self.has_proxy, &self.source_address) {
            (true, _) => Route::Proxy,
            (false, Some(_)) => Route::SourceAddress,
            (false, None) => Route::Direct,
        }
    }

    /// Returns the result of a step that is an edit, unless the step does not fit this
    /// configuration. A new service gets `id`.
    pub(super) fn edited(&self, step: &[&str], id: usize) -> Option<Configuration> {
        let mut new = self.clone();
        let is_free = |name: &str| self.service(name).is_none();
        match *step {
            ["add", name] if is_free(name) => new.services.push(Service::new(id, name)),
            ["copy", name, to] if is_free(to) => {
                new.services.push(Service { id, name: to.into(), ..self.service(name)?.clone() });
            }
            ["rename", name, to] if is_free(to) => new.service_mut(name)?.name = to.into(),
            ["remove", name] if self.services.len() > 1 => {
                new.services.retain(|service| service.name != name);
            }
            ["name-key", name] => new.service_mut(name)?.key = Some(self.service(name)?.key_file()),
            ["unname-key", name] => new.service_mut(name)?.key = None,
            ["private", name, directory] => {
                new.service_mut(name)?.access = Access::Clients(directory.into());
            }
            ["public", name] => new.service_mut(name)?.access = Access::Unstated,
            ["proxy", switch] => new.has_proxy = switch == "on",
            ["source", "off"] => new.source_address = None,
            ["source", host] => new.source_address = Some(format!("127.0.0.{host}")),
            ["direct-links", "off"] => new.has_direct_links = false,
            ["cluster-table", switch] => new.has_cluster = switch == "on",
            _ => return None,
        }
        Some(new)
    }

    pub(super) fn settings(&self, edition: usize, sockets: &Sockets) -> Config {
        let mut config = Config::bare().instances(1).with("drain_s = 0");
        for service in &self.services {
            config = config.with(service.table(edition, sockets));
        }
        if self.has_proxy {
            config =
                config.set("arti.channel.outbound_proxy", format!("socks5://{}", sockets.proxy));
        }
        if let Some(address) = &self.source_address {
            config = config.with(format!("turbo.source_addresses = ['{address}']"));
        }
        if self.has_direct_links {
            config = config.with("direct_links = true");
        }
        if self.has_cluster {
            config = config.with("[cluster]\nenabled = true\nname = 'first'");
            config = config.set("cluster.listen", sockets.cluster);
        }
        config
    }
}
