//! Takes slow work off the cluster's thread, so that a disk or a key delays no heartbeat.

use rustbalance_types::clock;
use tokio::task::JoinError;

/// Runs `work` on another thread. In virtual time it runs at once, since only this thread has the
/// test's clocks.
///
/// # Errors
/// If `work` has panicked, or the runtime is shutting down.
pub async fn run<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    if clock::simulated().is_some() {
        return Ok(work());
    }
    tokio::task::spawn_blocking(work).await
}
