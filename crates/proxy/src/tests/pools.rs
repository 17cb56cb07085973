//! Which server of a pool a stream gets: when servers are slow, new, full, or share a name.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rustbalance_status::BackendState;
use rustbalance_types::circuit_number;
use rustbalance_types::stream::IncomingStream as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::net::TcpStream;
use tokio::sync::watch;

use super::checks::{check, once};
use super::support::{begin, closed_port, listen, port_80, serve, soon};
use crate::activity::now_ms;
use crate::config::{
    BackendAddress, BackendConfig, Balance, CheckConfig, CheckRequest, PortConfig, PortTarget,
    Verdict,
};
use crate::limits::NAME_OMISSIONS_MAX;
use crate::status::BackendCommand;
use crate::{BackendAvailability, ServiceProxy, health};

/// A server's status for checks, and the milliseconds until it sends that.
type CheckAnswer = (u16, u64);

const HEALTHY: CheckAnswer = (200, 0);
const SLOW: CheckAnswer = (200, 800);
const HUNG: CheckAnswer = (200, 3_600_000);

/// Answers checks as told, and a visitor's byte with its name.
struct Server {
    address: BackendAddress,
    answer: watch::Sender<CheckAnswer>,
}

async fn server(name: u8, first: CheckAnswer) -> Server {
    let (listener, address) = listen().await;
    let (answer, current) = watch::channel(first);
    tokio::spawn(async move {
        while let Ok((connection, _)) = listener.accept().await {
            tokio::spawn(respond(connection, name, *current.borrow()));
        }
    });
    Server { address, answer }
}

async fn respond(
    mut connection: TcpStream,
    name: u8,
    (status, ms): CheckAnswer,
) -> std::io::Result<usize> {
    if connection.read_u8().await? == b'G' {
        tokio::time::sleep(Duration::from_millis(ms)).await;
        connection.write_all(format!("HTTP/1.1 {status} X\r\n\r\n").as_bytes()).await?;
    } else {
        connection.write_u8(name).await?;
    }
    connection.read_to_end(&mut Vec::new()).await
}

fn port_of(backends: Vec<BackendConfig>) -> PortConfig {
    PortConfig { target: PortTarget::Backends(backends), ..port_80(Vec::new()) }
}

fn checked(backends: Vec<BackendConfig>) -> PortConfig {
    let request = CheckRequest::Http { path: "/".to_owned(), host: "app".to_owned() };
    PortConfig { check: Some(check(request)), ..port_of(backends) }
}

/// As [`checked`], with a timeout that no check reaches.
fn checked_patiently(backends: Vec<BackendConfig>) -> PortConfig {
    let mut port = checked(backends);
    port.check.as_mut().expect("the port is checked").timeout = Duration::from_secs(60);
    port
}

fn entries(servers: &[&Server]) -> Vec<BackendConfig> {
    servers.iter().map(|server| server.address.clone().into()).collect()
}

fn watched(port: PortConfig) -> Arc<ServiceProxy> {
    let proxy = ServiceProxy::for_tests(vec![port]);
    tokio::spawn(health::watch(Arc::downgrade(&proxy)));
    proxy
}

async fn open(proxy: &Arc<ServiceProxy>, circuit: u32) -> DuplexStream {
    let (begun, mut client, _) = begin(80);
    client.write_u8(0).await.expect("there is room");
    drop(serve(proxy, begun.of_circuit(circuit), &Arc::default()));
    client
}

/// Returns the server's name for one stream of each circuit, or `-` for a refusal.
async fn visit(proxy: &Arc<ServiceProxy>, circuits: impl IntoIterator<Item = u32>) -> String {
    let mut names = String::new();
    for circuit in circuits {
        names.push(soon(open(proxy, circuit).await.read_u8()).await.map_or('-', char::from));
    }
    names
}

async fn until_port_is(proxy: &ServiceProxy, state: BackendAvailability) {
    once(proxy, |_| proxy.port_states() == [(80, state)]).await;
}

