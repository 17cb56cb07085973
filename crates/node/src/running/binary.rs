//! What only the `rustbalance` binary asks of a [`Running`].

use std::os::fd::OwnedFd;
use std::time::Duration;

use futures::channel::oneshot;
use rustbalance_runtime as runtime;
use rustbalance_types::clock;

use super::Running;
use crate::error::Error;
use crate::notice::Notice;

/// Does what a failed [`Running::reconfigure`] does, for a configuration that cannot be read
/// because of these `problems`.
pub fn refuse_reload(running: &Running, problems: &[String], notify: impl FnMut(Notice)) {
    running.components.note_failed_reload(&Error::config(problems.to_vec()));
    running.components.revoke_withdrawn_clients(None, notify);
}

/// Send a small task to each core, and return the thread names of the cores that do not run it
/// within `timeout`. A core that has died is not listed, since it is restarted.
pub async fn stuck_cores(running: &Running, timeout: Duration) -> Vec<String> {
    let pings: Vec<_> = running
        .components
        .cores
        .group
        .cores()
        .into_iter()
        .map(|core| {
            let (sender, receiver) = oneshot::channel();
            // A core that ends meanwhile drops the sender, and does not count as stuck.
            core.spawn(async move {
                let _ = sender.send(());
            });
            (core.id(), receiver)
        })
        .collect();
    let deadline = clock::now() + timeout;
    let mut stuck = Vec::new();
    for (core, mut receiver) in pings {
        let remaining = deadline.saturating_duration_since(clock::now());
        if runtime::timeout(remaining, &mut receiver).await.is_err()
            && receiver.try_recv() == Ok(None)
        {
            stuck.push(core.to_string());
        }
    }
    stuck
}

/// Whether another node of the cluster may be about to open keys that are locked since the
/// start. Is `false` after a minute at the latest.
pub fn expects_keys(running: &Running) -> bool {
    running.components.cluster.expects_keys()
}

/// Returns a file descriptor that passes the decrypted keys to the new process of an upgrade
/// (`Unlocker::with_inherited`); `None` if no sealed key is open. Any process that has the
/// descriptor can read the keys.
///
/// # Errors
/// The operating system's error.
pub fn open_keys(running: &Running) -> std::io::Result<Option<OwnedFd>> {
    let vault = &running.components.vault;
    // While this guard lives, the operator cannot lock the keys.
    let key_locks = vault.lock_count();
    running.control.lifecycle.update(|machine| machine.keys_exported(*key_locks));
    vault.unlocker().hand_over()
}
