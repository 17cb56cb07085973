//! Declares the configuration keys of `[[service.port]]`, of its backends and of its health checks.
//!
//! A declaration reads `key: type = default, effect, closure`. The effect says whether a change
//! needs a reload or a restart. The closure returns the value that `rustbalance check --explain`
//! prints. The doc comments are copied into the example configuration and the reference
//! documentation. [`crate::declaration::table`] describes the full syntax.
//!
//! If a doc comment starts with an empty line, the example configuration shows the key under the
//! comment of the preceding key.

use rustbalance_proxy::config::{
    BackendAddress, BackendConfig, CheckConfig, CheckRequest, PortConfig, PortTarget,
    ProxyProtocol, Verdict,
};

use crate::declaration::table;
use crate::kinds::{KeyType, Number, PortOrRange, RawTable, Switch, Text, Texts};
use crate::limits::{
    BACKEND_CONNECT_SECONDS_DEFAULT, BACKEND_QUEUE_DEFAULT, BACKEND_QUEUE_SECONDS_DEFAULT,
    CHECK_FALL_DEFAULT, CHECK_HOST_DEFAULT, CHECK_INTERVAL_SECONDS_DEFAULT, CHECK_RISE_DEFAULT,
    CHECK_TIMEOUT_SECONDS_DEFAULT, HALF_CLOSE_SECONDS_DEFAULT, RESOLVE_SECONDS_DEFAULT,
};
use crate::reader::{At, Document, TableReader, TextOrTable};
use crate::schema::{Table, needed, number, subtable, switch, text, unset};
use crate::shown::{Shown, quoted, word};

table! {
    /// A virtual port is one that clients ask for: `http://<address>.onion:80`.
    RawPort [place] "[[service.port]]", Uncommented, of PortConfig {
        /// A port, `80`, or a range, `"8000-8010"`.
        virtual_ports as "virtual": PortOrRange = needed("needed", "80"), Reload,
            |port| if port.virtual_first == port.virtual_last {
                Shown::from(port.virtual_first)
            } else {
                Shown::from(format!("{}-{}", port.virtual_first, port.virtual_last))
            };

        /// How a stream's backend is chosen: `"round_robin"` (in turn, by weight),
        /// `"least_connections"` (the fewest for its weight), `"random_two"` (the better of two
        /// random ones; cheaper with many), or `"circuit"` (the same for all streams of a circuit,
        /// for servers that keep sessions).
        balance: Text = text("round_robin"), Reload, |port| match &port.target {
            PortTarget::Hello => Shown::Nothing,
            PortTarget::Backends(_) => Shown::from(port.balance.name()),
        };

        /// 1 to 256 servers, as addresses or tables.
        backends: Backends = needed("needed, unless `hello`", "[\"127.0.0.1:8080\"]"), Reload,
            |port| show_backends(port);

        /// Host names that backends may have, at most 256. They are looked up outside Tor, which
        /// shows what this service talks to, so use them only with your own resolver.
        ///
        /// See [Host names](docs/tasks/backends.md#host-names).
        allow_hostnames: Texts = unset("none", "[\"app.internal\"]"), "looked up past Tor", Reload,
            |port| show_host_names(port);

        ///
        /// Seconds between look-ups of such a name, 1 to 86400.
        resolve_interval_s: Number = number(RESOLVE_SECONDS_DEFAULT), Reload,
            |port| match show_host_names(port) {
                Shown::Value(_) => Shown::from(port.resolve_interval),
                _ => Shown::Nothing,
            };

        /// `true`: instead of `backends`, serve a built-in test page that names the instance.
        hello: Switch = switch(false), "the built-in page", Reload,
            |port| Shown::if_some((port.target == PortTarget::Hello).then_some(true));

        /// Seconds that a backend has to accept a connection, 1 to 120.
        connect_timeout_s: Number = number(BACKEND_CONNECT_SECONDS_DEFAULT)
            .in_words("5; 60 where a backend is an onion service"), Reload,
            |port| port.connect_timeout;

        /// Streams that may wait while every backend is at its `connections_max`, 0 to 65536.
        ///
        /// Circuits take turns. A full queue drops the newest stream of the circuit with the most,
        /// in favour of a circuit with at least two fewer. Clients of a `[[listen]]` without a
        /// PROXY header count as one circuit.
        queue_max: Number = number(BACKEND_QUEUE_DEFAULT as u64), "streams", Reload,
            |port| port.queue_max;

        ///
        /// Seconds before a queued stream is refused, 1 to 120.
        queue_timeout_s: Number = number(BACKEND_QUEUE_SECONDS_DEFAULT), Reload,
            |port| port.queue_timeout;

        /// Seconds after which an idle stream is reset, 0 to 86400; 0: never, as with C tor. Onion
        /// clients keep connections open for long, so think in hours. A listener's client that
        /// still reads from the kernel's send buffer is not idle.
        idle_timeout_s: Number = number(0), "0: never", Reload,
            |port| port.idle_timeout.unwrap_or_default();

        /// Seconds that a stream may be idle after one side has ended it, 1 to 86400.
        ///
        /// A side that has not seen the other's end by then is reset.
        ///
        /// See [slow uploads](docs/reference/backends.md#a-client-that-leaves).
        half_close_timeout_s: Number = number(HALF_CLOSE_SECONDS_DEFAULT), Reload,
            |port| port.half_close_timeout;

        /// Seconds over which a recovered backend grows from a tenth to its full weight, 0 to 3600.
        slow_start_s: Number = number(0), Reload, |port| port.slow_start;

        /// `"v1"`, `"v2"` or `"tor"`: begin each connection with a PROXY header whose source
        /// address identifies the client's circuit. The backends must expect it.
        proxy_protocol: Text = text(""), Reload,
            |port| word(&PROXY_PROTOCOLS, &port.proxy_protocol);

        ///
        /// Health checks; see below. Without this table there are none.
        check: Option<RawCheck> = subtable(), Reload, |_| Shown::Nothing;
    }
}