#[tokio::test]
async fn a_slow_backend_comes_after_a_backup_and_never_after_a_wrong_status() {
    let (slow, backup) = (server(b's', SLOW).await, server(b'b', HEALTHY).await);
    let mut backends = entries(&[&slow, &backup]);
    backends[1].backup = true;
    let port = checked(backends);
    let proxy = watched(port.clone());
    let is_backup_up = || proxy.status()[1].state == BackendState::Up;
    once(&proxy, |_| proxy.status()[0].last_resort && is_backup_up()).await;
    assert_eq!(visit(&proxy, 0..3).await, "bbb");
    backup.answer.send_replace((503, 0));
    until_port_is(&proxy, BackendAvailability::Slow).await;
    assert_eq!(visit(&proxy, 0..3).await, "sss");

    for (command, names) in [(BackendCommand::Drain, "-"), (BackendCommand::Ready, "s")] {
        proxy.set_backend_command(&slow.address.to_string(), None, command);
        assert_eq!(visit(&proxy, [0]).await, names);
    }
    for (is_strict, names) in [(true, "-"), (false, "s")] {
        let check = port.check.clone().map(|check| CheckConfig { is_strict, ..check });
        proxy.set_ports(vec![PortConfig { check, ..port.clone() }]);
        assert_eq!(visit(&proxy, [0]).await, names);
    }
    slow.answer.send_replace((503, SLOW.1));
    until_port_is(&proxy, BackendAvailability::Closed).await;
    assert_eq!(visit(&proxy, [0]).await, "-");
}

#[tokio::test]
async fn a_port_whose_checks_hang_is_down_unless_visitors_get_answers() {
    let hung = server(b'h', HUNG).await;
    let proxy = watched(checked(entries(&[&hung])));
    until_port_is(&proxy, BackendAvailability::Closed).await;
    assert_eq!(visit(&proxy, [0]).await, "h");
    assert_eq!(proxy.port_states(), [(80, BackendAvailability::Slow)]);
    until_port_is(&proxy, BackendAvailability::Closed).await;
}

#[tokio::test]
async fn a_new_process_inherits_commands_and_verdicts_and_spares_an_unchecked_backend() {
    let (good, out) = (server(b'g', HEALTHY).await, server(b'o', HEALTHY).await);
    let (bad, added) = (server(b'b', (503, 0)).await, server(b'a', HEALTHY).await);
    let old = watched(checked_patiently(entries(&[&bad, &good, &out])));
    old.set_backend_command(&out.address.to_string(), None, BackendCommand::Maintenance);
    once(&old, |bad| bad.state == BackendState::Down && old.status()[1].check.is_some()).await;
    let new = ServiceProxy::for_tests(vec![checked(entries(&[&added, &bad, &good, &out]))]);
    old.status().iter().for_each(|backend| new.inherit_backend(backend));
    assert_eq!(visit(&new, 0..4).await, "gggg");
    new.set_backend_command(&good.address.to_string(), None, BackendCommand::Drain);
    assert_eq!(visit(&new, 0..4).await, "aaaa");
}

/// Returns a backend whose name no resolver knows (RFC 6761).
fn name() -> BackendConfig {
    BackendAddress::Name { host: "web.invalid".to_owned(), port: 80 }.into()
}

/// Gives the proxy's first backend these addresses, as a look-up does.
fn resolve(proxy: &ServiceProxy, addresses: &[&BackendAddress]) {
    let parse = |address: &&BackendAddress| address.to_string().parse().expect("an IP address");
    let addresses: Vec<SocketAddr> = addresses.iter().map(parse).collect();
    proxy.ports()[0].backends[0].backend.set_addresses(&addresses);
}

#[tokio::test]
async fn each_address_of_a_name_is_balanced_and_checked_within_the_names_weight() {
    let (first, second) = (server(b'1', HEALTHY).await, server(b'2', HEALTHY).await);
    let (failing, other) = (server(b'f', (503, 0)).await, server(b'o', HEALTHY).await);
    let proxy = watched(checked_patiently(vec![name(), other.address.clone().into()]));
    resolve(&proxy, &[&failing.address, &first.address, &second.address]);
    let ports = proxy.ports();
    let is_checked = |entry: &crate::port::PortBackend| {
        entry.backend.endpoints().iter().all(|endpoint| endpoint.last_check().is_some())
    };
    let status = once(&proxy, |_| ports[0].backends.iter().all(is_checked)).await;
    assert_eq!((status.state, status.check.as_deref()), (BackendState::Up, Some("ok")));
    assert_eq!(proxy.status()[0].addresses_up, Some(2));
    assert_eq!(visit(&proxy, 0..8).await, "1o2o1o2o");
    resolve(&proxy, &[&failing.address]);
    assert_eq!(proxy.status()[0].state, BackendState::Down);
}

#[tokio::test]
async fn an_address_on_which_the_server_never_listened_is_no_failure_of_its_name() {
    let (_bound, unused) = closed_port();
    let web = server(b'w', HEALTHY).await;
    let proxy = ServiceProxy::for_tests(vec![port_of(vec![name()])]);
    resolve(&proxy, &[&unused, &web.address]);
    assert_eq!(visit(&proxy, 0..4).await, "wwww");
    assert_eq!((proxy.status()[0].state, proxy.status()[0].failed_total), (BackendState::Up, 0));
}

