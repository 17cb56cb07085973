//! Builders with which an embedding program makes a [`FullConfig`]. They fill the same TOML tables
//! that a configuration file has.

mod cluster;

use std::fmt::Display;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustbalance_proxy::config::Verdict;
use rustbalance_status::HydraMode;
use toml::{Table, Value};

pub use self::cluster::ClusterBuilder;
use crate::keys::{KEY_FROM_CLUSTER, LANES};
use crate::limits::ADDED_SERVICES_DEFAULT;
use crate::memory::MemoryMax;
use crate::shown::{whole_seconds, word};
use crate::{ConfigError, FullConfig};

/// Builds a [`FullConfig`] in code.
///
/// The methods cover the common keys, and [`set`](Self::set) sets any other key by its name in the
/// configuration file. Nothing is checked before [`build_full`](Self::build_full).
///
/// ```
/// # use rustbalance_config::builder::{ConfigBuilder, PortBuilder, ServiceBuilder};
/// let port = PortBuilder::new(80).backend("127.0.0.1:8080").set("queue_max", 100);
/// let shop = ServiceBuilder::new("shop").key("/etc/shop/onion.key").port(port);
/// let config = ConfigBuilder::new("/var/lib/shop").instances(4).service(shop).build_full()?;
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

    /// Add a service. A program that adds its services at run time needs none here.
    #[must_use]
    pub fn service(mut self, service: ServiceBuilder) -> ConfigBuilder {
        push(&mut self.tables, "service", service.table);
        self
    }

    /// Set the number of Tor instances in this process. The default is one for each data core (a
    /// thread that carries clients).
    #[must_use]
    pub fn instances(mut self, instances: u16) -> ConfigBuilder {
        set_nested(&mut self.tables, "turbo", "instances", i64::from(instances));
        self
    }

    /// Set how long open streams are still served once a drain has begun (`drain_s`). The time is
    /// rounded up to whole seconds. The default is 30 s.
    #[must_use]
    pub fn drain(self, time: Duration) -> ConfigBuilder {
        self.set("drain_s", whole_seconds(time))
    }

    /// Set how many bytes of memory the process may use, your program's included (`memory_max`).
    /// Near this limit, new clients are refused. The default is 75 % of the machine's memory.
    #[must_use]
    pub fn memory_max(self, bytes: u64) -> ConfigBuilder {
        self.set("memory_max", MemoryMax::Bytes(bytes).to_string())
    }

    /// Serve the dashboard, the HTTP API and the metrics at `address` (`listen` of `[admin]`). This
    /// needs the feature `admin`.
    #[must_use]
    pub fn dashboard(mut self, address: SocketAddr) -> ConfigBuilder {
        set_nested(&mut self.tables, "admin", "listen", address.to_string());
        self
    }

    /// Make this process a node of a cluster. This needs the feature `cluster`.
    #[must_use]
    pub fn cluster(self, cluster: ClusterBuilder) -> ConfigBuilder {
        self.set("cluster", cluster.table)
    }

    /// Keep `standby` of this process's instances out of the descriptors, to replace flooded ones
    /// (`[hydra]`). [`ClusterBuilder::hydra`] does the same with whole nodes.
    #[must_use]
    pub fn hydra(mut self, mode: HydraMode, standby: u16) -> ConfigBuilder {
        set_hydra(&mut self.tables, mode, standby);
        self
    }

    /// Refuse to start if the keys cannot be kept out of swap (`memory` of `[vault]`).
    #[must_use]
    pub fn require_locked_memory(mut self) -> ConfigBuilder {
        set_nested(&mut self.tables, "vault", "memory", "require");
        self
    }

    /// Give a restarted node its keys only after `Running::approve_node` (`rejoin` of `[vault]`).
    #[must_use]
    pub fn require_rejoin_approval(mut self) -> ConfigBuilder {
        set_nested(&mut self.tables, "vault", "rejoin", "approve");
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
    /// [`ConfigError::Wrong`] with every problem, each by its [key](crate::Problem::key).
    pub fn build_full(&self) -> Result<FullConfig, ConfigError> {
        let base = std::env::current_dir().unwrap_or_else(|_| PathBuf::from("/"));
        let mut tables = self.tables.clone();
        tables.entry("added_services_max").or_insert((ADDED_SERVICES_DEFAULT as i64).into());
        FullConfig::from_value(&tables, &base)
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

    /// Never make a key for this service (`key = "cluster"`). Unless `Launch::key` provides one,
    /// the service starts when its keys have come from another node.
    #[must_use]
    pub fn key_from_cluster(self) -> ServiceBuilder {
        self.set("key", KEY_FROM_CLUSTER)
    }

    /// Add a virtual port. Ports must not overlap.
    #[must_use]
    pub fn port(mut self, port: PortBuilder) -> ServiceBuilder {
        push(&mut self.table, "port", port.table);
        self
    }

    /// Make the service private: only the clients that have a file `NAME.auth` in `directory` can
    /// reach it (`directory` of `[service.clients]`).
    #[must_use]
    pub fn authorized_clients(mut self, directory: impl AsRef<Path>) -> ServiceBuilder {
        set_nested(&mut self.table, "clients", "directory", path_text(directory.as_ref()));
        self
    }

    /// Switch proof of work on or off (`enabled` of `[service.pow]`). In a flood, the service then
    /// serves first the clients that have solved a puzzle. This needs the feature `pow`.
    #[must_use]
    pub fn proof_of_work(mut self, enabled: bool) -> ServiceBuilder {
        set_nested(&mut self.table, "pow", "enabled", enabled);
        self
    }

    /// Limit the number of streams that one client's circuit may have open.
    #[must_use]
    pub fn streams_per_circuit_max(self, streams: u16) -> ServiceBuilder {
        self.set("streams_per_circuit_max", i64::from(streams))
    }

    /// Limit the number of streams that one client's circuit may open in a second. A burst of ten
    /// seconds' worth is allowed. By default there is no limit.
    #[must_use]
    pub fn streams_per_circuit_per_second(self, streams: u32) -> ServiceBuilder {
        self.set("streams_per_circuit_per_second", i64::from(streams))
    }

    /// Set any key of `[[service]]`.
    #[must_use]
    pub fn set(mut self, key: &str, value: impl Into<Value>) -> ServiceBuilder {
        self.table.insert(key.to_owned(), value.into());
        self
    }
}

/// Returns the `[[service]]` table that `service` has built.
pub fn service_table(service: ServiceBuilder) -> Table {
    service.table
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

    /// Like [`backend`](Self::backend), but the backend gets only the streams of circuits that have
    /// this `verdict` (its `lane`). The port also needs a backend for [`Verdict::Normal`].
    #[must_use]
    pub fn backend_for(mut self, verdict: Verdict, address: impl Display) -> PortBuilder {
        let mut backend = Table::new();
        backend.insert("address".to_owned(), address.to_string().into());
        backend.insert("lane".to_owned(), word(&LANES, &verdict).into());
        push(&mut self.table, "backends", backend);
        self
    }

    /// Like [`handler`](Self::handler), but only for the circuits that have this `verdict`; see
    /// [`backend_for`](Self::backend_for).
    #[must_use]
    pub fn handler_for(self, verdict: Verdict, name: &str) -> PortBuilder {
        self.backend_for(verdict, format_args!("handler:{name}"))
    }

    /// End a stream that has been idle in both directions for this long (`idle_timeout_s`). The
    /// time is rounded up to whole seconds. With zero, which is the default, there is no limit.
    #[must_use]
    pub fn idle_timeout(self, time: Duration) -> PortBuilder {
        self.set("idle_timeout_s", whole_seconds(time))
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

/// Set `key` in the table `name` of `parent`, and keep that table's other keys. If `name` has a
/// value that is no table, the value stays, and the check reports it.
fn set_nested(parent: &mut Table, name: &str, key: &str, value: impl Into<Value>) {
    if let Value::Table(table) = parent.entry(name).or_insert_with(|| Table::new().into()) {
        table.insert(key.to_owned(), value.into());
    }
}

/// Set the keys that `[hydra]` and `[cluster.hydra]` have in common.
fn set_hydra(parent: &mut Table, mode: HydraMode, standby: u16) {
    set_nested(parent, "hydra", "mode", variant_name(mode));
    set_nested(parent, "hydra", "standby", i64::from(standby));
}

/// Returns a variant's name in the status, which is its name in the configuration too.
fn variant_name(variant: impl serde::Serialize) -> Value {
    Value::try_from(variant).expect("a variant without fields is a string")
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
    use std::net::SocketAddr;
    use std::time::Duration;

    use rustbalance_proxy::config::{BackendAddress, PortTarget, Verdict};

    use super::{ConfigBuilder, PortBuilder, ServiceBuilder};
    use crate::InstanceCount;
    use crate::memory::MemoryMax;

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
        let config = builder.build_full().expect("the configuration is valid");
        assert_eq!(config.state_dir.to_str(), Some("/srv/state"));
        assert_eq!((config.drain.as_secs(), config.turbo.instances), (5, InstanceCount::Fixed(3)));
        let [shop, other] = &config.services[..] else { panic!("two services") };
        assert!(shop.key_path.as_ref().is_some_and(|key| key.is_absolute()));
        assert_eq!((shop.settings.name.as_str(), other.settings.name.as_str()), ("shop", "other"));
        let PortTarget::Backends(found) = &shop.ports[0].target else { panic!("backends") };
        assert_eq!((found.len(), &found[1].address), (2, &backend));
        let handler = BackendAddress::Handler("app".to_owned());
        assert!(shop.ports[1].target.addresses().any(|address| *address == handler));
        assert_eq!((shop.ports[1].virtual_first, shop.ports[1].queue_max), (81, 7));
        assert_eq!(other.ports[0].target, PortTarget::Hello);
    }

    #[test]
    fn each_typed_method_reaches_its_setting() {
        let port = PortBuilder::new(80)
            .handler("gate")
            .handler_for(Verdict::Preferred, "site")
            .backend_for(Verdict::Banned, "127.0.0.1:8080")
            .idle_timeout(Duration::from_millis(500));
        let service = ServiceBuilder::new("shop")
            .authorized_clients("/srv/clients")
            .proof_of_work(cfg!(feature = "pow"))
            .streams_per_circuit_max(9)
            .streams_per_circuit_per_second(4)
            .port(port);
        let dashboard = SocketAddr::from(([127, 0, 0, 1], 9180));
        let builder = ConfigBuilder::new("/srv/state")
            .drain(Duration::from_secs(5))
            .memory_max(1 << 30)
            .dashboard(dashboard)
            .service(service);
        let config = builder.build_full().expect("the configuration is valid");
        assert_eq!(config.drain, Duration::from_secs(5));
        assert_eq!(config.memory_max, MemoryMax::Bytes(1 << 30));
        assert_eq!(config.admin.listen, Some(dashboard));
        let shop = &config.services[0];
        assert_eq!(shop.settings.clients_directory, Some("/srv/clients".into()));
        assert_eq!(shop.settings.pow.enabled, cfg!(feature = "pow"));
        assert_eq!(shop.settings.streams_per_circuit_max, 9);
        assert_eq!(shop.circuit_limits.streams.map(|rate| rate.per_second), Some(4));
        assert_eq!(shop.ports[0].idle_timeout, Some(Duration::from_secs(1)), "rounded up");
        let PortTarget::Backends(found) = &shop.ports[0].target else { panic!("backends") };
        let lanes: Vec<Verdict> = found.iter().map(|backend| backend.lane).collect();
        assert_eq!(lanes, [Verdict::Normal, Verdict::Preferred, Verdict::Banned]);
        assert_eq!(found[1].address, BackendAddress::Handler("site".to_owned()));
    }

    #[test]
    fn a_typed_method_keeps_the_other_keys_of_its_table_and_its_value_is_checked() {
        let hello = ServiceBuilder::new("main").port(PortBuilder::new(80).set("hello", true));
        let turbo = toml::Table::from_iter([("pin".to_owned(), toml::Value::Boolean(false))]);
        let builder = ConfigBuilder::new("/srv").service(hello).set("turbo", turbo).instances(2);
        let turbo = builder.build_full().expect("the configuration is valid").turbo;
        assert_eq!((turbo.pin, turbo.instances), (false, InstanceCount::Fixed(2)));
        let error = builder.drain(Duration::MAX).build_full().expect_err("the time is too long");
        assert_eq!(error.problems()[0].key, "drain_s");
    }

    #[test]
    fn what_a_program_has_wrong_is_told_by_its_key() {
        let port = PortBuilder::new(0).backend("::1:80").set("quque_max", 1);
        let config = ConfigBuilder::new("/srv").service(ServiceBuilder::new("a b").port(port));
        let error = config.build_full().expect_err("four mistakes");
        let mut keys: Vec<&str> =
            error.problems().iter().map(|problem| problem.key.as_str()).collect();
        keys.sort_unstable();
        let port = "service[0].port[0]";
        let wrong = ["backends[0]", "quque_max", "virtual"].map(|key| format!("{port}.{key}"));
        let [backends, queue, number] = &wrong;
        assert_eq!(keys, ["service[0].name", backends, queue, number]);
    }

    #[test]
    fn no_problem_of_a_program_cites_a_line() {
        let port = PortBuilder::new(80).set("hello", true);
        let service = ServiceBuilder::new("a").key("a.key").port(port.clone()).port(port);
        let config = ConfigBuilder::new("/srv").service(service.clone()).service(service);
        let error = config.build_full().expect_err("a port, a name and a key are there twice");
        let lines = Vec::from_iter(error.problems().iter().map(|problem| problem.line));
        assert_eq!(lines, [None; 4], "{error}");
        assert!(!error.to_string().contains(" line "), "{error}");
    }
}