// The example configuration continues the table's comment below with a sample of an inline table.
table! {
    /// A backend may also be a table, as in
    RawBackend [place] "backends", Inline, of BackendConfig {
        /// `IP:port`, `[IPv6]:port`, `localhost:port` (both loopback addresses),
        /// `unix:/path` (at most 107 bytes), `unix:@name` (an abstract socket), or
        /// `<56 characters>.onion:port` for another onion service, reached through the same Tor
        /// stack; or `name:port` with a name of `allow_hostnames`.
        address: Text = needed("needed", "\"[::1]:8080\""), Reload,
            |backend| backend.address.to_string();

        /// Its relative share of the streams, 1 to 100.
        weight: Number = number(1), Reload, |backend| backend.weight;

        /// `true`: used only while no other backend is up.
        backup: Switch = switch(false), Reload, |backend| backend.backup;

        /// `false`: the port's health check leaves it out, as a maintenance page needs.
        check: Switch = switch(true), Reload,
            |backend| Shown::if_some(backend.skips_check.then_some(false));

        /// Simultaneous connections from this port, idle ones included, 1 to 1000000. When
        /// all backends are at their limit, new streams wait.
        connections_max: Number = unset("no limit", "500"), Reload,
            |backend| backend.connections_max;

        /// `"preferred"` or `"banned"`: it gets the streams of such circuits and no other
        /// (`rustbalance circuit`).
        ///
        /// See [Circuits](docs/runbooks/under-attack.md#limits-and-bans-for-circuits).
        lane: Text = text("normal"), Reload, |backend| match backend.lane {
            Verdict::Normal => Shown::Nothing,
            lane => Shown::from(word(&LANES, &lane)),
        };

        /// A file `.auth_private`, protected like a key file, if the backend is an onion service
        /// with authorized clients.
        client_key: Text = unset("none", "\"backend.auth_private\""), Reload,
            |backend| Shown::if_some(backend.client_key.as_deref());
    }
}

