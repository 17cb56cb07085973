//! Backends in the calling process.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

use crate::{Client, fresh_user};

/// Calls `serve` on a thread for each connection, while the process runs. Returns the address.
pub fn backend(serve: impl Fn(TcpStream) + Clone + Send + 'static) -> String {
    rustbalance_lab::backend(serve).expect("loopback has ports")
}

/// Starts a backend that sends back what it gets.
pub fn echo() -> String {
    backend(|stream| {
        let _ = std::io::copy(&mut &stream, &mut &stream);
        let _ = stream.shutdown(Shutdown::Write);
    })
}

/// Returns whether so many bytes come back unchanged on a stream to [`echo`].
pub fn echoes(stream: &mut (impl Read + Write), bytes: usize) -> bool {
    let sent: Vec<u8> = (0..bytes).map(|at| (at % 251) as u8).collect();
    let mut answer = vec![0; bytes];
    stream.write_all(&sent).and_then(|()| stream.read_exact(&mut answer)).is_ok() && answer == sent
}

/// Returns whether a new client gets through to an [`echo`] on port 80.
pub fn reaches(client: &Client, onion: &str) -> bool {
    client.stream(onion, 80, &fresh_user()).is_ok_and(|mut stream| echoes(&mut stream, 5))
}
