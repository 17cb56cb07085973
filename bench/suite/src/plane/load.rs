//! Load on plain loopback, and the backend for it. Every byte is compared with the expected one.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use hdrhistogram::Histogram;
use nix::sched::{CpuSet, sched_setaffinity};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::unistd::Pid;
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};

/// The CPU of load and backend; the subjects have the first.
const LOAD_CPU: usize = 1;
/// The longest wait for anything.
const PATIENCE: Duration = Duration::from_secs(30);

/// What bulk streams carry, again and again.
static NOISE: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut noise = vec![0; 1 << 20];
    SmallRng::seed_from_u64(7).fill_bytes(&mut noise);
    noise
});

/// Keep the calling thread on the CPU for load.
pub(crate) fn pin() {
    let mut cpus = CpuSet::new();
    // A machine without it has one CPU, and everything is there.
    if cpus.set(LOAD_CPU).is_ok() {
        let _ = sched_setaffinity(Pid::from_raw(0), &cpus);
    }
}

/// Let this process and its children have all the descriptors that they may.
pub(crate) fn raise_file_limit() {
    if let Ok((_, hard)) = getrlimit(Resource::RLIMIT_NOFILE) {
        // A load that lacks descriptors fails with an error of its own.
        let _ = setrlimit(Resource::RLIMIT_NOFILE, hard, hard);
    }
}

/// A backend in this process, for as long as the process runs or until it is killed.
#[derive(Clone, Debug)]
pub(crate) struct Backend {
    /// Where it listens.
    pub address: SocketAddr,
    /// The socket that listens.
    listener: Arc<TcpListener>,
    /// Connections that it holds.
    held: Arc<Mutex<Vec<TcpStream>>>,
}

/// The first byte of a connection that wants so many bytes: eight more say how many.
const WANTS_BYTES: u8 = b'D';
/// The first byte of one that wants back what it sends.
const WANTS_ECHO: u8 = b'E';

impl Backend {
    /// A backend that answers.
    ///
    /// # Errors
    /// When it cannot listen.
    pub(crate) fn start() -> Result<Backend> {
        Backend::with(|connection, _| {
            // The client sees any error.
            std::thread::spawn(move || answer(connection));
        })
    }

    /// As [`Backend::start`]; its connections end when it is [killed](Backend::kill).
    ///
    /// # Errors
    /// When it cannot listen.
    pub(crate) fn start_mortal() -> Result<Backend> {
        Backend::with(|connection, held| {
            if let Ok(copy) = connection.try_clone() {
                held.lock().unwrap_or_else(PoisonError::into_inner).push(copy);
            }
            std::thread::spawn(move || answer(connection));
        })
    }

    /// End as a killed process does: the socket listens no more, and connections are reset.
    pub(crate) fn kill(&self) {
        let listener = socket2::SockRef::from(&*self.listener);
        let _ = listener.shutdown(std::net::Shutdown::Both);
        for connection in self.held.lock().unwrap_or_else(PoisonError::into_inner).drain(..) {
            let socket = socket2::SockRef::from(&connection);
            let _ = socket.set_linger(Some(Duration::ZERO));
            let _ = socket.shutdown(std::net::Shutdown::Both);
        }
    }

    /// A backend that calls `each` with each connection.
    fn with(each: impl Fn(TcpStream, &Mutex<Vec<TcpStream>>) + Send + 'static) -> Result<Backend> {
        let listener = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None)?;
        listener.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into())?;
        listener.listen(4096)?;
        let listener = TcpListener::from(listener);
        let address = listener.local_addr()?;
        let held: Arc<Mutex<Vec<TcpStream>>> = Arc::default();
        let listener = Arc::new(listener);
        let (list, accepting) = (Arc::clone(&held), Arc::clone(&listener));
        std::thread::spawn(move || {
            pin();
            // Until it is killed.
            while let Ok((connection, _)) = accepting.accept() {
                each(connection, &list);
            }
        });
        Ok(Backend { address, listener, held })
    }
}

/// Serve one connection.
fn answer(mut connection: TcpStream) -> std::io::Result<()> {
    pin();
    connection.set_nodelay(true)?;
    let mut first = [0];
    connection.read_exact(&mut first)?;
    if first == [WANTS_BYTES] {
        let mut length = [0; 8];
        connection.read_exact(&mut length)?;
        let mut left = usize::try_from(u64::from_be_bytes(length)).unwrap_or(usize::MAX);
        while left > 0 {
            let now = left.min(NOISE.len());
            connection.write_all(&NOISE[..now])?;
            left -= now;
        }
        return Ok(());
    }
    connection.write_all(&first)?;
    let mut buffer = [0; 4096];
    loop {
        match connection.read(&mut buffer)? {
            0 => return Ok(()),
            length => connection.write_all(&buffer[..length])?,
        }
    }
}

/// A new connection.
fn connect(to: SocketAddr) -> Result<TcpStream> {
    let connection = TcpStream::connect(to)?;
    connection.set_nodelay(true)?;
    connection.set_read_timeout(Some(PATIENCE))?;
    Ok(connection)
}

/// Do this on so many threads at once.
fn on_threads(threads: usize, what: impl Fn(usize) -> Result<()> + Sync) -> Result<()> {
    std::thread::scope(|scope| {
        let what = &what;
        let all: Vec<_> = (0..threads)
            .map(|at| {
                scope.spawn(move || {
                    pin();
                    what(at)
                })
            })
            .collect();
        all.into_iter().try_for_each(|one| match one.join() {
            Ok(result) => result,
            Err(_) => bail!("a thread of the load panicked"),
        })
    })
}

