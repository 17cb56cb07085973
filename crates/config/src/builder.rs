//! Builders with which an embedding program makes a [`Config`]. They fill the same TOML tables that
//! a configuration file has.

use std::fmt::Display;
use std::path::{Path, PathBuf};

use toml::{Table, Value};

use crate::limits::ADDED_SERVICES_DEFAULT;
use crate::{Config, ConfigError, FullConfig};

/// Builds a [`FullConfig`] or a [`Config`] in code.
///
/// The methods cover the common keys, and [`set`](Self::set) sets any other key by its name in the
/// configuration file. Nothing is checked before [`build`](Self::build).
///
/// ```
/// # use rustbalance_config::builder::{ConfigBuilder, PortBuilder, ServiceBuilder};
/// let port = PortBuilder::new(80).backend("127.0.0.1:8080").set("connect_timeout_s", 10);
/// let shop = ServiceBuilder::new("shop").key("/etc/shop/onion.key").port(port);
/// let config = ConfigBuilder::new("/var/lib/shop").instances(4).service(shop).build()?;
/// assert_eq!(config.services.len(), 1);
/// # Ok::<(), rustbalance_config::ConfigError>(())
/// ```
#[derive(Clone, Debug)]
pub struct ConfigBuilder {
    /// The top-level table of a configuration file.
    tables: Table,
}

/// Builds one onion service, a `[[service]]` of the file, for [`ConfigBuilder::service`].
#[derive(Clone, Debug)]
pub struct ServiceBuilder {
    /// The keys of one `[[service]]`.
    table: Table,
}

/// Builds one virtual port, a `[[service.port]]` of the file, for [`ServiceBuilder::port`].
#[derive(Clone, Debug)]
pub struct PortBuilder {
    /// The keys of one `[[service.port]]`.
    table: Table,
}

impl ConfigBuilder {
    /// Start building a configuration. Keys, sockets and Tor's state go into `state_dir`, which
    /// only one process can use at a time.
    pub fn new(state_dir: impl AsRef<Path>) -> ConfigBuilder {
        let builder = ConfigBuilder { tables: Table::new() };
        builder.set("state_dir", path_text(state_dir.as_ref()))
    }

    /// Add a service. Only [`build_full`](Self::build_full) accepts a configuration without
    /// services, for a program that adds its services at run time.
    #[must_use]
    pub fn service(mut self, service: ServiceBuilder) -> ConfigBuilder {
        push(&mut self.tables, "service", service.table);
        self
    }

    /// Set the number of Tor instances in this process. The default is one for each data core (a
    /// thread that carries clients).
    #[must_use]
    pub fn instances(mut self, instances: u16) -> ConfigBuilder {
        let turbo = self.tables.entry("turbo").or_insert_with(|| Table::new().into());
        if let Value::Table(turbo) = turbo {
            turbo.insert("instances".to_owned(), i64::from(instances).into());
        }
        self
    }

    /// Set arti's own configuration, the table `[arti]`. The default uses the public Tor network.
    #[must_use]
    pub fn arti(self, arti: Table) -> ConfigBuilder {
        self.set("arti", arti)
    }

    /// Set a top-level key of the configuration file. If the value is a table, it replaces any
    /// earlier table of that key; the two are not merged.
    #[must_use]
    pub fn set(mut self, key: &str, value: impl Into<Value>) -> ConfigBuilder {
        self.tables.insert(key.to_owned(), value.into());
        self
    }

    /// Check and build the configuration, by the same rules as for a file. Relative paths start at
    /// the working directory.
    ///
    /// # Errors
    /// [`ConfigError::Wrong`] with every problem. The line numbers refer to TOML text that is
    /// generated internally, so identify a problem by [`Problem::key`](crate::Problem::key).
    pub fn build_full(&self) -> Result<FullConfig, ConfigError> {
        let base = std::env::current_dir().unwrap_or_else(|_| PathBuf::from("/"));
        let mut tables = self.tables.clone();
        tables.entry("added_services_max").or_insert((ADDED_SERVICES_DEFAULT as i64).into());
        FullConfig::from_value(&tables, &base)
    }

    /// Like [`build_full`](Self::build_full), but returns a [`Config`].
    ///
    /// # Errors
    /// As [`build_full`](Self::build_full). Also [`ConfigError::Wrong`] if a key is set for which
    /// only [`FullConfig`] has a field.
    #[doc(hidden)]
    pub fn build(&self) -> Result<Config, ConfigError> {
        self.build_full()?.try_into()
    }
}

impl ServiceBuilder {
    /// Start building a service. `name` appears in the log, in the status and in file names.
    /// Without [`key`](Self::key), the key is `<name>.key` in the state directory, created at the
    /// first start.
    pub fn new(name: &str) -> ServiceBuilder {
        ServiceBuilder { table: Table::new() }.set("name", name)
    }

    /// Use this master key file, which must exist. Its format is that of tor's
    /// `hs_ed25519_secret_key`, or PKCS#8 PEM.
    #[must_use]
    pub fn key(self, file: impl AsRef<Path>) -> ServiceBuilder {
        self.set("key", path_text(file.as_ref()))
    }

