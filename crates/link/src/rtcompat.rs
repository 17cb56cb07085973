//! Implements arti's `Runtime` as a zero-sized type.
//!
//! arti clones and boxes its runtime for every cell sent, which is free for a zero-sized type.
//! Every operation uses the executor of the *calling thread* (its *core*), so a circuit's reactor
//! runs on the core that requested the circuit.
//!
//! The one exception is a link's reactor. arti spawns it on whichever core first requested the
//! link. That may be the control core. [`CoreRuntime`] moves the reactor to a data core. Otherwise
//! the link would give the control core a third of a data core's load.
//!
//! A link's reactor is recognised by the source file that spawns it: `spawn_obj` is
//! `#[track_caller]`, and arti's `SpawnExt::spawn` passes its caller's location on. This works only
//! with the pinned version of arti. If another version breaks it, the test
//! `one_link_to_a_guard_and_reactors_where_they_belong` in `tests/end_to_end/serve.rs` fails.

mod expiry_task;

use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;
use std::panic::Location;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, Instant, SystemTime};

use async_trait::async_trait;
use futures::channel::oneshot;
use futures::task::{FutureObj, Spawn, SpawnError};
use rustbalance_runtime::executor::try_spawn;
use rustbalance_runtime::{Sleep, blocking, time};
use rustbalance_types::clock;
use tor_rtcompat::tls::{RustlsProvider, TlsConnector};
use tor_rtcompat::unimpl::{FakeListener, FakeStream};
use tor_rtcompat::{
    Blocking, CoarseInstant, CoarseTimeProvider, NetStreamListener, NetStreamProvider,
    RealCoarseTimeProvider, SleepProvider, TcpListenOptions, TlsProvider, UdpProvider, UdpSocket,
    UnixListenOptions,
};

use crate::connector::Connector;
use crate::group::{SpawnKind, current_group, note_circuit_started, spawn_link_reactor};
use crate::shared::take_last_flushed_core;
use crate::stream::LinkStream;
use crate::{replay, trusted_time};

/// The runtime of the calling core.
#[derive(Clone, Copy, Debug, Default)]
pub struct CoreRuntime;

/// Tells from the source file of a spawn whether the task belongs to a link or to a circuit.
fn spawn_kind(caller: &Location<'_>) -> Option<SpawnKind> {
    let file = caller.file();
    if file.contains("tor-chanmgr") && file.ends_with("builder.rs") {
        return Some(SpawnKind::Link);
    }
    if file.contains("tor-circmgr") && file.ends_with("build.rs") {
        return Some(SpawnKind::Circuit);
    }
    None
}

// These variables need no tokio runtime: each is set for the duration of a call or of a poll.
tokio::task_local! {
    /// Set while the task being polled builds a circuit.
    static IN_BUILD_TASK: ();
    /// Set while the task being polled is a background task of arti's guard manager.
    static IN_GUARD_TASK: ();
    /// The tasks that arti has spawned within [`without_spawning`]; unset outside that function.
    static CAPTURED: RefCell<Vec<FutureObj<'static, ()>>>;
}

/// Runs `call`. The tasks that arti spawns meanwhile are not started, but returned to the caller.
pub fn without_spawning<T>(call: impl FnOnce() -> T) -> (T, Vec<FutureObj<'static, ()>>) {
    CAPTURED.sync_scope(RefCell::default(), || {
        let returned = call();
        (returned, CAPTURED.with(RefCell::take))
    })
}

/// Whether the calling code runs in a background task of arti's guard manager.
pub fn is_guard_manager_task() -> bool {
    IN_GUARD_TASK.try_with(|_| ()).is_ok()
}

/// If arti's guard manager has spawned `task`, marks the task for [`is_guard_manager_task`].
fn mark_guard_task(task: FutureObj<'static, ()>, caller: &Location<'_>) -> FutureObj<'static, ()> {
    if caller.file().contains("tor-guardmgr") && caller.file().ends_with("src/lib.rs") {
        Box::new(IN_GUARD_TASK.scope((), task)).into()
    } else {
        task
    }
}

