//! Helpers for unit tests, here and in other crates. They run a future on each kind of *ring* (a
//! data core's I/O driver: io_uring or epoll), and let time pass without yielding to the executor.

use std::time::Instant;

use rustbalance_types::clock;

use crate::{Driver, Io};

/// Returns the kinds of ring that can be tested here. A container may forbid io_uring.
pub fn engines() -> Vec<Io> {
    match crate::ring::probe() {
        Ok(()) => vec![Io::Uring, Io::Epoll],
        Err(error @ crate::ring::ProbeError::Forbidden) => {
            rustbalance_types::testing::skipped_in_part(error);
            vec![Io::Epoll]
        }
        Err(error) => panic!("{error}"),
    }
}

/// Run the future that `main` returns to its end, once on each kind of ring in [`engines`].
///
/// # Panics
/// If a ring cannot be created, for example for lack of file descriptors.
pub fn on_ring<F: Future<Output = ()>>(main: impl Fn() -> F) {
    for io in engines() {
        Driver::for_data_core(io).expect("descriptors are left").block_on(main());
    }
}

/// Busy-wait until the system's clock has reached `at`. On a data core [`crate::time::cached_now`]
/// does not advance meanwhile, because it is cached while tasks run.
pub fn spin_until(at: Instant) {
    while clock::now() < at {
        std::hint::spin_loop();
    }
}

/// Returns a TCP connection over loopback, and its other end.
#[cfg(test)]
pub(crate) fn connection() -> (std::net::TcpStream, std::net::TcpStream) {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("loopback has ports");
    let address = listener.local_addr().expect("the listener is bound");
    let ours = std::net::TcpStream::connect(address).expect("the listener takes it");
    (ours, listener.accept().expect("a connection waits").0)
}
