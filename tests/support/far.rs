//! A long way between two programs on one machine: a proxy at which all bytes come late.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// Pieces of up to 64 KiB that may be on their way.
const PIECES_MAX: usize = 256;

/// Have what connects to the returned address reach `to`, and each byte take so long, both ways.
/// The proxy ends with the process.
pub fn far(to: SocketAddr, delay: Duration) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has ports");
    let address = listener.local_addr().expect("it is bound");
    std::thread::spawn(move || {
        for near in listener.incoming().map_while(Result::ok) {
            // While no process listens there, the connection is closed.
            let Ok(other) = TcpStream::connect(to) else { continue };
            let ways = [(&near, &other), (&other, &near)];
            let ways = ways.map(|(from, to)| Some((from.try_clone().ok()?, to.try_clone().ok()?)));
            ways.into_iter().flatten().for_each(|(from, to)| carry(from, to, delay));
        }
    });
    address
}

/// Carry bytes one way, and the end after them.
fn carry(mut from: TcpStream, mut to: TcpStream, delay: Duration) {
    let (sender, receiver) = mpsc::sync_channel::<(Instant, Vec<u8>)>(PIECES_MAX);
    std::thread::spawn(move || {
        let mut buffer = vec![0; 64 * 1024];
        loop {
            let length = from.read(&mut buffer).unwrap_or(0);
            let sent = sender.send((Instant::now() + delay, buffer[..length].to_vec()));
            if length == 0 || sent.is_err() {
                return;
            }
        }
    });
    std::thread::spawn(move || {
        for (due, bytes) in receiver {
            while let Some(left) = due.checked_duration_since(Instant::now()) {
                std::thread::park_timeout(left);
            }
            if bytes.is_empty() || to.write_all(&bytes).is_err() {
                break;
            }
        }
        // The other side may have closed it already.
        let _ = to.shutdown(Shutdown::Write);
    });
}