/// A task that builds a circuit. tor-circmgr's `build.rs` spawns two tasks for each circuit: first
/// this task, and then, from inside it, the circuit's reactor.
struct BuildTask(FutureObj<'static, ()>);

static BUILD_TASK_COUNT: AtomicUsize = AtomicUsize::new(0);

/// Returns the number of circuits that arti is building in this process, including builds whose
/// callers have given up.
pub fn circuit_builds() -> usize {
    BUILD_TASK_COUNT.load(Ordering::Relaxed)
}

impl BuildTask {
    /// Wraps `task`, which counts in [`circuit_builds`] until it is dropped.
    fn new(task: FutureObj<'static, ()>) -> BuildTask {
        BUILD_TASK_COUNT.fetch_add(1, Ordering::Relaxed);
        BuildTask(task)
    }
}

impl Drop for BuildTask {
    fn drop(&mut self) {
        BUILD_TASK_COUNT.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Future for BuildTask {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        IN_BUILD_TASK.sync_scope((), || Pin::new(&mut self.0).poll(cx))
    }
}

impl Spawn for CoreRuntime {
    #[track_caller]
    fn spawn_obj(&self, future: FutureObj<'static, ()>) -> Result<(), SpawnError> {
        let future = mark_guard_task(future, Location::caller());
        if CAPTURED.try_with(|_| ()).is_ok() {
            CAPTURED.with(|tasks| tasks.borrow_mut().push(future));
            return Ok(());
        }
        let is_spawned = match spawn_kind(Location::caller()) {
            Some(SpawnKind::Link) => spawn_link_reactor(take_last_flushed_core(), future),
            Some(SpawnKind::Circuit) if IN_BUILD_TASK.try_with(|_| ()).is_ok() => {
                note_circuit_started();
                try_spawn(future)
            }
            Some(SpawnKind::Circuit) => try_spawn(BuildTask::new(future)),
            None if expiry_task::is_spawned_by(Location::caller()) => {
                try_spawn(expiry_task::until_overdue(future))
            }
            None => try_spawn(future),
        };
        // Return a failed spawn as an error. Otherwise arti would blame the guard for a dead link.
        is_spawned.then_some(()).ok_or_else(SpawnError::shutdown)
    }
}

impl SleepProvider for CoreRuntime {
    type SleepFuture = Sleep;

    fn sleep(&self, duration: Duration) -> Self::SleepFuture {
        if duration.is_zero() {
            expiry_task::note_zero_sleep();
            // arti sleeps for a zero duration before it dials. That sleep must not yield while the
            // handshake of an inherited link is replayed, since a replay has to finish in one poll.
            if replay::age().is_some() {
                return time::no_sleep();
            }
        }
        time::sleep(duration)
    }

    fn now(&self) -> Instant {
        time::cached_now()
    }

    #[track_caller]
    fn wallclock(&self) -> SystemTime {
        // arti's guard manager would drop guards and vanguards by a clock that is fast.
        if Location::caller().file().contains("tor-guardmgr") {
            return trusted_time::guard_time();
        }
        // During a replay, arti sees the time of the link's original handshake.
        clock::wall() - replay::age().unwrap_or_default()
    }
}

impl CoarseTimeProvider for CoreRuntime {
    fn now_coarse(&self) -> CoarseInstant {
        RealCoarseTimeProvider::new().now_coarse()
    }
}

/// A future for the result of a blocking job. If the job panicked, polling resumes the panic.
pub struct ThreadHandle<T>(oneshot::Receiver<std::thread::Result<T>>);

impl<T> Future for ThreadHandle<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        match std::task::ready!(Pin::new(&mut self.0).poll(cx)) {
            Ok(Ok(answer)) => Poll::Ready(answer),
            // The trait requires that the job's panic resumes in the waiting task.
            Ok(Err(panic)) => std::panic::resume_unwind(panic),
            // No thread could be started.
            Err(oneshot::Canceled) => panic!("no thread for a blocking job"),
        }
    }
}

impl Blocking for CoreRuntime {
    type ThreadHandle<T: Send + 'static> = ThreadHandle<T>;

