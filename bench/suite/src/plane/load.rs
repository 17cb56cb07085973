//! Load on plain loopback, and the backend for it. Every byte is compared with the expected one.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use hdrhistogram::Histogram;
use nix::sched::{CpuSet, sched_setaffinity};
use nix::unistd::Pid;
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};

use crate::sample::Values;
use crate::threads::{sleep_until, try_side_by_side};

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
fn pin() {
    let mut cpus = CpuSet::new();
    // A machine without it has one CPU, and everything is there.
    if cpus.set(LOAD_CPU).is_ok() {
        let _ = sched_setaffinity(Pid::from_raw(0), &cpus);
    }
}

/// A backend in this process, for as long as the process runs or until it is killed.
#[derive(Clone, Debug)]
pub(crate) struct Backend {
    pub address: SocketAddr,
    listener: Arc<TcpListener>,
    /// Connections that it holds.
    held: Arc<Mutex<Vec<TcpStream>>>,
}

/// The first byte of a connection that wants so many bytes: eight more say how many.
const WANTS_BYTES: u8 = b'D';
/// The first byte of one that wants back what it sends.
const WANTS_ECHO: u8 = b'E';

impl Backend {
    /// Starts one. If it `is_mortal`, its connections end when it is [killed](Backend::kill).
    pub(crate) fn start(is_mortal: bool) -> Result<Backend> {
        let listener = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None)?;
        listener.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into())?;
        listener.listen(4096)?;
        let listener = Arc::new(TcpListener::from(listener));
        let backend = Backend { address: listener.local_addr()?, listener, held: Arc::default() };
        let Backend { listener, held, .. } = backend.clone();
        std::thread::spawn(move || {
            pin();
            // Until it is killed.
            while let Ok((connection, _)) = listener.accept() {
                if is_mortal && let Ok(copy) = connection.try_clone() {
                    held.lock().unwrap_or_else(PoisonError::into_inner).push(copy);
                }
                // The client sees any error.
                std::thread::spawn(move || answer(connection));
            }
        });
        Ok(backend)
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
    let pinned = |at| {
        pin();
        what(at)
    };
    try_side_by_side(0..threads, pinned).map(drop)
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
    echo(&mut connect(to)?)
}

fn echo(connection: &mut TcpStream) -> Result<()> {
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
            sleep_until(due);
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

/// Keeps streams open and makes new connections at a fixed rate; in the midst of it, kills one of
/// two backends. Returns the figures, and how much longer that has taken than the rate allows.
pub(crate) fn killed(
    to: SocketAddr,
    victim: &Backend,
    rate: f64,
    span: Duration,
) -> Result<(Values, Duration)> {
    const KEPT: usize = 64;
    let mut kept = (0..KEPT).map(|_| connect(to)).collect::<Result<Vec<_>>>()?;
    kept.iter_mut().try_for_each(echo)?;
    let begun = Instant::now();
    let (times, lost) = std::thread::scope(|scope| {
        scope.spawn(|| {
            kit::pause(span / 2);
            victim.kill();
        });
        open_loop(to, rate, span)
    })?;
    let late = begun.elapsed().saturating_sub(span);
    let ended = kept.iter_mut().filter_map(|connection| echo(connection).err()).count();
    let values = Values::from([
        ("open_streams_ended_of_64", ended as f64),
        ("new_connections_lost", lost as f64),
        ("new_connections", (rate * span.as_secs_f64()).floor()),
        ("ms_p99", times.value_at_percentile(99.0) as f64 / 1e3),
    ]);
    Ok((values, late))
}
