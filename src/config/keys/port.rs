//! What a port is told: `[[service.port]]`, its backends and how they are checked.

use crate::config::checked::{LANES, PROXY_PROTOCOLS};
use crate::config::explain::{Shown, backends, names, word};
use crate::config::kinds::{Number, PortOrRange, Switch, Text, Texts};
use crate::config::reader::{At, Document, TableReader, TextOrTable};
use crate::config::schema::{
    KeyType, RawTable, Table, absent, needed, number, switch, table, text, unset,
};
use crate::limits::{
    BACKEND_CONNECT_SECONDS_DEFAULT, BACKEND_QUEUE_DEFAULT, BACKEND_QUEUE_SECONDS_DEFAULT,
    CHECK_FALL_DEFAULT, CHECK_INTERVAL_SECONDS_DEFAULT, CHECK_RISE_DEFAULT,
    CHECK_TIMEOUT_SECONDS_DEFAULT, HALF_CLOSE_SECONDS_DEFAULT, RESOLVE_SECONDS_DEFAULT,
};
use crate::plane::config::{
    BackendConfig, CheckConfig, CheckRequest, PortConfig, PortTarget, Verdict,
};

table! {
    /// A virtual port is one that clients ask for: `http://<address>.onion:80`.
    RawPort [place] "[[service.port]]", Open, of PortConfig {
        /// A port, `80`, or a range, `"8000-8010"`, which all goes to the same backends.
        virtual_ports as "virtual": PortOrRange = needed("needed", "80"), Reload,
            |port| match port.virtual_first == port.virtual_last {
                true => Shown::from(port.virtual_first),
                false => Shown::from(format!("{}-{}", port.virtual_first, port.virtual_last)),
            };

        /// Which backend a new stream goes to, of those that are up: `"round_robin"` (each in turn,
        /// as often as its weight says), `"least_connections"` (the fewest for its weight),
        /// `"random_two"` (the better of two that are drawn; cheaper with many), `"circuit"` (the
        /// same one for all streams of a client's circuit, for servers that keep sessions in
        /// memory).
        balance: Text = text("round_robin"), Reload, |port| match &port.target {
            PortTarget::Hello => Shown::Nothing,
            PortTarget::Backends(_) => Shown::from(port.balance.name()),
        };

        /// List of servers, 1 to 256: addresses, or tables. Host names are refused unless they are
        /// allowed below: the DNS query would show others what this service talks to.
        backends: Backends = needed("needed, unless `hello`", "[\"127.0.0.1:8080\"]"), Reload,
            |port| backends(port);

        /// Host names that backends may have, at most 256, for resolvers of your own: they are
        /// looked up past Tor, when this is read and at each interval, never because a client has
        /// come.
        ///
        /// See [Host names](docs/backends.md#host-names).
        allow_hostnames: Texts = unset("none", "[\"app.internal\"]"), "looked up past Tor", Reload,
            |port| names(port);

        ///
        /// Seconds from one look-up of such a name to the next, 1 to 86400.
        resolve_interval_s: Number = number(RESOLVE_SECONDS_DEFAULT), Reload,
            |port| match names(port) {
                Shown::Value(_) => Shown::from(port.resolve_interval),
                _ => Shown::Nothing,
            };

        /// `true`: instead of `backends`, the built-in page that names the instance that carried
        /// it, to try things out.
        hello: Switch = switch(false), "the built-in page", Reload,
            |port| Shown::if_there((port.target == PortTarget::Hello).then_some(true));

        /// Seconds that a backend has to accept a connection, 1 to 120. A backend is near, so 5 are
        /// many; a client whose stream is refused can try again.
        connect_timeout_s: Number = number(BACKEND_CONNECT_SECONDS_DEFAULT)
            .or_rather("5; 60 where a backend is an onion service"), Reload,
            |port| port.connect_timeout;

        /// Streams that may wait where every backend has its `connections_max`, 0 to 65536, and for
        /// how many seconds each. A client that waits holds a stream of its circuit and little
        /// else. Circuits take turns; when all these wait, the newest of the circuit with most goes
        /// for another circuit's.
        ///
        /// Places that become free go round the circuits, so that one with many streams holds up
        /// another's by one place. When the queue is full, the newest stream of the circuit with
        /// the longest line is refused for one of a circuit with at least two fewer. Clients of a
        /// `[[listen]]` without circuits (no PROXY header) are one circuit together.
        queue_max: Number = number(BACKEND_QUEUE_DEFAULT as u64), "streams", Reload,
            |port| port.queue_max;

        ///
        /// Seconds that each of them may wait, 1 to 120; then the client is refused.
        queue_timeout_s: Number = number(BACKEND_QUEUE_SECONDS_DEFAULT), Reload,
            |port| port.queue_timeout;

        /// Seconds that a stream may be without bytes both ways before it ends, 0 to 86400; 0: for
        /// ever, as with C tor. Clients of onion services keep connections open for long, so think
        /// of hours. It may be in the middle of an answer, so it ends with a reset. A client at a
        /// listener that still takes what the kernel holds for it is not without bytes.
        idle_timeout_s: Number = number(0), "0: never", Reload,
            |port| port.idle_timeout.unwrap_or_default();

        /// Seconds, 1 to 86400, that it may be without bytes once one side has ended: a backend
        /// that has not finished its answer, say, to a client that has sent all it will send.
        ///
        /// A side that has not been told the other's end by then is reset.
        half_close_timeout_s: Number = number(HALF_CLOSE_SECONDS_DEFAULT), Reload,
            |port| port.half_close_timeout;

        /// Seconds, 0 to 3600, in which the share of a backend that has come up again grows from a
        /// tenth to its whole: for servers with caches to fill.
        slow_start_s: Number = number(0), Reload, |port| port.slow_start;

        /// `"v1"` or `"v2"`: the header of the PROXY protocol, in which a client's circuit stands
        /// for the address that it does not have. Servers must expect it. Empty: none.
        ///
        /// A backend gets it before the client's first byte, see below.
        proxy_protocol: Text = text(""), Reload,
            |port| word(&PROXY_PROTOCOLS, &port.proxy_protocol);

        ///
        /// The table `[service.port.check]`, below. Without it no backend is checked.
        check: Option<RawCheck> = absent(), Reload, |_| Shown::Nothing;
    }
}

