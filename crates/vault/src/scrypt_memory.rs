//! Accounts for the memory of scrypt, which turns a passphrase into the key of a sealed file.
//!
//! scrypt fills 256 MiB for about a second, more than a small machine's service uses otherwise. So
//! only one runs at a time, and the memory budget leaves it out ([`bytes_in_use`]). A process that
//! serves clients first asks whether there is room ([`check_room`]).

use std::sync::atomic::{AtomicU64, Ordering};

use rustbalance_types::sync::Mutex;

use crate::limits::SCRYPT_SPARE_BYTES;

/// Held while scrypt runs, and while [`check_room`] measures.
static TURN: Mutex<()> = Mutex::new(());
/// The memory of the scrypt that runs. Written under [`TURN`]; read by the memory budget.
static BYTES_IN_USE: AtomicU64 = AtomicU64::new(0);

/// scrypt would not fit into the memory that is left.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoRoom {
    /// The machine or the cgroup has too little.
    #[error(
        "a passphrase needs {} MiB of free memory, and {} MiB are free",
        *.needed >> 20, *.free >> 20
    )]
    Free {
        /// The bytes that have to be free.
        needed: u64,
        /// The bytes that are free.
        free: u64,
    },
    /// The allocator refuses this many bytes, as under `RLIMIT_DATA` or `RLIMIT_AS`.
    #[error(
        "a passphrase needs {} MiB of free memory, which this process may not allocate",
        *.0 >> 20
    )]
    Allocation(u64),
}

/// Returns the most memory that the running scrypt holds; 0 if none runs.
pub fn bytes_in_use() -> u64 {
    BYTES_IN_USE.load(Ordering::SeqCst)
}

/// Checks that scrypt with the work factor 2^`log_n` fits. `free_bytes` measures what the kernel
/// can still give. Waits while another thread runs scrypt.
///
/// # Errors
/// [`NoRoom`].
pub fn check_room(log_n: u8, free_bytes: impl FnOnce() -> Option<u64>) -> Result<(), NoRoom> {
    let _turn = TURN.lock();
    let needed = bytes(log_n) + SCRYPT_SPARE_BYTES;
    if let Some(free) = free_bytes().filter(|free| *free < needed) {
        return Err(NoRoom::Free { needed, free });
    }
    // scrypt's own allocation would abort the process if it failed. This one touches no page.
    let mut trial = Vec::<u8>::new();
    let reserved = trial.try_reserve_exact(usize::try_from(needed).unwrap_or(usize::MAX));
    drop(std::hint::black_box(trial));
    reserved.map_err(|_| NoRoom::Allocation(needed))
}

/// Calls `work`, which runs scrypt with the work factor 2^`log_n`, once no other thread runs one.
#[cfg(feature = "sealed")]
pub(crate) fn in_turn<T>(log_n: u8, work: impl FnOnce() -> T) -> T {
    struct InUse;
    impl Drop for InUse {
        fn drop(&mut self) {
            BYTES_IN_USE.store(0, Ordering::SeqCst);
        }
    }
    let _turn = TURN.lock();
    BYTES_IN_USE.store(bytes(log_n), Ordering::SeqCst);
    let _in_use = InUse;
    work()
}

/// Returns 128 * r * N bytes (RFC 7914), where `age` has r = 8.
fn bytes(log_n: u8) -> u64 {
    1024 << log_n
}

#[cfg(all(test, feature = "sealed"))]
mod tests {
    use super::{NoRoom, SCRYPT_SPARE_BYTES, TURN, bytes_in_use, check_room, in_turn};

    #[test]
    fn a_running_scrypt_is_counted_and_has_the_only_turn() {
        let seen = in_turn(18, || (bytes_in_use(), TURN.try_lock().is_none()));
        assert_eq!(seen, (256 << 20, true));
        let _turn = TURN.lock();
        assert_eq!(bytes_in_use(), 0);
    }

    #[test]
    fn there_is_room_only_with_free_memory_that_the_allocator_gives() {
        let needed = (1 << 20) + SCRYPT_SPARE_BYTES;
        assert_eq!(check_room(10, || Some(needed)), Ok(()));
        assert_eq!(check_room(10, || None), Ok(()));
        let free = needed - 1;
        assert_eq!(check_room(10, || Some(free)), Err(NoRoom::Free { needed, free }));
        // No address space has 2^62 bytes.
        assert!(matches!(check_room(52, || None), Err(NoRoom::Allocation(_))));
    }
}