table! {
    /// Health checks. Without them a backend is down when it refuses a stream, which then goes to
    /// another.
    RawCheck "[service.port.check]", Commented, of CheckConfig {
        /// `"tcp"`: a connection is accepted. `"http"`: `GET` is answered with a good status.
        ///
        /// The status line of the final response decides (`100` and `103` are passed over); headers
        /// are ignored.
        kind: Text = text("http")
            .in_words("`\"http\"` with `path`, `host` or `status`, else `\"tcp\"`"),
            Reload, |check| match check.request {
                CheckRequest::Tcp => "tcp",
                CheckRequest::Http { .. } => "http",
            };

        /// The path in the `GET` request.
        path: Text = text("/"), Reload, |check| match &check.request {
            CheckRequest::Tcp => Shown::Nothing,
            CheckRequest::Http { path, .. } => Shown::from(path.as_str()),
        };

        /// The `Host` header.
        host: Text = text(CHECK_HOST_DEFAULT), Reload, |check| match &check.request {
            CheckRequest::Tcp => Shown::Nothing,
            CheckRequest::Http { host, .. } => Shown::from(host.as_str()),
        };

        /// The only good status, 200 to 599.
        status: Number = unset("any from 200 to 399", "401"), Reload,
            |check| match check.request {
                CheckRequest::Tcp => Shown::Nothing,
                CheckRequest::Http { .. } => Shown::from(check.status),
            };

        /// `true`: the check speaks TLS, and accepts any certificate.
        ///
        /// An HTTP check sends `host` as the server's name. A TCP check ends after the handshake.
        tls: Switch = switch(false), Reload, |check| check.tls;

        /// Seconds between checks, give or take a tenth, 1 to 3600.
        interval_s: Number = number(CHECK_INTERVAL_SECONDS_DEFAULT)
            .in_words("2; 60 where a backend is an onion service"), Reload,
            |check| check.interval;

        /// Seconds that a backend has to answer, 1 to 120.
        timeout_s: Number = number(CHECK_TIMEOUT_SECONDS_DEFAULT)
            .in_words("2; 60 where a backend is an onion service"), Reload,
            |check| check.timeout;

        /// Good checks in a row until a backend is up, 1 to 100.
        rise: Number = number(CHECK_RISE_DEFAULT as u64), "good checks in a row", Reload,
            |check| check.rise;

        /// Bad checks in a row until a backend is down, 1 to 100. A wrong first answer is enough.
        fall: Number = number(CHECK_FALL_DEFAULT as u64), "bad checks in a row", Reload,
            |check| check.fall;

        /// `true`: a backend that is down gets no stream, even if no other is up.
        ///
        /// See [the order of backends](docs/reference/backends.md#the-order-of-backends).
        strict: Switch = switch(false), Reload, |check| check.is_strict;
    }
}

/// The type of the key `backends`: a list in which each element is an address or a table.
pub(crate) struct Backends;

impl KeyType for Backends {
    type Raw = Option<At<Vec<RawBackend>>>;

    const INNER: Option<&'static Table> = Some(RawBackend::TABLE);

    fn read<'i>(table: &TableReader<'_, 'i>, name: &str, document: &mut Document<'i>) -> Self::Raw {
        let list = table.texts_or_tables(name, RawBackend::TABLE, document)?;
        let backends = list.value.into_iter().map(|backend| match backend {
            TextOrTable::Text(address) => RawBackend {
                place: address.with(()),
                address: Some(address),
                ..RawBackend::default()
            },
            TextOrTable::Table(table) => RawBackend::from_table(&table, document),
        });
        Some(At { value: backends.collect(), line: list.line, key: list.key })
    }
}

/// Formats a port's backends for `check --explain`, each as an inline table.
fn show_backends(port: &PortConfig) -> Shown {
    let PortTarget::Backends(backends) = &port.target else { return Shown::Nothing };
    let mut list = "[\n".to_owned();
    for backend in backends {
        let keys = RawBackend::TABLE.keys.iter().zip(RawBackend::SHOWN);
        let values = keys.filter_map(|(key, show_value)| match show_value(backend) {
            Shown::Value(value) => Some(format!("{} = {value}", key.name)),
            Shown::Unset | Shown::Nothing => None,
        });
        list.push_str(&format!("    {{ {} }},\n", values.collect::<Vec<_>>().join(", ")));
    }
    list.push(']');
    Shown::Value(list)
}

/// Formats the host names among a port's backends for `check --explain`, if there are any.
fn show_host_names(port: &PortConfig) -> Shown {
    let PortTarget::Backends(backends) = &port.target else { return Shown::Nothing };
    let name = |address: &BackendAddress| match address {
        BackendAddress::Name { host, .. } => Some(quoted(host)),
        _ => None,
    };
    let names: Vec<String> = backends.iter().filter_map(|backend| name(&backend.address)).collect();
    if names.is_empty() { Shown::Nothing } else { Shown::Value(format!("[{}]", names.join(", "))) }
}

/// The values of a backend's key `lane`, each with the class of circuits that the backend serves.
pub(crate) const LANES: [(&str, Verdict); 3] =
    [("normal", Verdict::Normal), ("preferred", Verdict::Preferred), ("banned", Verdict::Banned)];

/// The values of `proxy_protocol`, each with the version of the PROXY header.
pub(crate) const PROXY_PROTOCOLS: [(&str, Option<ProxyProtocol>); 4] = [
    ("v1", Some(ProxyProtocol::V1)),
    ("v2", Some(ProxyProtocol::V2)),
    ("tor", Some(ProxyProtocol::Tor)),
    ("", None),
];