table! {
    /// A backend may also be a table, as in
    RawBackend [place] "backends", Inline, of BackendConfig {
        /// `IP:port`, `[IPv6]:port`, `localhost:port` (both loopback addresses),
        /// `unix:/path` (at most 107 bytes), `unix:@name` (an abstract socket), or
        /// `<56 characters>.onion:port` for another onion service, reached through the same Tor
        /// stack; or `name:port` with a name of `allow_hostnames`.
        address: Text = needed("needed", "\"[::1]:8080\""), Reload,
            |backend| backend.address.to_string();

        /// Share of the streams beside those of the others, 1 to 100.
        weight: Number = number(1), Reload, |backend| backend.weight;

        /// `true`: used only while no other backend is up.
        backup: Switch = switch(false), Reload, |backend| backend.backup;

        /// Connections at a time, 1 to 1000000. Where all have theirs, new streams wait.
        connections_max: Number = unset("no limit", "500"), Reload,
            |backend| backend.connections_max;

        /// `"preferred"` or `"banned"`: it gets the streams of such circuits and no other
        /// (`rustbalance circuit`).
        ///
        /// See [Circuits](docs/defences.md#limits-and-bans-for-circuits).
        lane: Text = text("normal"), Reload, |backend| match backend.lane {
            Verdict::Normal => Shown::Nothing,
            lane => Shown::from(word(&LANES, &lane)),
        };
    }
}

table! {
    /// Health checks. Without them a backend is down when it refuses a stream, which then goes to
    /// another.
    RawCheck "[service.port.check]", Commented, of CheckConfig {
        /// `"tcp"`: a connection is accepted. `"http"`: `GET` is answered with a status from 200 to
        /// 399.
        ///
        /// The status line of the final response decides (`100` and `103` are passed over); headers
        /// are not looked at.
        kind: Text = text("http").or_rather("`\"http\"` with `path` or `host`, else `\"tcp\"`"),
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
        host: Text = text("localhost"), Reload, |check| match &check.request {
            CheckRequest::Tcp => Shown::Nothing,
            CheckRequest::Http { host, .. } => Shown::from(host.as_str()),
        };

        /// Seconds from one check to the next, give or take a tenth, 1 to 3600.
        interval_s: Number = number(CHECK_INTERVAL_SECONDS_DEFAULT)
            .or_rather("2; 60 where a backend is an onion service"), Reload,
            |check| check.interval;

        /// Seconds that a backend has to answer, 1 to 120.
        timeout_s: Number = number(CHECK_TIMEOUT_SECONDS_DEFAULT)
            .or_rather("2; 60 where a backend is an onion service"), Reload,
            |check| check.timeout;

        /// Good checks in a row until it is up, 1 to 100.
        rise: Number = number(CHECK_RISE_DEFAULT as u64), "good checks in a row", Reload,
            |check| check.rise;

        /// Bad checks in a row until it is down, 1 to 100.
        fall: Number = number(CHECK_FALL_DEFAULT as u64), "bad checks in a row", Reload,
            |check| check.fall;
    }
}

/// A list of addresses, and of tables in their place.
pub(in crate::config) struct Backends;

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
            TextOrTable::Table(table) => RawBackend::take(&table, document),
        });
        Some(At { value: backends.collect(), line: list.line, key: list.key })
    }
}
