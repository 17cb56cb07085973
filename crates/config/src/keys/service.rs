//! Declares the configuration keys of `[[service]]`, `[service.clients]` and `[[service.remote]]`.
//!
//! A declaration reads `key: type = default, effect, closure`. The effect says whether a change
//! needs a reload or a restart. The closure returns the value that `rustbalance check --explain`
//! prints. The doc comments are copied into the example configuration and the reference
//! documentation. [`crate::declaration::table`] describes the full syntax.
//!
//! If a doc comment starts with an empty line, the example configuration shows the key under the
//! comment of the preceding key.

use rustbalance_onion::config::RemoteConfig;
use rustbalance_proxy::config::{OverLimit, Rate};

use super::{RawPort, RawPow};
use crate::declaration::table;
use crate::kinds::{Number, Switch, Text, Texts};
use crate::limits::{
    INTRO_POINTS_DEFAULT, INTRO_POINTS_PER_INSTANCE_DEFAULT, REMOTE_INTERVAL_SECONDS_MAX_DEFAULT,
    REMOTE_INTERVAL_SECONDS_MIN_DEFAULT, STREAMS_PER_CIRCUIT_DEFAULT, THEFT_CHECK_SECONDS_DEFAULT,
};
use crate::schema::{needed, number, subtable, switch, text, toml_literal, unset};
use crate::service::ServiceConfig;
use crate::settings::SERVICE_NAME_DEFAULT;
use crate::shown::{Shown, word};