    fn spawn_blocking<F, T>(&self, job: F) -> ThreadHandle<T>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        ThreadHandle(blocking::spawn(job))
    }

    fn reenter_block_on<F>(&self, future: F) -> F::Output
    where
        F: Future,
        F::Output: Send + 'static,
    {
        // This runs on a thread of the blocking pool, which has no executor of its own.
        futures::executor::block_on(future)
    }
}

/// Returns the error for an operation that an onion service never needs.
fn unsupported(reason: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, reason)
}

#[async_trait]
impl NetStreamProvider<SocketAddr> for CoreRuntime {
    type Stream = LinkStream;
    type Listener = NoListener;
    type ConnectOptions = tor_rtcompat::TcpConnectOptions;
    type ListenOptions = TcpListenOptions;

    async fn connect(
        &self,
        addr: &SocketAddr,
        _options: &Self::ConnectOptions,
    ) -> io::Result<LinkStream> {
        match replay::age() {
            // A handshake is being replayed, so the link is open already.
            Some(_) => LinkStream::placeholder(*addr),
            None if current_group().is_some_and(|group| group.reachable.get().is_some()) => {
                LinkStream::connect(*addr).await
            }
            // Such a thread does not know of the proxy or of `reachable_addrs`.
            None => Err(unsupported("only a core of a Tor stack opens links")),
        }
    }

    async fn listen(&self, _: &SocketAddr, _: &TcpListenOptions) -> io::Result<NoListener> {
        Err(unsupported("a service opens no Tor listener"))
    }
}

/// The listener type that arti requires. Uninhabited, since an onion service accepts no links.
pub enum NoListener {}

/// The stream of connections of a [`NoListener`].
pub enum NoStreams {}

impl futures::Stream for NoStreams {
    type Item = io::Result<(LinkStream, SocketAddr)>;

    fn poll_next(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        match *self {}
    }
}

impl NetStreamListener<SocketAddr> for NoListener {
    type Stream = LinkStream;
    type Incoming = NoStreams;

    fn incoming(self) -> NoStreams {
        match self {}
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        match *self {}
    }
}

/// arti's name for the address of a unix socket.
type UnixAddr = std::os::unix::net::SocketAddr;

#[async_trait]
impl NetStreamProvider<UnixAddr> for CoreRuntime {
    type Stream = FakeStream;
    type Listener = FakeListener<UnixAddr>;
    type ConnectOptions = tor_rtcompat::UnixConnectOptions;
    type ListenOptions = UnixListenOptions;

    async fn connect(&self, _: &UnixAddr, _: &Self::ConnectOptions) -> io::Result<FakeStream> {
        Err(unsupported("no relay is behind a unix socket"))
    }

    async fn listen(
        &self,
        _: &UnixAddr,
        _: &UnixListenOptions,
    ) -> io::Result<FakeListener<UnixAddr>> {
        Err(unsupported("a service opens no Tor listener"))
    }
}

/// The UDP socket type that arti requires. Uninhabited, since an onion service uses no UDP.
pub enum NoUdpSocket {}

#[async_trait]
impl UdpSocket for NoUdpSocket {
    async fn recv(&self, _: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        match *self {}
    }

    async fn send(&self, _: &[u8], _: &SocketAddr) -> io::Result<usize> {
        match *self {}
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        match *self {}
    }
}

#[async_trait]
impl UdpProvider for CoreRuntime {
    type UdpSocket = NoUdpSocket;

    async fn bind(&self, _: &SocketAddr) -> io::Result<NoUdpSocket> {
        Err(unsupported("Tor runs over TCP"))
    }
}

impl TlsProvider<LinkStream> for CoreRuntime {
    type Connector = Connector;
    type TlsStream = <Connector as TlsConnector<LinkStream>>::Conn;
    type Acceptor = <RustlsProvider as TlsProvider<LinkStream>>::Acceptor;
    type TlsServerStream = <RustlsProvider as TlsProvider<LinkStream>>::TlsServerStream;

    fn tls_connector(&self) -> Self::Connector {
        Connector
    }

    fn tls_acceptor(
        &self,
        _: tor_rtcompat::tls::TlsAcceptorSettings,
    ) -> io::Result<Self::Acceptor> {
        Err(unsupported("only a relay accepts links"))
    }

    fn supports_keying_material_export(&self) -> bool {
        false
    }
}
