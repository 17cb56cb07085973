//! Limits, queues, backup backends, commands, and what a backend receives first.

use std::sync::Arc;
use std::time::Duration;

use rustbalance_status::BackendState;
use rustbalance_types::clock;
use rustbalance_types::counters::InstanceCounters;
use rustbalance_types::stream::EndReason;
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, TcpStream};

use super::serve::refused;
use super::support::{Begun, begin, closed_port, listen, port_80, serve, soon};
use crate::config::{BackendAddress, BackendConfig, PortConfig, PortTarget, ProxyProtocol};
use crate::status::BackendCommand;
use crate::{ServiceProxy, StreamOutcome};

/// A stream that is open: what the backend has of it, and what ends it when dropped.
struct Open {
    /// The backend's side.
    at_backend: TcpStream,
    /// The client's.
    client: tokio::io::DuplexStream,
    /// The task that carries it.
    served: tokio::task::JoinHandle<StreamOutcome>,
}

impl Open {
    /// End it.
    async fn end(self) {
        drop((self.at_backend, self.client));
        soon(self.served).await.expect("no panic");
    }
}

/// Begin a stream on a circuit of its own and see it arrive at `listener`.
async fn open(proxy: &Arc<ServiceProxy>, listener: &TcpListener) -> Open {
    let (begun, client, _fate) = begin(80);
    arrive(proxy, begun, client, listener).await
}

/// See this stream arrive at `listener`.
async fn arrive(
    proxy: &Arc<ServiceProxy>,
    begun: Begun,
    client: tokio::io::DuplexStream,
    listener: &TcpListener,
) -> Open {
    let served = serve(proxy, begun, &Arc::new(InstanceCounters::default()));
    let (at_backend, _) = soon(listener.accept()).await.expect("it comes here");
    Open { at_backend, client, served }
}

/// Port 80 with these backends in their long form.
fn long_form(backends: Vec<BackendConfig>) -> PortConfig {
    PortConfig { target: PortTarget::Backends(backends), ..port_80(Vec::new()) }
}

#[tokio::test]
async fn a_backend_gets_no_more_connections_than_it_may_and_who_waits_is_next() {
    let (listener, address) = listen().await;
    let one = BackendConfig { connections_max: Some(1), ..address.into() };
    let proxy = ServiceProxy::for_tests(vec![PortConfig {
        queue_max: 1,
        queue_timeout: Duration::from_secs(60),
        ..long_form(vec![one])
    }]);
    let first = open(&proxy, &listener).await;
    let (begun, client, _fate) = begin(80);
    let waits = serve(&proxy, begun, &Arc::new(InstanceCounters::default()));
    while proxy.status()[0].queued == 0 {
        tokio::task::yield_now().await;
    }
    // The queue is full, so the third is refused at once; the second is still there.
    assert_eq!(refused(&proxy, 80).await, EndReason::ResourceLimit);
    let status = proxy.status().remove(0);
    assert_eq!((status.open, status.queued, status.queue_refused_total), (1, 1, 1));
    first.end().await;
    let (at_backend, _) = soon(listener.accept()).await.expect("the one that waited");
    assert_eq!(proxy.status()[0].queued, 0);
    Open { at_backend, client, served: waits }.end().await;
    assert_eq!(proxy.status()[0].open, 0);
}

#[tokio::test]
async fn who_waits_too_long_is_refused_and_a_new_limit_is_noticed() {
    let (listener, address) = listen().await;
    let limited = |most| BackendConfig { connections_max: most, ..address.clone().into() };
    let config = |most, seconds| PortConfig {
        queue_timeout: Duration::from_secs(seconds),
        ..long_form(vec![limited(most)])
    };
    let proxy = ServiceProxy::for_tests(vec![config(Some(1), 0)]);
    let first = open(&proxy, &listener).await;
    assert_eq!(refused(&proxy, 80).await, EndReason::ResourceLimit);

    proxy.set_ports(vec![config(Some(1), 60)]);
    let (begun, client, _fate) = begin(80);
    let waits = serve(&proxy, begun, &Arc::new(InstanceCounters::default()));
    while proxy.status()[0].queued == 0 {
        tokio::task::yield_now().await;
    }
    proxy.set_ports(vec![config(None, 60)]);
    let (at_backend, _) = soon(listener.accept()).await.expect("there is room now");
    Open { at_backend, client, served: waits }.end().await;
    first.end().await;
}

#[tokio::test]
async fn a_stand_in_is_used_only_while_no_other_is_up() {
    let ((main, main_address), (stand_in, its_address)) = (listen().await, listen().await);
    let backup = BackendConfig { backup: true, ..its_address.into() };
    let proxy = ServiceProxy::for_tests(vec![long_form(vec![backup, main_address.clone().into()])]);
    for _ in 0..3 {
        open(&proxy, &main).await.end().await;
    }
    assert_eq!(
        proxy.set_backend_command(&main_address.to_string(), None, BackendCommand::Drain),
        1
    );
    assert_eq!(proxy.status()[1].state, BackendState::Draining);
    open(&proxy, &stand_in).await.end().await;
    assert_eq!(
        proxy.set_backend_command(&main_address.to_string(), Some(80), BackendCommand::Ready),
        1
    );
    open(&proxy, &main).await.end().await;
    // The main backend goes down: the stream that notices it is not lost.
    drop(main);
    open(&proxy, &stand_in).await.end().await;
    assert_eq!(proxy.status()[1].state, BackendState::Down);
}

