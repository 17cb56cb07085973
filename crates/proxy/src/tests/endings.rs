//! Every way in which a stream ends: a side sees an orderly end only if the other side has ended
//! the stream and every byte has arrived. Every other end is counted.

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use rustbalance_runtime::testing::engines;
use rustbalance_runtime::{Driver, Io, spawn};
use rustbalance_types::sync::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, DuplexStream};
use tokio::net::{TcpStream, UnixListener, UnixStream};
use tokio::sync::oneshot;

use super::support::{Fate, Noise, begin, listen, port_80, reset, soon};
use crate::ServiceProxy;
use crate::config::{BackendAddress, CircuitLimits, ListenConfig, PortConfig, Rate};
use crate::handler::{HandlerStream, Handlers};
use crate::listener::handoff::Handoff;
use crate::listener::{ClientListener, Occupied, Prepared};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClientKind {
    Onion,
    Listener,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BackendKind {
    Tcp,
    Unix,
    Handler,
}

/// What one side, the *actor*, does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Act {
    SendsAndEnds,
    SendsAndResets,
    /// It reads nothing, and resets when the other side can write no more.
    ResetsWhileBytesWait,
    StaysIdle,
    ExceedsTheRate,
    /// It sends, and then the stream's core stops.
    SendsAndIsDropped,
}

const ACTS: [Act; 6] = [
    Act::SendsAndEnds,
    Act::SendsAndResets,
    Act::ResetsWhileBytesWait,
    Act::StaysIdle,
    Act::ExceedsTheRate,
    Act::SendsAndIsDropped,
];

static PIECE: [u8; 65_536] = [7; 65_536];

type Route = (Io, ClientKind, BackendKind);

trait Bytes: AsyncRead + AsyncWrite + Unpin {}
impl<T: AsyncRead + AsyncWrite + Unpin> Bytes for T {}

/// A client's or a backend's end of the stream.
enum Peer {
    Onion(DuplexStream, Arc<Mutex<Fate>>),
    Tcp(TcpStream),
    Unix(UnixStream),
    Handler(HandlerStream),
}

impl Peer {
    fn bytes(&mut self) -> &mut dyn Bytes {
        match self {
            Peer::Onion(stream, _) => stream,
            Peer::Tcp(stream) => stream,
            Peer::Unix(stream) => stream,
            Peer::Handler(stream) => stream,
        }
    }

    /// A unix socket is reset only if it has unread bytes.
    fn reset(self) {
        match self {
            Peer::Onion(_stream, fate) => fate.lock().ends_with_error = true,
            Peer::Tcp(stream) => reset(stream),
            Peer::Unix(stream) => drop(stream),
            Peer::Handler(stream) => stream.abort(),
        }
    }

    /// Returns the remaining bytes, and whether an orderly end follows them.
    async fn read_to_end(&mut self) -> (Vec<u8>, bool) {
        let mut bytes = Vec::new();
        let is_orderly = soon(self.bytes().read_to_end(&mut bytes)).await.is_ok();
        match self {
            Peer::Onion(_, fate) => (bytes, fate.lock().is_done),
            _ => (bytes, is_orderly),
        }
    }

    /// Reads to the end, which must be a cut wherever one can be signalled.
    async fn expect_cut(&mut self, body: &[u8]) {
        let (bytes, is_orderly) = self.read_to_end().await;
        assert!(body.starts_with(&bytes), "wrong bytes");
        assert!(!is_orderly || matches!(self, Peer::Unix(_)), "a cut looks like the end");
    }
}

/// A data core that serves one stream.
struct Core {
    proxy: Arc<ServiceProxy>,
    stop: oneshot::Sender<()>,
    thread: std::thread::JoinHandle<()>,
}

impl Core {
    /// Returns the core, the client and the backend of a stream.
    async fn start(
        (io, client_kind, backend_kind): Route,
        port: impl FnOnce(PortConfig) -> PortConfig,
        limits: CircuitLimits,
    ) -> (Core, Peer, Peer) {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("app.sock");
        let unix = UnixListener::bind(&path).expect("a new socket");
        let (tcp, tcp_address) = listen().await;
        let mut handlers = Handlers::default();
        let mut inbox = handlers.add("app", 1);
        let address = match backend_kind {
            BackendKind::Tcp => tcp_address,
            BackendKind::Unix => BackendAddress::Unix(path),
            BackendKind::Handler => BackendAddress::Handler("app".to_owned()),
        };
        let proxy = ServiceProxy::new(vec![port(port_80(vec![address]))], handlers.into());
        proxy.set_circuit_limits(limits);
        let (begun, onion, fate) = begin(80);
        let (socket, accepted) = connection().await;
        let (stop, stopped) = oneshot::channel();
        let served = Arc::clone(&proxy);
        let thread = std::thread::spawn(move || {
            Driver::for_data_core(io).expect("descriptors are left").block_on(async move {
                spawn(async move {
                    match client_kind {
                        ClientKind::Onion => {
                            served.serve(begun.with_tor_end(), &Arc::default(), 7).await;
                        }
                        ClientKind::Listener => serve_as_listener(served, accepted).await,
                    }
                });
                let _ = stopped.await;
            });
        });
        let client = match client_kind {
            ClientKind::Onion => Peer::Onion(onion, fate),
            ClientKind::Listener => Peer::Tcp(socket),
        };
        let backend = match backend_kind {
            BackendKind::Tcp => Peer::Tcp(soon(tcp.accept()).await.expect("it connects").0),
            BackendKind::Unix => Peer::Unix(soon(unix.accept()).await.expect("it connects").0),
            BackendKind::Handler => Peer::Handler(soon(inbox.next()).await.expect("it comes")),
        };
        (Core { proxy, stop, thread }, client, backend)
    }