table! {
    /// One service is one onion address. There may be several of them.
    RawService [place] "[[service]]", Uncommented, of ServiceConfig {
        /// Name in log and status, and in file names: 1 to 64 of a-z, A-Z, 0-9, `-` and `_`, not
        /// starting with `-`. Each service has its own.
        name: Text = text(SERVICE_NAME_DEFAULT), Reload, |service| service.settings.name.as_str();

        /// File of the master key: tor's hs_ed25519_secret_key or PKCS#8 PEM, mode 0600, where no
        /// other user can write to any directory on the way; or a secret that systemd, Kubernetes
        /// or Docker mounts. A file that is named here must exist. By default it is made at the
        /// first start, except on a member of a cluster. Any machine with this file can serve the
        /// address: keep a copy offline.
        ///
        /// `"cluster"`: another node of the [cluster](docs/tutorials/cluster.md) gives the key, and
        /// with it the address, when this one joins. Until then the service does not run.
        ///
        /// See [Keys](docs/tasks/keys.md#key-files).
        key: Text = text("/var/lib/rustbalance/main.key").in_words("`<name>.key` in `state_dir`"),
            Reload, |service| match service.credentials_path {
                Some(_) => Shown::Nothing,
                None if service.has_clusters_key => Shown::from(KEY_FROM_CLUSTER),
                None => Shown::from(service.key_path.as_deref()),
            };

        /// In place of `key`: a file of credentials for some time periods, which `rustbalance key
        /// derive` makes where the master key is. Such a node serves and publishes like any other
        /// until they expire, and the address cannot be stolen from it.
        ///
        /// See [offline master key](docs/tasks/keys.md#offline-master-key).
        credentials: Text = unset("the master key is on this machine", "\"main.periods\""), Reload,
            |service| service.credentials_path.as_deref();

        /// File that gets the onion address and a line feed, with mode 0600, as tor's `hostname`.
        ///
        /// The file is written once the address is known, and again at a reload if it differs. A
        /// file that holds anything but an onion address is not replaced; the log and the status
        /// say so.
        hostname_file: Text = unset("no file is written", "\"hostname\""), Reload,
            |service| service.hostname_file.as_deref();

        /// Makes the service one instance of an OnionBalance that publishes these addresses, at
        /// most 16, as `MasterOnionAddress` does for C tor. `key` is then the instance's own key.
        ///
        /// See [a trial beside C tor](docs/tutorials/beside-tor.md).
        master_onion_addresses: Texts = toml_literal("[]"), Reload, |service| {
            let masters = service.settings.master_addresses.iter().map(ToString::to_string);
            Shown::Value(format!("{:?}", masters.collect::<Vec<_>>()))
        };

        /// Introduction points of each instance that keeps any, 1 to 20, at most
        /// `intro_points_max`. 3 is what C tor has: one may fail, and one more, before clients
        /// notice.
        intro_points_per_instance: Number = number(INTRO_POINTS_PER_INSTANCE_DEFAULT as u64),
            Reload, |service| service.settings.intro_points_per_instance;

        /// Instances that keep introduction points, Hydra's standbys included, and at least one
        /// more than those. The others serve clients too. Fewer points suit a process with many
        /// services. In single onion mode the default is all instances.
        intro_instances: Number = unset("as many as fill one descriptor, and the standbys", "1"),
            Reload,
            |service| service.intro_instances;

        /// Introduction points in a published descriptor, all instances together, 1 to 20. C tor
        /// clients reject a descriptor with 21. 16 keep it below 30 kB, where the vanguards add-on
        /// begins to close circuits.
        intro_points_max: Number = number(INTRO_POINTS_DEFAULT as u64), "in the descriptor",
            Reload, |service| service.settings.intro_points_max;

        /// With more points than that, the HSDirs that clients ask, six on the public network, get
        /// different descriptors, up to 96 points in all, so that every instance is published.
        /// `false`: all get the same one, with a share for every instance.
        distinct_descriptors: Switch = switch(true), Reload,
            |service| service.settings.distinct_descriptors;

        /// Introductions a second that each introduction point's relay lets through, in cells,
        /// where the relay supports it (DoS extension of ESTABLISH_INTRO), and in a burst.
        /// Legitimate clients are dropped too, so set it under attack only.
        dos_rate_per_second: Number = unset("the relays' own default", "25"), "INTRODUCE2 cells",
            Reload, |service| service.settings.intro_dos.map(|dos| dos.rate_per_second);

        ///
        /// Introductions in a burst, at least the rate. Only with `dos_rate_per_second`.
        dos_burst: Number = unset("200, or the rate where that is larger", "200"),
            "INTRODUCE2 cells", Reload,
            |service| Shown::if_some(service.settings.intro_dos.map(|dos| dos.burst));

        /// Streams that one client circuit may have open, 1 to 65535. A browser needs six or more;
        /// the limit bounds what one client can hold.
        streams_per_circuit_max: Number = number(STREAMS_PER_CIRCUIT_DEFAULT as u64), Reload,
            |service| service.settings.streams_per_circuit_max;

        /// New streams a second that one client circuit may open, and in a burst.
        streams_per_circuit_per_second: Number = unset("no limit", "20"), Reload,
            |service| service.circuit_limits.streams.map(|rate| rate.per_second);

        ///
        /// New streams in a burst, after a quiet time.
        streams_per_circuit_burst: Number = unset("ten seconds' worth", "200"), Reload,
            |service| show_burst(service.circuit_limits.streams);

        /// Bytes a second that one client circuit may carry, both ways together. A circuit beyond
        /// that and its burst is not slowed: its stream is cut, as `over_limit` says.
        bytes_per_circuit_per_second: Number = unset("no limit", "5000000"), Reload,
            |service| service.circuit_limits.bytes.map(|rate| rate.per_second);

        ///
        /// Bytes in a burst, after a quiet time.
        bytes_per_circuit_burst: Number = unset("ten seconds' worth", "50000000"), Reload,
            |service| show_burst(service.circuit_limits.bytes);

        /// What happens when a circuit exceeds one of these limits, or is banned (`rustbalance
        /// circuit ban`): `"end"`, its stream ends or is refused; `"close"`, the circuit closes
        /// with all its streams.
        over_limit: Text = text("end"), Reload,
            |service| word(&OVER_LIMIT, &service.circuit_limits.over);

        /// What happens when a client asks for a port that has no `[[service.port]]`: `false`, its
        /// circuit closes with all its streams, as with C tor and arti, so that a client that scans
        /// for open ports needs a circuit for each; `true`, that stream ends alone.
        ///
        /// C tor's `HiddenServiceAllowUnknownPorts` is 0 by default as well.
        allow_unknown_ports: Switch = switch(false), Reload,
            |service| service.circuit_limits.allow_unknown_ports;

        /// About how often all HSDirs are asked what they hold, in seconds, 60 to 86400; 0: only
        /// when the operator asks (`rustbalance descriptor verify`). It costs a circuit and up to
        /// 30 kB for each of 16 HSDirs, and tells their operators that RustBalance serves the
        /// address.
        ///
        /// See [descriptors](docs/reference/descriptors.md).
        verify_interval_s: Number = number(0), "0: only when asked", Reload,
            |service| service.settings.verify_interval.unwrap_or_default();

        /// About how often one HSDir, chosen at random, is asked whether it holds a descriptor that
        /// the key has signed and that was not published here, in seconds, 60 to 604800, half of it
        /// random; 0: never. The HSDir sees one more fetch.
        ///
        /// See [the alarm](docs/tasks/keys.md#the-theft-alarm).
        theft_check_s: Number = number(THEFT_CHECK_SECONDS_DEFAULT), "0: never", Reload,
            |service| service.settings.theft_check_interval.unwrap_or_default();

        /// Seconds between two probes of remote instances' introduction points, and between two
        /// fetches of their descriptors after a change, 1 to 3600; and between two fetches while
        /// nothing changes. A value below 15 brings a warning.
        remote_interval_min_s: Number = number(REMOTE_INTERVAL_SECONDS_MIN_DEFAULT), Reload,
            |service| show_remote_interval(service, service.settings.remote_interval.min);

        ///
        /// Seconds between two fetches while nothing changes, up to 3600.
        remote_interval_max_s: Number = number(REMOTE_INTERVAL_SECONDS_MAX_DEFAULT), Reload,
            |service| show_remote_interval(service, service.settings.remote_interval.max);

        /// The table `[service.clients]`.
        clients: RawClients = subtable(), Reload, |_| Shown::Nothing;

        /// The table `[service.pow]`.
        pow: RawPow = subtable(), Reload, |_| Shown::Nothing;

        /// Tables `[[service.port]]`, at least one, at most 256.
        ports as "port": Vec<RawPort> = subtable(), Reload, |_| Shown::Nothing;

        /// Tables `[[service.remote]]`, at most 64.
        remotes as "remote": Vec<RawRemote> = subtable(), Reload, |_| Shown::Nothing;
    }
}

