//! Carries `rustbalance reload` and a controller's `SIGNAL RELOAD` to the binary, which knows its
//! configuration's files.

use rustbalance_admin::ReloadAnswer;
use tokio::sync::{mpsc, oneshot};

/// The program that receives this reloads its configuration, and sends the result on it.
pub type ReloadRequest = oneshot::Sender<ReloadAnswer>;

/// The queue of requests; `None` in a program without a configuration file to reload.
pub(crate) type ReloadQueue = Option<mpsc::Sender<ReloadRequest>>;

/// Has the program reload. Returns `None` if it takes no requests, or no longer does.
pub(crate) async fn request_reload(queue: ReloadQueue) -> Option<ReloadAnswer> {
    let (request, answer) = oneshot::channel();
    queue?.send(request).await.ok()?;
    answer.await.ok()
}
