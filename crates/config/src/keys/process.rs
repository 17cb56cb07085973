//! Declares the configuration keys that apply to the whole process: the top-level keys, `[vault]`,
//! `[turbo]`, `[ctor]`, `[[listen]]`, `[admin]` and `[log]`.
//!
//! | term | meaning |
//! |---|---|
//! | sealed key | an encrypted key file |
//! | credentials | the keys for publishing in some time periods, without the master key |
//!
//! A declaration reads `key: type = default, effect, closure`. The effect says whether a change
//! needs a reload or a restart. The closure returns the value that `rustbalance check --explain`
//! prints. The doc comments are copied into the example configuration and the reference
//! documentation. [`crate::declaration::table`] describes the full syntax.

use std::path::Path;

use rustbalance_proxy::config::ListenConfig;

use super::{RawCluster, RawControl, RawDefence, RawHydra, RawService, RawSingleOnion};
use crate::declaration::table;
use crate::full::FullConfig;
use crate::kinds::{
    Number, NumberOrAuto, NumberOrPerInstance, Numbers, OpaqueTable, Switch, Text, Texts,
};
use crate::limits::{
    ADDED_SERVICES_DEFAULT, CREDENTIALS_WARN_DAYS_DEFAULT, DRAIN_SECONDS_DEFAULT,
    LISTEN_BACKLOG_DEFAULT,
};
use crate::schema::{foreign, needed, number, subtable, switch, text, toml_literal, unset};
use crate::settings::{
    ADMIN_SOCKET_DEFAULT, InstanceCount, LOG_LEVEL_DEFAULT, LogFormat, StackCount,
};
use crate::shown::{Shown, word};