#[tokio::test]
async fn a_backend_that_is_taken_out_keeps_its_streams_and_gets_no_more() {
    let (listener, address) = listen().await;
    let address = address.to_string();
    let proxy = ServiceProxy::for_tests(vec![port_80(vec![BackendAddress::Tcp(
        listener.local_addr().expect("it is bound"),
    )])]);
    let mut first = open(&proxy, &listener).await;
    for command in [BackendCommand::Drain, BackendCommand::Maintenance] {
        assert_eq!(proxy.set_backend_command(&address, None, command), 1);
        assert_eq!(refused(&proxy, 80).await, EndReason::ConnectRefused);
    }
    assert_eq!(proxy.set_backend_command(&address, Some(81), BackendCommand::Ready), 0);
    assert_eq!(proxy.set_backend_command("127.0.0.1:1", None, BackendCommand::Ready), 0);
    // A reload does not change the command.
    proxy.set_ports(vec![port_80(vec![BackendAddress::Tcp(
        listener.local_addr().expect("it is bound"),
    )])]);
    assert_eq!(proxy.status()[0].state, BackendState::Maintenance);
    tokio::io::AsyncWriteExt::write_all(&mut first.client, b"on").await.expect("there is room");
    let mut two = [0; 2];
    soon(first.at_backend.read_exact(&mut two)).await.expect("the stream goes on");
    assert_eq!(&two, b"on");
    first.end().await;
    assert_eq!(proxy.set_backend_command(&address, None, BackendCommand::Ready), 1);
    open(&proxy, &listener).await.end().await;
}

#[tokio::test]
async fn a_backend_that_refused_is_left_alone_but_better_than_none() {
    let (_bound, dead) = closed_port();
    let (listener, alive) = listen().await;
    let proxy = ServiceProxy::for_tests(vec![port_80(vec![dead.clone(), alive])]);
    for _ in 0..10 {
        open(&proxy, &listener).await.end().await;
    }
    assert_eq!(proxy.status()[0].failed_total, 1);
    // Where it is the only backend, every stream tries it.
    let proxy = ServiceProxy::for_tests(vec![port_80(vec![dead])]);
    for tries in 1..4 {
        assert_eq!(refused(&proxy, 80).await, EndReason::ConnectRefused);
        assert_eq!(proxy.status()[0].failed_total, tries);
    }
}

#[tokio::test]
async fn backends_that_were_all_out_share_the_load_again_soon_after_they_are_back() {
    let bound = [closed_port(), closed_port(), closed_port()];
    let addresses = bound.iter().map(|(_, address)| address.clone()).collect();
    let proxy = ServiceProxy::for_tests(vec![port_80(addresses)]);
    while proxy.status().iter().any(|status| status.failed_total < 12) {
        assert_eq!(refused(&proxy, 80).await, EndReason::ConnectRefused);
    }
    let listeners = bound.map(|(socket, _)| socket.listen(64).expect("it is bound"));
    let (back, mut served) = (clock::now(), [0; 3]);
    while served.contains(&0) {
        served[open_anywhere(&proxy, &listeners).await] += 1;
        // A wait of 1 s, on a machine that may be slow; it was one of 30 s.
        assert!(clock::since(back) < Duration::from_secs(15), "served so far: {served:?}");
    }
    let mut shares = [0; 3];
    for _ in 0..30 {
        shares[open_anywhere(&proxy, &listeners).await] += 1;
    }
    assert_eq!(shares, [10, 10, 10]);
}

/// Begin a stream, see at which of these it arrives, and end it.
async fn open_anywhere(proxy: &Arc<ServiceProxy>, listeners: &[TcpListener; 3]) -> usize {
    let (begun, client, _fate) = begin(80);
    let served = serve(proxy, begun, &Arc::new(InstanceCounters::default()));
    let arrivals = listeners.iter().map(|listener| Box::pin(listener.accept()));
    let (arrived, index, _) = soon(futures::future::select_all(arrivals)).await;
    let (at_backend, _) = arrived.expect("a connection");
    Open { at_backend, client, served }.end().await;
    index
}

#[tokio::test]
async fn the_proxy_header_comes_first_and_whole() {
    let (listener, address) = listen().await;
    for (version, expected) in [
        (ProxyProtocol::V1, b"PROXY TCP6 fc00:dead:beef:4dad:0:".as_slice()),
        (ProxyProtocol::V2, b"\r\n\r\n\0\r\nQUIT\n\x21\x21".as_slice()),
    ] {
        let config = port_80(vec![address.clone()]);
        let proxy =
            ServiceProxy::for_tests(vec![PortConfig { proxy_protocol: Some(version), ..config }]);
        let mut stream = open(&proxy, &listener).await;
        // Also for a backend that speaks first, before the client has sent anything.
        let mut head = vec![0; expected.len()];
        soon(stream.at_backend.read_exact(&mut head)).await.expect("a header");
        assert_eq!(head, expected);
        stream.end().await;
    }
}