#[tokio::test]
async fn visitors_keep_their_server_when_another_leaves_or_joins() {
    let servers = futures::future::join_all(b"abcde".map(|name| server(name, HEALTHY))).await;
    let all = Vec::from_iter(&servers);
    let pool =
        |servers| vec![PortConfig { balance: Balance::Circuit, ..port_of(entries(servers)) }];
    let new_circuits = || [(); 100].map(|()| circuit_number::allocate());
    let proxy = ServiceProxy::for_tests(pool(&all[..4]));
    visit(&proxy, [circuit_number::allocate()]).await;
    proxy.set_backend_command(&servers[0].address.to_string(), None, BackendCommand::Drain);
    let circuits = new_circuits();
    let before = visit(&proxy, circuits).await;
    for servers in [&all[1..4], &all[1..]] {
        proxy.set_ports(pool(servers));
        assert_eq!(visit(&proxy, circuits).await, before);
    }
    let later = visit(&proxy, new_circuits()).await;
    assert!("bcde".chars().all(|name| later.contains(name)), "{later}");
}

/// Addresses that join within one millisecond count as equally old.
async fn next_millisecond() {
    let began_ms = now_ms();
    while now_ms() == began_ms {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn visitors_keep_their_server_while_each_answer_lists_three_of_six() {
    let servers = futures::future::join_all(b"abcdef".map(|name| server(name, HEALTHY))).await;
    let proxy = ServiceProxy::for_tests(vec![PortConfig {
        balance: Balance::Circuit,
        ..port_of(vec![name()])
    }]);
    let answer = |indexes: [usize; 3]| resolve(&proxy, &indexes.map(|at| &servers[at].address));
    let new_circuits = || [(); 12].map(|()| circuit_number::allocate());
    let mut visitors = Vec::new();
    for indexes in [[0, 1, 2], [3, 4, 5], [1, 2, 3], [0, 4, 5], [3, 4, 5], [0, 1, 2]] {
        next_millisecond().await;
        answer(indexes);
        // The first circuits after an answer are older than its new addresses, and the next newer.
        for _ in 0..2 {
            let circuits = new_circuits();
            visitors.push((circuits, visit(&proxy, circuits).await));
        }
        for (circuits, first) in &visitors {
            assert_eq!(visit(&proxy, *circuits).await, *first, "after {indexes:?}");
        }
    }
}

#[tokio::test]
async fn an_address_that_is_gone_gets_no_new_visitor_and_is_held_only_for_sticky_ones() {
    let (old, new) = (server(b'o', HEALTHY).await, server(b'n', HEALTHY).await);
    for (balance, held) in [(Balance::Circuit, "o"), (Balance::RoundRobin, "n")] {
        let proxy = ServiceProxy::for_tests(vec![PortConfig { balance, ..port_of(vec![name()]) }]);
        resolve(&proxy, &[&old.address]);
        let early = [circuit_number::allocate()];
        assert_eq!(visit(&proxy, early).await, "o");
        next_millisecond().await;
        for _ in 0..NAME_OMISSIONS_MAX {
            resolve(&proxy, &[&new.address]);
            assert_eq!(visit(&proxy, [circuit_number::allocate()]).await, "n");
            assert_eq!(visit(&proxy, early).await, held);
        }
        resolve(&proxy, &[&new.address]);
        assert_eq!(visit(&proxy, early).await, "n");
    }
}

#[tokio::test]
async fn a_greedy_circuit_leaves_a_quarter_to_modest_and_preferred_ones_and_keeps_its_streams() {
    let web = server(b'w', HEALTHY).await;
    let limited = BackendConfig { connections_max: Some(80), ..web.address.clone().into() };
    let queue_timeout = Duration::from_secs(120);
    let proxy =
        ServiceProxy::for_tests(vec![PortConfig { queue_timeout, ..port_of(vec![limited]) }]);
    let preferred = begin(80).0.of_circuit(4);
    let preferred = preferred.circuit_id();
    assert!(proxy.set_verdict(preferred, Verdict::Preferred, queue_timeout));
    let mut streams = Vec::new();
    for (circuit, count, open_and_queued) in
        [(1, 1000, (60, 940)), (2, 1, (61, 940)), (3, 10, (69, 942)), (4, 10, (79, 942))]
    {
        for _ in 0..count {
            streams.push(open(&proxy, circuit).await);
        }
        once(&proxy, |status| (status.open, status.queued) == open_and_queued).await;
    }
    assert_eq!(visit(&proxy, 5..25).await, "w".repeat(20));
    // Circuit 3 is modest again when it ends two streams, so its last two get their slots.
    streams.drain(1001..1003);
    once(&proxy, |status| (status.open, status.queued) == (79, 940)).await;
}
