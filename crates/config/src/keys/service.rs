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
        /// A unique name for the log, the status and file names: 1 to 64 of a-z, A-Z, 0-9, `-` and
        /// `_`, not starting with `-`.
        name: Text = text(SERVICE_NAME_DEFAULT), Reload, |service| service.settings.name.as_str();

        /// The master key: tor's hs_ed25519_secret_key or PKCS#8 PEM, with mode 0600 or as a
        /// mounted secret. A file named here must exist; the default one is created at the first
        /// start, except on a cluster member. Anyone with this file can serve the address. Keep a
        /// copy offline.
        ///
        /// `"cluster"`: the service waits until this node joins a cluster and receives the key. See
        /// [Keys](docs/tasks/keys.md#key-files).
        key: Text = text("/var/lib/rustbalance/main.key").in_words("`<name>.key` in `state_dir`"),
            Reload, |service| match service.credentials_path {
                Some(_) => Shown::Nothing,
                None if service.has_clusters_key => Shown::from(KEY_FROM_CLUSTER),
                None => Shown::from(service.key_path.as_deref()),
            };

        /// Instead of `key`: a file from `rustbalance key derive`.
        ///
        /// See [offline master key](docs/tasks/keys.md#offline-master-key).
        credentials: Text = unset("the master key is on this machine", "\"main.periods\""), Reload,
            |service| service.credentials_path.as_deref();

        /// File to write the onion address and a line feed to, with mode 0600, like tor's
        /// `hostname`.
        ///
        /// A reload rewrites it if it differs. A file that holds anything but an onion address is
        /// never replaced.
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

        /// Introduction points for each instance that keeps any, 1 to 20, at most
        /// `intro_points_max`. C tor also has 3.
        intro_points_per_instance: Number = number(INTRO_POINTS_PER_INSTANCE_DEFAULT as u64),
            Reload, |service| service.settings.intro_points_per_instance;

        /// How many instances keep introduction points. This includes Hydra's standbys, and must
        /// exceed their number. Fewer suit a process with many services. In single onion mode the
        /// default is all.
        intro_instances: Number = unset("as many as fill one descriptor, and the standbys", "1"),
            Reload,
            |service| service.intro_instances;

        /// Introduction points in a published descriptor, all instances together, 1 to 20. C tor
        /// clients reject a descriptor with 21.
        ///
        /// See [sizes](docs/reference/descriptors.md#sizes).
        intro_points_max: Number = number(INTRO_POINTS_DEFAULT as u64), "in the descriptor",
            Reload, |service| service.settings.intro_points_max;

        /// With more points than that, the six HSDirs that clients ask get different descriptors.
        /// `false`: all get the same one, with a share for every instance.
        distinct_descriptors: Switch = switch(true), Reload,
            |service| service.settings.distinct_descriptors;

        /// Introductions a second that each point's relay lets through, if it supports the DoS
        /// extension of ESTABLISH_INTRO. It drops honest clients too, so set it only under attack.
        dos_rate_per_second: Number = unset("the relays' own default", "25"), "INTRODUCE2 cells",
            Reload, |service| service.settings.intro_dos.map(|dos| dos.rate_per_second);

        ///
        /// Introductions in a burst, at least the rate. Only with `dos_rate_per_second`.
        dos_burst: Number = unset("200, or the rate where that is larger", "200"),
            "INTRODUCE2 cells", Reload,
            |service| Shown::if_some(service.settings.intro_dos.map(|dos| dos.burst));

        /// Streams that one client circuit may have open, 1 to 65535. A browser needs six or more.
        streams_per_circuit_max: Number = number(STREAMS_PER_CIRCUIT_DEFAULT as u64), Reload,
            |service| service.settings.streams_per_circuit_max;

        /// New streams a second that one client circuit may open.
        streams_per_circuit_per_second: Number = unset("no limit", "20"), Reload,
            |service| service.circuit_limits.streams.map(|rate| rate.per_second);

        ///
        /// New streams in a burst, after a quiet time.
        streams_per_circuit_burst: Number = unset("ten seconds' worth", "200"), Reload,
            |service| show_burst(service.circuit_limits.streams);

        /// Bytes a second that one client circuit may carry, both ways together. Beyond that and
        /// the burst, its stream is cut rather than slowed.
        bytes_per_circuit_per_second: Number = unset("no limit", "5000000"), Reload,
            |service| service.circuit_limits.bytes.map(|rate| rate.per_second);

        ///
        /// Bytes in a burst, after a quiet time.
        bytes_per_circuit_burst: Number = unset("ten seconds' worth", "50000000"), Reload,
            |service| show_burst(service.circuit_limits.bytes);

        /// What happens to a circuit that exceeds one of these limits or is banned: `"end"` ends or
        /// refuses the stream, and `"close"` closes the whole circuit.
        over_limit: Text = text("end"), Reload,
            |service| word(&OVER_LIMIT, &service.circuit_limits.over);

        /// `false`: asking for a port without a `[[service.port]]` closes the client's circuit, as
        /// in C tor, which slows port scans. `true`: only that stream ends.
        allow_unknown_ports: Switch = switch(false), Reload,
            |service| service.circuit_limits.allow_unknown_ports;

        /// Approximate seconds between checks of what all HSDirs hold, 60 to 86400; 0: only at
        /// `rustbalance descriptor verify`. A check costs a circuit and up to 30 kB for each of 16
        /// HSDirs, and tells them that RustBalance serves the address.
        verify_interval_s: Number = number(0), "0: only when asked", Reload,
            |service| service.settings.verify_interval.unwrap_or_default();

        /// Approximate seconds between checks of one random HSDir for a descriptor that someone
        /// else has signed with the key, 60 to 604800, half of it random; 0: never.
        ///
        /// See [the alarm](docs/tasks/keys.md#the-theft-alarm).
        theft_check_s: Number = number(THEFT_CHECK_SECONDS_DEFAULT), "0: never", Reload,
            |service| service.settings.theft_check_interval.unwrap_or_default();

        /// Seconds between probes of remote instances' points, and between fetches of their
        /// descriptors after a change, 1 to 3600. Below 15 you get a warning.
        remote_interval_min_s: Number = number(REMOTE_INTERVAL_SECONDS_MIN_DEFAULT), Reload,
            |service| show_remote_interval(service, service.settings.remote_interval.min);

        ///
        /// Seconds between two fetches while nothing changes, up to 3600.
        remote_interval_max_s: Number = number(REMOTE_INTERVAL_SECONDS_MAX_DEFAULT), Reload,
            |service| show_remote_interval(service, service.settings.remote_interval.max);

        clients: RawClients = subtable(), Reload, |_| Shown::Nothing;

        pow: RawPow = subtable(), Reload, |_| Shown::Nothing;

        ports as "port": Vec<RawPort> = subtable(), Reload, |_| Shown::Nothing;

        remotes as "remote": Vec<RawRemote> = subtable(), Reload, |_| Shown::Nothing;
    }
}

table! {
    /// Who may reach the service: without `directory`, everybody who knows the address.
    RawClients "[service.clients]", Uncommented, of ServiceConfig {
        /// Makes the service private: only the clients of `client add`, and those whose `NAME.auth`
        /// file in C tor's format you put into this directory, can read its descriptor.
        directory: Text = unset("none: the service is public", "\"clients\""), Reload,
            |service| service.settings.clients_directory.as_deref();

        /// Allows serving everybody although the address was private, or
        /// `authorized_clients/*.auth` exists beside the key. Otherwise such a key is refused.
        ///
        /// RustBalance looks beside the file of `key` or `credentials`, and beside each target of a
        /// symbolic link. It does not recognise a copy of the key in another state directory.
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

        /// Its relative share of the introduction points, 1 to 100.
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
