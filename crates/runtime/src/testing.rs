//! For unit tests, here and in other crates: futures on a ring, and clocks that run on.

use std::time::Instant;

use crate::{Driver, Io};

/// The kinds of ring that can be tested here: a container may forbid io_uring.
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

/// Run on a ring of each kind.
///
/// # Panics
/// Without descriptors for a ring.
pub fn on_ring<F: Future<Output = ()>>(main: impl Fn() -> F) {
    for io in engines() {
        Driver::for_data_core(io).expect("descriptors are left").block_on(main());
    }
}

/// Spin until the clock has reached `at`, while the batch's clock stands still.
pub fn spin_until(at: Instant) {
    while Instant::now() < at {
        std::hint::spin_loop();
    }
}
