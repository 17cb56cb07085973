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
        /// Directory of keys, admin socket and Tor's state. One process at a time uses it. By
        /// default `/var/lib/rustbalance` for root and for a user who may write there, else
        /// `rustbalance` in the user's XDG state directory (`$XDG_STATE_HOME`, `~/.local/state`).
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

        /// Seconds for which open streams are served after SIGTERM, 0 to 3600. 30 leaves room below
        /// the 90 seconds after which systemd kills. After an upgrade, the time counts from a
        /// stream's last byte.
        ///
        /// A [drain](docs/reference/upgrade.md#the-drain) ends sooner once no client is served and
        /// the links have been quiet for three seconds.
        drain_s: Number = number(DRAIN_SECONDS_DEFAULT), Restart, |config| config.drain;

        /// Whether new clients are served after SIGTERM, until the streams from before the signal
        /// have ended or `drain_s` is over. Later streams then get two more seconds. With `false`,
        /// a restart refuses new clients for the whole drain.
        drain_serves_new: Switch = switch(true), Reload,
            |config| config.drain_serves_new;

        /// Memory that the process may use: a percentage of the machine's or the cgroup's, or an
        /// amount of at least 32 MiB, as in `"2 GiB"` or `"500 MB"`. Near the limit, circuits
        /// without a stream are closed and spare memory is released; then new clients are refused,
        /// and then the circuits that hold the most are closed. The kernel's buffers of the
        /// process's sockets count too.
        ///
        /// [Memory](#memory) says what happens at each threshold.
        memory_max: Text = text("75 %"), Restart, |config| config.memory_max.to_string();

        /// Services that may be [added at run time](docs/embedding.md#services-at-run-time), 0 to
        /// 1024; one more is refused. A file that has this key needs no `[[service]]`.
        added_services_max: Number = number(ADDED_SERVICES_DEFAULT as u64), Reload,
            |config| config.added_services_max as u64;

        /// `true`: an address that was served through `outbound_proxy` may be served without a
        /// proxy, so that its guards see this machine's address. `false`: it is refused.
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

        /// arti's own configuration, as in `arti.toml`, without its storage table, which is
        /// `state_dir`'s. Unknown keys are errors. Nothing has to be here; the public Tor network
        /// is the default.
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
        /// The log warns daily from this many days before a service's `credentials` expire, 0 to
        /// 366. With less than two days left the service is `degraded`, whatever is written here.
        warn_days: Number = number(CREDENTIALS_WARN_DAYS_DEFAULT), Reload,
            |config| config.vault.warn_before.as_secs() / (24 * 3600);

        /// What opens sealed keys and credentials: `"prompt"`, a passphrase that is typed at the
        /// start; `"file:PATH"`, a passphrase in a file; `"identity:PATH"`, a file of `age-keygen`;
        /// `"credential:NAME"`, either of these in a systemd credential; `"wait"`, nothing until
        /// `rustbalance vault unlock`.
        ///
        /// See [vault](docs/tasks/keys.md#sealed-keys).
        unlock: Text = text("prompt"), Reload, |config| config.vault.unlock.to_string();

        /// `"auto"`: a master key is kept in memory that no other process can read, or that is not
        /// swapped, if the kernel allows it. `"require"`: without such memory the service does not
        /// start.
        memory: Text = text("auto"), Restart, |config| if config.vault.requires_memory {
            "require"
        } else {
            "auto"
        };

        /// Time periods, 0 to 30, for which `state_dir` keeps credentials of services with sealed
        /// keys. After a start they allow publishing before the operator unlocks the keys. A thief
        /// of the disk can publish for as many days.
        stored_periods: Number = number(0), Reload, |config| config.vault.stored_periods;

        /// How a node of a cluster gets its keys from an unlocked node after a restart. `"auto"`:
        /// at once, if it is at the address where it last had them. `"approve"`: only after
        /// `rustbalance cluster approve`. If one node has `"approve"`, that holds for all.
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
        /// `false`: one instance, as a single tor would be, whatever else is written here.
        ///
        /// `rustbalance turbo` changes this and `instances` while the service runs. That choice is
        /// kept in `state_dir`, and holds until one of the two changes here.
        enabled: Switch = switch(true), Reload, |config| config.turbo.enabled;

        /// `"auto"` is one for each physical core, less some for the control core and the backends;
        /// or a number up to 256. More than CPUs is allowed, with a warning. 0 is allowed if every
        /// service has a remote instance, or with C tor daemons: then this process only publishes
        /// for those.
        ///
        /// A service without any instance on this machine needs no port.
        instances: NumberOrAuto = text("auto"), "\"auto\": one for each core", Reload,
            |config| match config.turbo.instances {
                InstanceCount::Auto => Shown::from("auto"),
                InstanceCount::Fixed(instances) => Shown::from(instances),
            };

        /// The Mbit/s that the service has to carry. Small guards and vanguards then get fewer
        /// clients, and the process takes one stack up to 400, two up to 700 and four up to 1200.
        /// Each stack adds two guards that see the machine's address. More than 1200 needs
        /// `stacks`.
        ///
        /// `rustbalance check` names the number of guards, and warns if the rate cannot be reached.
        /// Not in single onion mode.
        bandwidth_mbit: Number = unset("relays are used evenly", "400"), Restart,
            |config| config.turbo.bandwidth_mbit;

        /// Tor stacks that the instances share: a number up to that of the instances, or
        /// `"per-instance"`. One stack is one set of guards, and one connection to each of them,
        /// which is what guards expect of one address. More stacks have disjoint guards, and so
        /// more relays know the service's address. They add much bandwidth only with
        /// `bandwidth_mbit`, which chooses their number if this key is absent.
        stacks: NumberOrPerInstance = number(1), Restart, |config| match config.turbo.stacks {
            _ if config.turbo.has_derived_stacks => Shown::Nothing,
            StackCount::PerInstance => Shown::from("per-instance"),
            StackCount::Number(stacks) => Shown::from(stacks),
        };

        /// What carries clients' circuits: `"native"`, RustBalance's own engine, or `"arti"`, which
        /// takes more CPU for a byte. Introduction points go with them. Circuits to HSDirs are
        /// arti's with both.
        circuits: Text = text("native"), Restart, |config| config.turbo.circuits.to_string();

        /// IPv4 addresses of this machine that links to relays go out from: stack 0 takes the
        /// first, stack 1 the second, and so on, again from the first after the last. Stacks with
        /// different addresses share one set of guards: more links, but no more guards. Empty: the
        /// kernel chooses.
        ///
        /// With IPv4 source addresses no relay is reached over IPv6.
        source_addresses: Texts = toml_literal("[]"), Restart, |config| {
            let addresses = config.turbo.source_addresses.iter().map(ToString::to_string);
            Shown::Value(format!("{:?}", addresses.collect::<Vec<_>>()))
        };

        /// The CPUs that data cores are pinned to, in order, as the system numbers them. Keep them
        /// on one NUMA node, and leave one for the backends.
        cores: Numbers = unset("physical cores first, node by node", "[2, 3]"), Restart, |config| {
            config.turbo.cores.as_ref().map(|cores| Shown::Value(format!("{cores:?}")))
        };

        /// `false`: the kernel places all threads and C tor daemons, as suits a machine that is
        /// shared with other busy programs. Under a CPU quota below the number of CPUs, only the
        /// data cores of `cores` are pinned.
        pin: Switch = switch(true), Restart, |config| config.turbo.pin;

        /// Microseconds, 0 to 1000, for which an idle data core polls before it sleeps. Work that
        /// arrives in that time needs no wake-up by the kernel; the core looks busy meanwhile. Only
        /// for cores that nothing else needs.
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
        /// `IP:port`, `[IPv6]:port` or `unix:/path`, a file that is made with mode 0600; not
        /// `localhost`, which is two addresses.
        ///
        /// An address that is not loopback brings a warning: a client that reaches it reaches the
        /// service past Tor.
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
        /// A connection is reset if its header is missing, takes more than 3 s, or exceeds 4,096
        /// bytes. TLVs after the addresses, as cloud balancers add them, are skipped.
        proxy_protocol: Switch = unset("`false`", "true"), Reload, |listen| listen.proxy_protocol;

        /// Connections that the kernel accepts ahead, for each core, 1 to 65535. No more than the
        /// sysctl `net.core.somaxconn` have an effect.
        backlog: Number = number(LISTEN_BACKLOG_DEFAULT as u64), "for each core", Reload,
            |listen| listen.backlog;
    }
}

