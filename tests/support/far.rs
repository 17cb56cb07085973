//! A long way between two programs on one machine: a proxy at which all bytes come late.

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use rustbalance_lab::{Latency, NetworkPath};

/// Have what connects to the returned address reach `to`, and each byte take so long, both ways.
/// The proxy ends with the process.
pub fn far(to: SocketAddr, delay: Duration) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has ports");
    let address = listener.local_addr().expect("it is bound");
    let path = NetworkPath::new(Latency { delay, ..Latency::default() });
    std::thread::spawn(move || {
        for near in listener.incoming().map_while(Result::ok) {
            // While no process listens there, the connection is closed.
            let Ok(other) = TcpStream::connect(to) else { continue };
            path.join(&near, &other).expect("there are file descriptors");
        }
    });
    address
}