table! {
    RawConfig "", Uncommented, of FullConfig {
        /// Directory for the keys, the admin socket and Tor's state, used by one process at a time.
        /// A user who cannot write to `/var/lib/rustbalance` gets `rustbalance` in
        /// `$XDG_STATE_HOME` or `~/.local/state`.
        state_dir: Text = needed(
            "`/var/lib/rustbalance` or in the user's state directory",
            "\"/var/lib/rustbalance\"",
        ), Start, |config| config.state_dir.as_path();

        /// The number of a group that may share the state directory and the keys, as with
        /// Kubernetes' `fsGroup`. Every user of that group can take the onion address.
        ///
        /// See [A trusted group](docs/reference/keys.md#a-trusted-group).
        trusted_group: Number = unset("no group", "65532"), Restart,
            |config| config.trusted_group;

        /// Seconds for which open streams are served after SIGTERM, 0 to 3600.
        ///
        /// See [the drain](docs/reference/upgrade.md#the-drain).
        drain_s: Number = number(DRAIN_SECONDS_DEFAULT), Restart, |config| config.drain;

        /// Whether new clients are served during the drain after SIGTERM. With `false`, a restart
        /// refuses them for the whole drain.
        drain_serves_new: Switch = switch(true), Reload,
            |config| config.drain_serves_new;

        /// Memory that the process may use, including its sockets' kernel buffers: a percentage of
        /// the machine's or the cgroup's, or at least 32 MiB, as in `"2 GiB"` or `"500 MB"`.
        ///
        /// [Limits](docs/reference/limits.md#memory) says what happens near it.
        memory_max: Text = text("75 %"), Restart, |config| config.memory_max.to_string();

        /// How many services may be [added at run time](docs/embedding.md#services-at-run-time), 0
        /// to 1024. A file with this key needs no `[[service]]`.
        added_services_max: Number = number(ADDED_SERVICES_DEFAULT as u64), Reload,
            |config| config.added_services_max as u64;

        /// Allows serving an address without the `outbound_proxy` or the `source_addresses` that it
        /// has had. Its guards then see this machine's address.
        ///
        /// See [Proxies](docs/tasks/network.md#proxies).
        direct_links: Switch = switch(false), Reload, |config| config.has_direct_links;

        services as "service": Vec<RawService> = subtable(), Reload, |_| Shown::Nothing;
        vault: RawVault = subtable(), Reload, |_| Shown::Nothing;
        turbo: RawTurbo = subtable(), Restart, |_| Shown::Nothing;
        hydra: RawHydra = subtable(), Reload, |_| Shown::Nothing;
        defence: RawDefence = subtable(), Reload, |_| Shown::Nothing;
        single_onion: RawSingleOnion = subtable(), Restart, |_| Shown::Nothing;
        ctor: RawCtor = subtable(), Restart, |_| Shown::Nothing;
        listens as "listen": Vec<RawListen> = subtable(), Reload, |_| Shown::Nothing;
        cluster: RawCluster = subtable(), Restart, |_| Shown::Nothing;
        admin: RawAdmin = subtable(), Restart, |_| Shown::Nothing;
        control: RawControl = subtable(), Restart, |_| Shown::Nothing;
        log: RawLog = subtable(), Restart, |_| Shown::Nothing;

        /// arti's own configuration, as in `arti.toml`, without the storage table. The default is
        /// the public Tor network.
        arti: OpaqueTable = foreign("[arti]
# [arti.vanguards]
# mode = \"full\"    # \"lite\" builds circuits faster and is easier to trace to a guard
# [arti.system.memory]
# max = \"2 GB\"     # for the queues of all circuits and streams; by default 90 % of memory_max
"), Restart, |_| Shown::Nothing;
    }
}

table! {
    /// Keys and credentials, of all services.
    RawVault "[vault]", Uncommented, of FullConfig {
        /// The log warns daily from this many days before `credentials` expire, 0 to 366. In the
        /// last two days the service is always `degraded`.
        warn_days: Number = number(CREDENTIALS_WARN_DAYS_DEFAULT), Reload,
            |config| config.vault.warn_before.as_secs() / (24 * 3600);

        /// What opens sealed keys and credentials: `"prompt"`, a passphrase that is typed at the
        /// start; `"file:PATH"`, a passphrase in a file; `"identity:PATH"`, a file of `age-keygen`;
        /// `"credential:NAME"`, either of these in a systemd credential; `"wait"`, nothing until
        /// `rustbalance vault unlock`.
        ///
        /// See [vault](docs/tasks/keys.md#sealed-keys).
        unlock: Text = text("prompt"), Reload, |config| config.vault.unlock.to_string();

        /// `"auto"`: keep master keys in secret or locked memory if the kernel allows it.
        /// `"require"`: refuse to start otherwise.
        memory: Text = text("auto"), Restart, |config| if config.vault.requires_memory {
            "require"
        } else {
            "auto"
        };

        /// Time periods, 0 to 30, for which `state_dir` keeps credentials of sealed keys, so that
        /// the service can publish before you unlock it. A thief of the disk can publish for as
        /// many days.
        stored_periods: Number = number(0), Reload, |config| config.vault.stored_periods;

        /// How a restarted node gets its keys from an unlocked one. `"auto"`: at once, if its
        /// address has not changed. `"approve"`: only after `rustbalance cluster approve`; on one
        /// node, this applies to all.
        rejoin: Text = text("auto"), Reload, |config| if config.vault.requires_approval {
            "approve"
        } else {
            "auto"
        };
    }
}

table! {
    /// Tor instances in this process, each with a core of its own.
    RawTurbo "[turbo]", Uncommented, of FullConfig {
        /// `false`: run one instance, whatever `instances` says.
        ///
        /// `rustbalance turbo` overrides both keys, even across restarts, until you edit one.
        enabled: Switch = switch(true), Reload, |config| config.turbo.enabled;

        /// A number up to 256, or `"auto"`: one for each physical core, less some for the control
        /// core and the backends. 0 needs C tor daemons, or a remote instance in every service;
        /// this process then only publishes for them.
        ///
        /// A service without an instance on this machine needs no port.
        instances: NumberOrAuto = text("auto"), "\"auto\": one for each core", Reload,
            |config| match config.turbo.instances {
                InstanceCount::Auto => Shown::from("auto"),
                InstanceCount::Fixed(instances) => Shown::from(instances),
            };

        /// The Mbit/s that the service has to carry. Small guards and vanguards then get fewer
        /// clients, and the process runs one stack up to 400, two up to 700 and four up to 1200;
        /// more needs `stacks`. Each stack adds two guards that see the machine's address. Not for
        /// single onion mode.
        bandwidth_mbit: Number = unset("relays are used evenly", "400"), Restart,
            |config| config.turbo.bandwidth_mbit;

        /// Tor stacks that the instances share: at most their number, or `"per-instance"`. Each has
        /// its own guards. More stacks add much bandwidth only with `bandwidth_mbit`, which sets
        /// their number if this key is absent.
        stacks: NumberOrPerInstance = number(1), Restart, |config| match config.turbo.stacks {
            _ if config.turbo.has_derived_stacks => Shown::Nothing,
            StackCount::PerInstance => Shown::from("per-instance"),
            StackCount::Number(stacks) => Shown::from(stacks),
        };

        /// The engine for client and introduction circuits: `"native"`, or `"arti"`, which uses
        /// more CPU. Circuits to HSDirs always use arti's.
        circuits: Text = text("native"), Restart, |config| config.turbo.circuits.to_string();

        /// Local IPv4 addresses from which to dial relays, assigned to the stacks in turn. Stacks
        /// with different addresses share one set of guards. Empty: the kernel chooses.
        ///
        /// With this key, no relay is reached over IPv6.
        source_addresses: Texts = toml_literal("[]"), Restart, |config| {
            let addresses = config.turbo.source_addresses.iter().map(ToString::to_string);
            Shown::Value(format!("{:?}", addresses.collect::<Vec<_>>()))
        };

        /// The CPUs to pin data cores to, in order. Keep them on one NUMA node, and leave one for
        /// the backends.
        cores: Numbers = unset("physical cores first, node by node", "[2, 3]"), Restart, |config| {
            config.turbo.cores.as_ref().map(|cores| Shown::Value(format!("{cores:?}")))
        };

        /// `false`: the kernel places all threads and C tor daemons, which suits a shared machine.
        /// Under a CPU quota below the number of CPUs, only the data cores of `cores` are pinned.
        pin: Switch = switch(true), Restart, |config| config.turbo.pin;

        /// Microseconds for which an idle data core polls before it sleeps, 0 to 1000. This saves
        /// wake-ups but makes the core look busy, so use it only on dedicated cores.
        spin_us: Number = number(0), Restart, |config| config.turbo.spin.as_micros();
    }
}

table! {
    /// C tor daemons beside the in-process instances. Each has its own guards, so each adds a set
    /// of relays that know this machine.
    RawCtor "[ctor]", Uncommented, of FullConfig {
        /// Daemons, at most 64. With some, `instances` in `[turbo]` may be 0; then
        /// `rustbalance turbo` and the dashboard change the number of daemons.
        instances: Number = number(0), Reload, |config| config.ctor.instances;

        /// The tor program: a name to find in `PATH`, or a path.
        binary: Text = text("tor"), Restart, |config| config.ctor.binary.as_path();

        /// A file whose lines are appended to every daemon's torrc, and so override it.
        extra_torrc: Text = text(""), Restart,
            |config| config.ctor.extra_torrc.as_deref().unwrap_or(Path::new(""));
    }
}

table! {
    /// A listener for C tor daemons, or for another balancer: its connections go to a service's
    /// backends. Every data core accepts them. With C tor's
    ///
    ///     HiddenServicePort 80 unix:/run/rustbalance/front.sock
    ///     HiddenServiceExportCircuitID haproxy
    ///
    /// the listener is:
    RawListen [place] "[[listen]]", Commented, of ListenConfig {
        /// `IP:port`, `[IPv6]:port` or `unix:/path` (created with mode 0600), but not `localhost`.
        ///
        /// An address beyond loopback gets a warning, because its clients bypass Tor.
        address: Text = needed("needed", "\"unix:/run/rustbalance/front.sock\""), Reload,
            |listen| listen.address.to_string();

        /// The service whose backends serve the listener's clients. Needed where there are several.
        service: Text = unset("the only one", "\"main\""), Reload,
            |listen| listen.service.as_str();

        /// The virtual port whose backends serve these clients. Needed without `proxy_protocol`.
        virtual_port as "virtual": Number = unset("the port in the PROXY header", "80"), Reload,
            |listen| listen.virtual_port;

        /// `true`: each connection begins with a PROXY header, of version 1 or 2.
        ///
        /// It is reset if the header is missing, takes more than 3 s, or exceeds 4,096 bytes. TLVs
        /// are skipped.
        proxy_protocol: Switch = unset("`false`", "true"), Reload, |listen| listen.proxy_protocol;

        /// Length of each core's accept queue, 1 to 65535, capped by `net.core.somaxconn`.
        backlog: Number = number(LISTEN_BACKLOG_DEFAULT as u64), "for each core", Reload,
            |listen| listen.backlog;
    }
}

table! {
    /// The admin socket, the dashboard and the metrics.
    RawAdmin "[admin]", Uncommented, of FullConfig {
        /// The socket for commands, relative to `state_dir`, with mode 0600. Its whole path has at
        /// most 107 bytes.
        socket: Text = text(ADMIN_SOCKET_DEFAULT), "always on", Restart,
            |config| config.admin_socket().as_path();

        /// A second socket, relative to `state_dir`, that reports status in OnionBalance's format.
        ///
        /// See [the status socket](docs/tasks/from-onionbalance.md#the-status-socket).
        onionbalance_socket: Text = unset("none", "\"/run/onionbalance/control\""), Restart,
            |config| config.onionbalance_socket().as_deref();

        /// Address of the dashboard, the HTTP API and /metrics, as in `"127.0.0.1:9180"`. Empty:
        /// off.
        ///
        /// An address beyond loopback gets a warning. See [the dashboard](docs/tasks/dashboard.md).
        listen: Text = text(""), Restart,
            |config| config.admin.listen.map(|address| address.to_string()).unwrap_or_default();

        /// Further host names that browsers may ask for, as in `["tor.example.org"]` behind a
        /// proxy. Requests with a bearer token, `/healthz` and `/readyz` need none.
        hosts: Texts = toml_literal("[]"), Restart,
            |config| Shown::Value(format!("{:?}", config.admin.hosts));

        /// An existing file with a token that opens only /metrics. Its group may read it, but no
        /// other user.
        ///
        /// See [a cluster](docs/monitoring.md#a-cluster).
        metrics_token_file: Text = unset("none", "\"/etc/rustbalance/metrics.token\""), Restart,
            |config| config.admin.metrics_token_file.as_deref();

        /// `true`: also serve the dashboard as an onion service named `dashboard`, with its own key
        /// and address.
        onion: Switch = switch(false), Reload, |config| config.admin.onion;
    }
}

table! {
    /// The log, on standard error.
    RawLog "[log]", Uncommented, of FullConfig {
        /// tracing's directives, as in `"warn,rustbalance=debug"`. SIGHUP reads this again; the
        /// environment variable `RUSTBALANCE_LOG` overrides it.
        level: Text = text(LOG_LEVEL_DEFAULT).in_words(
            "ours from `info` up, arti's from `warn` up, without what it repeats while there is \
             no network",
        ), Reload, |config| config.log.level.as_str();

        /// `"human"`, `"json"` (one object a line) or `"journald"`. `"auto"`: human on a terminal,
        /// journald if standard error goes to the journal, otherwise JSON.
        ///
        /// A JSON object has `timestamp`, `level`, `target` and `fields`.
        format: Text = text("auto"), Restart, |config| word(&LogFormat::ALL, &config.log.format);
    }
}
