//! A network path between two sockets: bytes arrive late, in order, and no faster than its rate.
//!
//! A thread reads each direction into a bounded queue, and another writes each piece when it is
//! due. A full queue stops the reading, so the sender sees a full link.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::time::{Duration, Instant};

use rand::RngExt as _;

/// The most bytes of one piece.
const PIECE_BYTES_MAX: usize = 16 * 1024;
/// Pieces that may be on their way in one direction.
const PIECES_MAX: usize = 1024;

/// What a path does to the bytes of each connection, in each direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Latency {
    /// The least time from one end to the other.
    pub delay: Duration,
    /// Each piece takes up to this much longer, drawn at random, and holds up those behind it.
    pub jitter: Duration,
    /// The rate; without one the path takes what comes.
    pub bytes_per_second: Option<u32>,
}

impl Latency {
    /// So many milliseconds each way, and up to so many more.
    pub const fn ms(delay: u64, jitter: u64) -> Latency {
        let (delay, jitter) = (Duration::from_millis(delay), Duration::from_millis(jitter));
        Latency { delay, jitter, bytes_per_second: None }
    }

    /// The time that so many bytes take at the path's rate.
    fn transmission(self, bytes: usize) -> Duration {
        let at_rate = |rate| Duration::from_secs_f64(bytes as f64 / f64::from(rate));
        self.bytes_per_second.map_or(Duration::ZERO, at_rate)
    }
}

/// A path with a delay and a rate. Clones are the same path.
#[derive(Clone, Debug, Default)]
pub struct NetworkPath(Arc<Mutex<Latency>>);

impl NetworkPath {
    /// A path with this latency.
    pub fn new(latency: Latency) -> NetworkPath {
        NetworkPath(Arc::new(Mutex::new(latency)))
    }

    /// The latency of bytes that are sent now.
    pub fn latency(&self) -> Latency {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Change the latency of all bytes that are sent from now on.
    pub fn set(&self, latency: Latency) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = latency;
    }

    /// Carry bytes between two connections, on threads that end with the connections.
    ///
    /// # Errors
    /// When the process has no more file descriptors.
    pub fn join(&self, one: &TcpStream, other: &TcpStream) -> std::io::Result<()> {
        for (from, to) in [(one, other), (other, one)] {
            to.set_nodelay(true)?;
            self.carry(from.try_clone()?, to.try_clone()?);
        }
        Ok(())
    }

    /// Carry bytes one way, and the end after them.
    fn carry(&self, mut from: TcpStream, mut to: TcpStream) {
        let (sender, receiver) = mpsc::sync_channel::<(Instant, Vec<u8>)>(PIECES_MAX);
        let path = self.clone();
        std::thread::spawn(move || {
            let (mut buffer, mut sent) = (vec![0; PIECE_BYTES_MAX], Instant::now());
            loop {
                let length = from.read(&mut buffer).unwrap_or(0);
                let latency = path.latency();
                sent = sent.max(Instant::now()) + latency.transmission(length);
                let jitter = latency.jitter.mul_f64(rand::rng().random());
                let piece = (sent + latency.delay + jitter, buffer[..length].to_vec());
                if sender.send(piece).is_err() || length == 0 {
                    return;
                }
            }
        });
        std::thread::spawn(move || {
            for (due, bytes) in receiver {
                std::thread::sleep(due.saturating_duration_since(Instant::now()));
                if bytes.is_empty() || to.write_all(&bytes).is_err() {
                    break;
                }
            }
            // The other side may have closed the connection already.
            let _ = to.shutdown(Shutdown::Write);
        });
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::{Shutdown, TcpListener, TcpStream};
    use std::time::{Duration, Instant};

    use super::{Latency, NetworkPath};

    /// The two ends of a connection.
    fn pair() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has ports");
        let one = TcpStream::connect(listener.local_addr().expect("it is bound"));
        (one.expect("it listens"), listener.accept().expect("one has connected").0)
    }

    #[test]
    fn bytes_arrive_in_order_and_no_earlier_than_delay_and_rate_allow() {
        let ((mut sender, near), (far, mut receiver)) = (pair(), pair());
        let path = NetworkPath::default();
        path.join(&near, &far).expect("there are descriptors");
        path.set(Latency { bytes_per_second: Some(1_000_000), ..Latency::ms(100, 20) });
        let bytes: Vec<u8> = (0..50_000_u32).flat_map(u32::to_be_bytes).collect();
        let (begun, mut arrived) = (Instant::now(), Vec::new());
        sender.write_all(&bytes).expect("the path has room");
        sender.shutdown(Shutdown::Write).expect("it is open");
        receiver.read_to_end(&mut arrived).expect("the end arrives");
        assert!(arrived == bytes);
        assert!(begun.elapsed() >= Duration::from_millis(299), "{:?}", begun.elapsed());
    }
}