/// Have so many streams bring so many bytes each.
///
/// # Errors
/// When one brings others, or too few.
pub(crate) fn bulk(to: SocketAddr, streams: usize, bytes: usize) -> Result<()> {
    on_threads(streams, |_| {
        let mut connection = connect(to)?;
        connection.write_all(&[WANTS_BYTES])?;
        connection.write_all(&(bytes as u64).to_be_bytes())?;
        let (mut seen, mut buffer) = (0, vec![0; 256 * 1024]);
        loop {
            // Ends where the noise does, so that what comes is one piece of it.
            let room = buffer.len().min(NOISE.len() - seen % NOISE.len());
            let length = connection.read(&mut buffer[..room])?;
            if length == 0 {
                break;
            }
            let from = seen % NOISE.len();
            ensure!(buffer[..length] == NOISE[from..from + length], "bytes arrived damaged");
            seen += length;
        }
        ensure!(seen == bytes, "{seen} of {bytes} bytes arrived");
        Ok(())
    })
}

/// Ask once over a new connection.
fn ask(to: SocketAddr) -> Result<()> {
    let mut connection = connect(to)?;
    connection.write_all(&[WANTS_ECHO])?;
    let mut back = [0];
    connection.read_exact(&mut back)?;
    ensure!(back == [WANTS_ECHO], "the answer arrived damaged");
    Ok(())
}

/// Make so many connections, some at a time, and ask once over each.
///
/// # Errors
/// When one is not answered.
pub(crate) fn connections(to: SocketAddr, count: usize) -> Result<()> {
    const THREADS: usize = 8;
    on_threads(THREADS, |_| (0..count / THREADS).try_for_each(|_| ask(to)))
}

/// Ask over new connections at a fixed rate, whatever the answers do (open loop); times from when
/// each should have begun until its answer, in microseconds, and how many failed.
fn open_loop(to: SocketAddr, rate: f64, span: Duration) -> Result<(Histogram<u64>, usize)> {
    const THREADS: usize = 16;
    let times = Mutex::new(Histogram::new_with_bounds(1, 60_000_000, 3)?);
    let (failed, next) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let count = (rate * span.as_secs_f64()) as usize;
    let begun = Instant::now();
    on_threads(THREADS, |_| {
        loop {
            let at = next.fetch_add(1, Ordering::Relaxed);
            if at >= count {
                return Ok(());
            }
            let due = begun + Duration::from_secs_f64(at as f64 / rate);
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            if ask(to).is_err() {
                failed.fetch_add(1, Ordering::Relaxed);
                continue;
            }
            let micros = u64::try_from(due.elapsed().as_micros()).unwrap_or(u64::MAX);
            times.lock().unwrap_or_else(PoisonError::into_inner).saturating_record(micros);
        }
    })?;
    let times = times.into_inner().unwrap_or_else(PoisonError::into_inner);
    Ok((times, failed.into_inner()))
}

/// What became of streams whose backend was killed, and of others.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Killed {
    /// Streams that were open at both backends, and ended.
    pub ended: usize,
    /// New connections that were made from the beginning to the end, and not answered.
    pub lost: usize,
    /// All new connections.
    pub total: usize,
    /// How long the answer to a new one took, 99th percentile, in milliseconds.
    pub ms_p99: f64,
    /// How much longer the new connections have taken than their rate allows.
    pub late: Duration,
}

/// Keep streams open and make new connections at a fixed rate; in the midst of it, kill one of two
/// backends.
///
/// # Errors
/// When streams could not be opened.
pub(crate) fn killed(
    to: SocketAddr,
    victim: &Backend,
    rate: f64,
    span: Duration,
) -> Result<Killed> {
    const KEPT: usize = 64;
    let echo = |connection: &mut TcpStream| -> Result<()> {
        connection.write_all(&[WANTS_ECHO])?;
        let mut back = [0];
        connection.read_exact(&mut back)?;
        ensure!(back == [WANTS_ECHO], "the answer arrived damaged");
        Ok(())
    };
    let mut kept = (0..KEPT).map(|_| connect(to)).collect::<Result<Vec<_>>>()?;
    kept.iter_mut().try_for_each(echo)?;
    let begun = Instant::now();
    let (times, lost) = std::thread::scope(|scope| {
        let killer = scope.spawn(|| {
            std::thread::sleep(span / 2);
            victim.kill();
        });
        let answered = open_loop(to, rate, span);
        let _ = killer.join();
        answered
    })?;
    let late = begun.elapsed().saturating_sub(span);
    let ended = kept.iter_mut().filter_map(|connection| echo(connection).err()).count();
    Ok(Killed {
        ended,
        lost,
        late,
        total: (rate * span.as_secs_f64()) as usize,
        ms_p99: times.value_at_percentile(99.0) as f64 / 1e3,
    })
}

/// Wait until a process listens there.
///
/// # Errors
/// When none does.
pub(crate) fn wait_for(to: SocketAddr) -> Result<()> {
    let begun = Instant::now();
    loop {
        match TcpStream::connect(to) {
            Ok(_) => return Ok(()),
            Err(error) if error.kind() != ErrorKind::ConnectionRefused => bail!(error),
            Err(_) => ensure!(begun.elapsed() < PATIENCE, "nothing listens on {to}"),
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}