table! {
    /// Who may reach the service: without `directory`, everybody who knows the address.
    RawClients "[service.clients]", Uncommented, of ServiceConfig {
        /// Makes the service private: only clients with a file `NAME.auth` in this directory, as C
        /// tor has them, can read its descriptor. With an empty directory no client can.
        /// `rustbalance client` adds and removes clients.
        directory: Text = unset("none: the service is public", "\"clients\""), Reload,
            |service| service.settings.clients_directory.as_deref();

        /// `true`: serve everybody although the address was private, or although
        /// `authorized_clients/*.auth` lies beside the key, with which C tor serves those clients
        /// only. `false`: such a key is refused.
        ///
        /// The state directory remembers each private address. RustBalance looks for the files
        /// beside that of `key` or `credentials`, and beside each file that it is a symbolic link
        /// to. A copy of the key with another state directory is not recognised.
        public: Switch = switch(false), Reload, |service| service.is_declared_public;
    }
}

table! {
    /// An instance on another machine: C tor with HiddenServiceOnionBalanceInstance 1 and an
    /// ob_config that names this service's address. Its introduction points go into the same
    /// descriptor.
    RawRemote [place] "[[service.remote]]", Commented, of RemoteConfig {
        /// The instance's own onion address.
        address: Text = needed("needed", "\"<56 characters>.onion\""), Reload,
            |remote| remote.address.to_string();

        /// Its name in log and status.
        name: Text = unset("`\"remote-N\"`, from 0", "\"remote-0\""), Reload,
            |remote| remote.name.as_str();

        /// Its share of the introduction points beside those of the others, 1 to 100.
        weight: Number = number(1), Reload, |remote| remote.weight;

        /// `false`: relays are not asked whether its points are still there.
        probe: Switch = switch(true), Reload, |remote| remote.probe;

        /// A file `.auth_private`, protected like a key file, if the instance has authorized
        /// clients.
        client_key: Text = unset("none", "\"remote-0.auth_private\""), Reload,
            |remote| remote.client_key.as_deref();
    }
}

/// Formats the burst of a rate limit for `check --explain`, if the limit is set.
fn show_burst(rate: Option<Rate>) -> Shown {
    Shown::if_some(rate.map(|rate| rate.burst))
}

/// Formats `interval` for `check --explain`, if the service has remote instances.
fn show_remote_interval(service: &ServiceConfig, interval: std::time::Duration) -> Shown {
    Shown::if_some((!service.settings.remotes.is_empty()).then_some(interval))
}

/// The value of `key` which means that the service gets its key from another node of the cluster.
pub(crate) const KEY_FROM_CLUSTER: &str = "cluster";

/// The values of `over_limit`, each with the action on a circuit that exceeds a limit.
pub(crate) const OVER_LIMIT: [(&str, OverLimit); 2] =
    [("end", OverLimit::End), ("close", OverLimit::Close)];
