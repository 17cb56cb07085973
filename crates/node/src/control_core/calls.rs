//! Carries the async calls of an embedding program to the control core. They run there as the
//! admin socket's requests do, so the program needs no particular runtime.

use futures::FutureExt as _;
use futures::future::BoxFuture;
use rustbalance_runtime as runtime;
use tokio::sync::{mpsc, oneshot};

use crate::admin_handler::AdminHandler;
use crate::error::{Error, ErrorKind};
use crate::limits;

type QueuedCall = Box<dyn FnOnce(&AdminHandler) -> BoxFuture<'static, ()> + Send>;

/// The program's end of the queue.
#[derive(Clone)]
pub(crate) struct CallSender(mpsc::Sender<QueuedCall>);

/// The control core's end of the queue.
pub(crate) struct CallReceiver(mpsc::Receiver<QueuedCall>);

pub(crate) fn queue() -> (CallSender, CallReceiver) {
    let (sender, receiver) = mpsc::channel(limits::CALLS_WAITING_MAX);
    (CallSender(sender), CallReceiver(receiver))
}

impl CallSender {
    /// Runs `work` on the control core, and returns its output. Once it is queued, the work runs to
    /// its end even if this future is dropped.
    ///
    /// # Errors
    /// If the control core ends first.
    pub(crate) async fn call<F>(
        &self,
        work: impl FnOnce(&AdminHandler) -> F + Send + 'static,
    ) -> Result<F::Output, Error>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let ended = || Error::new(ErrorKind::Busy, vec!["the services have ended".to_owned()]);
        let (reply, output) = oneshot::channel();
        let call: QueuedCall =
            Box::new(|handler| work(handler).map(|output| drop(reply.send(output))).boxed());
        self.0.send(call).await.map_err(|_| ended())?;
        output.await.map_err(|_| ended())
    }
}

impl CallReceiver {
    /// Starts each call as a task. Never returns.
    pub(crate) async fn serve(mut self, handler: &AdminHandler) {
        while let Some(call) = self.0.recv().await {
            runtime::spawn(call(handler));
        }
        std::future::pending().await
    }
}