    /// Waits for the stream's end, and returns the causes of cuts that were counted.
    async fn cuts(self) -> Vec<&'static str> {
        soon(async {
            while self.proxy.status()[0].open > 0 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        })
        .await;
        self.stop()
    }

    fn stop(self) -> Vec<&'static str> {
        drop(self.stop);
        self.thread.join().expect("the core does not panic");
        let totals = self.proxy.answers().cut.by_cause();
        totals.into_iter().flat_map(|(cause, total)| vec![cause; total as usize]).collect()
    }
}

/// Returns a client's socket, and the one that a listener has accepted for it.
async fn connection() -> (TcpStream, OwnedFd) {
    let (listener, _) = listen().await;
    let address = listener.local_addr().expect("it is bound");
    let socket = TcpStream::connect(address).await.expect("it listens");
    let accepted = listener.accept().await.expect("it has connected").0;
    (socket, accepted.into_std().expect("it is open").into())
}

async fn serve_as_listener(proxy: Arc<ServiceProxy>, accepted: OwnedFd) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let config = ListenConfig {
        address: BackendAddress::Unix(directory.path().join("listener.sock")),
        service: "main".to_owned(),
        virtual_port: Some(80),
        proxy_protocol: false,
        backlog: 1,
    };
    let find = Arc::new(move |_: &str| Some(Arc::clone(&proxy)));
    let listener = ClientListener::prepare(config, 0, (Occupied::Refuse, &Vec::new().into()), find);
    let listener = listener.and_then(Prepared::take_place).expect("the path is free");
    listener.serve(accepted, Handoff::new(1).count(0)).await;
}

fn routes() -> Vec<Route> {
    let mut routes = Vec::new();
    for io in engines() {
        for client in [ClientKind::Onion, ClientKind::Listener] {
            let backends = [BackendKind::Tcp, BackendKind::Unix, BackendKind::Handler];
            routes.extend(backends.map(|backend| (io, client, backend)));
        }
    }
    routes
}

/// Returns between one byte and a megabyte, with all orders of magnitude equally likely.
fn body(noise: &mut Noise) -> Vec<u8> {
    let mut choice = [0; 4];
    noise.fill(&mut choice);
    let length = u32::from_le_bytes(choice) as usize >> 12 >> (choice[0] % 20);
    let mut body = vec![0; length + 1];
    noise.fill(&mut body);
    body
}

/// Sends `body` from one side, and reads it at the other.
async fn carry(from: &mut Peer, to: &mut Peer, body: &[u8]) {
    let mut bytes = vec![0; body.len()];
    let (sent, read) = soon(async {
        tokio::join!(from.bytes().write_all(body), to.bytes().read_exact(&mut bytes))
    })
    .await;
    sent.and(read).expect("the stream is open");
    assert!(bytes == body, "wrong bytes");
}

