//! Carries `rustbalance reload` and a controller's `SIGNAL RELOAD` to the binary, which knows its
//! configuration's files.

use rustbalance_admin::{AdminError, AdminErrorKind, ReloadAnswer};
use tokio::sync::{mpsc, oneshot};

/// The program that receives this reloads its configuration, and sends the result on it.
pub type ReloadRequest = oneshot::Sender<ReloadAnswer>;

/// The queue of requests; `None` in a program without a configuration file to reload.
pub(crate) type ReloadQueue = Option<mpsc::Sender<ReloadRequest>>;

/// Has the program reload. Fails if it takes no requests, or no longer does.
pub(crate) async fn request_reload(queue: &ReloadQueue) -> Result<ReloadAnswer, AdminError> {
    let (request, answer) = oneshot::channel();
    match queue {
        // A request that is dropped closes `answer`.
        Some(queue) => drop(queue.send(request).await),
        None => drop(request),
    }
    let text = "this process is ending, or its program reloads no file";
    answer.await.map_err(|_| AdminError::new(AdminErrorKind::Busy, text))
}
