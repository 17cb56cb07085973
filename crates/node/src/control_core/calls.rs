//! Carries the async calls of an embedding program to the control core. They run there as the
//! admin socket's requests do, so the program needs no particular runtime.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use rustbalance_admin::Administered;
use rustbalance_runtime as runtime;
use tokio::sync::{mpsc, oneshot};

use crate::error::{Error, ErrorKind};
use crate::limits;

type QueuedCall = Box<dyn FnOnce(Arc<dyn Administered>) -> BoxFuture<'static, ()> + Send>;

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
        work: impl FnOnce(Arc<dyn Administered>) -> F + Send + 'static,
    ) -> Result<F::Output, Error>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let ended = || Error::new(ErrorKind::Busy, vec!["the services have ended".to_owned()]);
        let (reply, output) = oneshot::channel();
        let call: QueuedCall =
            Box::new(|process| work(process).map(|output| drop(reply.send(output))).boxed());
        self.0.send(call).await.map_err(|_| ended())?;
        output.await.map_err(|_| ended())
    }
}

impl CallReceiver {
    /// Starts each call as a task. Never returns.
    pub(crate) async fn serve(mut self, process: Arc<dyn Administered>) {
        while let Some(call) = self.0.recv().await {
            runtime::spawn(call(Arc::clone(&process)));
        }
        std::future::pending().await
    }
}