/// Plays one stream, and checks what each side sees and what is counted.
async fn play(route: Route, act: Act, is_client_actor: bool, body: &[u8]) {
    let idle_timeout = (act == Act::StaysIdle).then_some(Duration::from_millis(20));
    let bytes = (act == Act::ExceedsTheRate).then_some(Rate { per_second: 1, burst: 100 });
    let limits = CircuitLimits { bytes, ..CircuitLimits::default() };
    let port = |port| PortConfig { idle_timeout, ..port };
    let (core, client, backend) = Core::start(route, port, limits).await;
    let (mut actor, mut other) =
        if is_client_actor { (client, backend) } else { (backend, client) };
    let by_actor = if is_client_actor { "client" } else { "backend" };
    if act != Act::StaysIdle {
        carry(&mut other, &mut actor, b"hello").await;
    }
    match act {
        Act::SendsAndEnds => {
            let send = async {
                actor.bytes().write_all(body).await?;
                actor.bytes().shutdown().await
            };
            let (sent, (bytes, is_orderly)) = tokio::join!(send, other.read_to_end());
            assert!(sent.is_ok() && is_orderly && bytes == body, "{} bytes", bytes.len());
            // Tor has no half-close: the backend has ended a stream that the client has not.
            if !is_client_actor && (route.1 == ClientKind::Onion || route.2 == BackendKind::Handler)
            {
                actor.expect_cut(&[]).await;
            }
            drop(other);
            assert_eq!(core.cuts().await, [""; 0]);
        }
        Act::SendsAndResets => {
            let send = async {
                actor.bytes().write_all(body).await.expect("the stream is open");
                actor.reset();
            };
            tokio::join!(send, other.expect_cut(body));
            assert_eq!(core.cuts().await, [by_actor]);
        }
        Act::ResetsWhileBytesWait => {
            let pause = Duration::from_millis(20);
            while tokio::time::timeout(pause, other.bytes().write(&PIECE)).await.is_ok() {}
            actor.bytes().read_exact(&mut [0]).await.expect("bytes wait");
            actor.reset();
            other.expect_cut(&[]).await;
            assert_eq!(core.cuts().await, [by_actor]);
        }
        Act::StaysIdle | Act::ExceedsTheRate => {
            let excess = if act == Act::StaysIdle { &[][..] } else { &[7; 200] };
            actor.bytes().write_all(excess).await.unwrap_or_default();
            tokio::join!(actor.expect_cut(&[]), other.expect_cut(excess));
            assert_eq!(core.cuts().await, [if excess.is_empty() { "timeout" } else { "limit" }]);
        }
        Act::SendsAndIsDropped => {
            carry(&mut actor, &mut other, body).await;
            assert_eq!(core.stop(), ["dropped"]);
            tokio::join!(actor.expect_cut(&[]), other.expect_cut(&[]));
        }
    }
}

#[tokio::test]
async fn a_side_sees_an_orderly_end_only_after_the_whole_and_every_other_end_is_counted() {
    for seed in 1..=3_u64 {
        let mut noise = Noise(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        for route in routes() {
            for (act, is_client) in ACTS.into_iter().flat_map(|act| [(act, true), (act, false)]) {
                // A unix socket without unread bytes can only end.
                if (act, is_client, route.2) == (Act::SendsAndResets, false, BackendKind::Unix) {
                    continue;
                }
                let body = body(&mut noise);
                let length = body.len();
                println!("seed {seed}: {route:?}, {act:?}, by client: {is_client}, {length} bytes");
                Box::pin(play(route, act, is_client, &body)).await;
            }
        }
    }
}

/// The kernel shows no progress for several half-close timeouts at a time.
#[tokio::test]
async fn a_slow_backend_gets_the_whole_upload_of_a_client_that_has_left() {
    let upload_slowly = async |route: Route, answers: bool| {
        let half_close_timeout = Duration::from_millis(250);
        let port = |port| PortConfig { half_close_timeout, ..port };
        let (core, mut client, mut backend) =
            Core::start(route, port, CircuitLimits::default()).await;
        let body = vec![7; 400_000];
        let send = async {
            client.bytes().write_all(&body).await.expect("the stream is open");
            client.bytes().shutdown().await.expect("the stream is open");
            // A socket that is closed with unread bytes would destroy its own upload.
            if route.1 == ClientKind::Listener {
                client.read_to_end().await;
            }
        };
        let read = async {
            let mut total = 0;
            let mut piece = vec![0; 8192];
            while let length @ 1.. = backend.bytes().read(&mut piece).await.expect("no reset") {
                total += length;
                tokio::time::sleep(half_close_timeout / 4).await;
                if answers {
                    backend.bytes().write_all(b"ok").await.unwrap_or_default();
                }
            }
            drop(backend);
            total
        };
        let ((), total) = soon(async { tokio::join!(send, read) }).await;
        assert_eq!(total, body.len(), "{route:?}, answers: {answers}");
        let cuts = core.cuts().await;
        // A listener's client still waits, and its answer may time out.
        assert!(cuts.is_empty() || route.1 == ClientKind::Listener, "{route:?}: {cuts:?}");
    };
    let cases = routes().into_iter().flat_map(|route| [(route, false), (route, true)]);
    futures::future::join_all(cases.map(|(route, answers)| upload_slowly(route, answers))).await;
}

#[tokio::test]
async fn a_handler_that_panics_cuts_its_stream() {
    let route = (Io::Epoll, ClientKind::Onion, BackendKind::Handler);
    let (core, mut client, backend) = Core::start(route, |port| port, Default::default()).await;
    let handler = std::thread::spawn(move || {
        let _stream = backend;
        std::panic::resume_unwind(Box::new(()));
    });
    assert!(handler.join().is_err());
    client.expect_cut(&[]).await;
    assert_eq!(core.cuts().await, ["backend"]);
}