table! {
    /// The admin socket, the dashboard and the metrics.
    RawAdmin "[admin]", Uncommented, of FullConfig {
        /// Unix socket that `rustbalance status` asks, below `state_dir` where it is relative; the
        /// whole path has at most 107 bytes. Always on, with mode 0600.
        socket: Text = text(ADMIN_SOCKET_DEFAULT), "always on", Restart,
            |config| config.admin_socket().as_path();

        /// A second unix socket that reports status in OnionBalance's format, for existing
        /// monitoring; below `state_dir` where it is relative.
        ///
        /// See [the status socket](docs/tasks/from-onionbalance.md#the-status-socket).
        onionbalance_socket: Text = unset("none", "\"/run/onionbalance/control\""), Restart,
            |config| config.onionbalance_socket().as_deref();

        /// Where the dashboard, the HTTP API and /metrics are, as in `"127.0.0.1:9180"`. Empty:
        /// off. `rustbalance admin token` prints the access token.
        ///
        /// An address that is not loopback brings a warning: plain HTTP shows the token to the
        /// network. See [the dashboard](docs/tasks/dashboard.md).
        listen: Text = text(""), Restart,
            |config| config.admin.listen.map(|address| address.to_string()).unwrap_or_default();

        /// Further host names that browsers may ask for, as in `["tor.example.org"]` behind a
        /// proxy. Requests with a bearer token, `/healthz` and `/readyz` need none.
        hosts: Texts = toml_literal("[]"), Restart,
            |config| Shown::Value(format!("{:?}", config.admin.hosts));

        /// A file with a second token that opens only /metrics. With the same token on all nodes,
        /// one Prometheus job scrapes them all.
        ///
        /// The file is only read. Its group may read it, and other users may not. See
        /// [a cluster](docs/monitoring.md#a-cluster).
        metrics_token_file: Text = unset("none", "\"/etc/rustbalance/metrics.token\""), Restart,
            |config| config.admin.metrics_token_file.as_deref();

        /// `true`: the dashboard is an onion service as well, for Tor Browser, which reaches no
        /// loopback address. Its name is `dashboard`, and it has a key and an address of its own.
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

        /// `"human"`: lines for people. `"json"`: one object a line. `"journald"`: fields of the
        /// journal. `"auto"`: human on a terminal, journald where standard error leads to the
        /// journal, else JSON.
        ///
        /// A JSON object has `timestamp`, `level`, `target` and `fields`; the journal's fields are
        /// shown by `journalctl -u rustbalance -o json`.
        format: Text = text("auto"), Restart, |config| word(&LogFormat::ALL, &config.log.format);
    }
}