    /// Add a virtual port. Ports must not overlap.
    #[must_use]
    pub fn port(mut self, port: PortBuilder) -> ServiceBuilder {
        push(&mut self.table, "port", port.table);
        self
    }

    /// Set any key of `[[service]]`.
    #[must_use]
    pub fn set(mut self, key: &str, value: impl Into<Value>) -> ServiceBuilder {
        self.table.insert(key.to_owned(), value.into());
        self
    }

    /// Returns the `[[service]]` table that was built.
    #[doc(hidden)]
    pub fn into_table(self) -> Table {
        self.table
    }
}

impl PortBuilder {
    /// Start building a virtual port: the port to which clients connect. It needs a backend or a
    /// handler.
    pub fn new(virtual_port: u16) -> PortBuilder {
        PortBuilder { table: Table::new() }.set("virtual", i64::from(virtual_port))
    }

    /// Add a backend: a [`BackendAddress`](rustbalance_proxy::config::BackendAddress), or a text
    /// such as `"127.0.0.1:8080"` or `"unix:/run/app.sock"`. Streams are balanced over all
    /// backends.
    #[must_use]
    pub fn backend(mut self, address: impl Display) -> PortBuilder {
        push(&mut self.table, "backends", address.to_string());
        self
    }

    /// Add a backend inside this program. Its streams arrive in the inbox that
    /// [`Handlers::add`](rustbalance_proxy::handler::Handlers::add) returned for `name`.
    #[must_use]
    pub fn handler(self, name: &str) -> PortBuilder {
        self.backend(format_args!("handler:{name}"))
    }

    /// Set any key of `[[service.port]]`.
    #[must_use]
    pub fn set(mut self, key: &str, value: impl Into<Value>) -> PortBuilder {
        self.table.insert(key.to_owned(), value.into());
        self
    }
}

/// Convert a path to a string. Invalid UTF-8 is replaced, which changes the path: it is later
/// reported as a missing file.
fn path_text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

/// Append a value to the list `key`. An existing value that is not a list is replaced.
fn push(table: &mut Table, key: &str, value: impl Into<Value>) {
    let entry = table.entry(key.to_owned()).or_insert_with(|| Value::Array(Vec::new()));
    match entry {
        Value::Array(list) => list.push(value.into()),
        not_a_list => *not_a_list = Value::Array(vec![value.into()]),
    }
}

#[cfg(test)]
mod tests {
    use rustbalance_proxy::config::{BackendAddress, PortTarget};

    use super::{ConfigBuilder, PortBuilder, ServiceBuilder};
    use crate::InstanceCount;

    #[test]
    fn a_program_says_in_types_what_a_file_says_in_tables() {
        let backend = BackendAddress::Localhost { port: 8080 };
        let web = PortBuilder::new(80).backend("127.0.0.1:80").backend(backend.clone());
        let app = PortBuilder::new(81).handler("app").set("queue_max", 7);
        let shop = ServiceBuilder::new("shop").key("shop.key").port(web).port(app);
        let hello = PortBuilder::new(80).set("hello", true);
        let builder = ConfigBuilder::new("/srv/state")
            .instances(3)
            .set("drain_s", 5)
            .service(shop)
            .service(ServiceBuilder::new("other").port(hello));
        let config = builder.build().expect("the configuration is valid");
        assert_eq!(config.state_dir.to_str(), Some("/srv/state"));
        assert_eq!((config.drain.as_secs(), config.turbo.instances), (5, InstanceCount::Fixed(3)));
        let [shop, other] = &config.services[..] else { panic!("two services") };
        assert!(shop.key_path.as_ref().is_some_and(|key| key.is_absolute()));
        assert_eq!((shop.settings.name.as_str(), other.settings.name.as_str()), ("shop", "other"));
        let PortTarget::Backends(found) = &shop.ports[0].target else { panic!("backends") };
        assert_eq!((found.len(), &found[1].address), (2, &backend));
        let handler = BackendAddress::Handler("app".to_owned());
        assert!(shop.ports[1].target.any(|address| *address == handler));
        assert_eq!((shop.ports[1].virtual_first, shop.ports[1].queue_max), (81, 7));
        assert_eq!(other.ports[0].target, PortTarget::Hello);
    }

    #[test]
    fn what_a_program_has_wrong_is_told_by_its_key() {
        let port = PortBuilder::new(0).backend("::1:80").set("quque_max", 1);
        let config = ConfigBuilder::new("/srv").service(ServiceBuilder::new("a b").port(port));
        let error = config.build().expect_err("four mistakes");
        let mut keys: Vec<&str> =
            error.problems().iter().map(|problem| problem.key.as_str()).collect();
        keys.sort_unstable();
        let port = "service[0].port[0]";
        let wrong = ["backends[0]", "quque_max", "virtual"].map(|key| format!("{port}.{key}"));
        let [backends, queue, number] = &wrong;
        assert_eq!(keys, ["service[0].name", backends, queue, number]);
    }
}
