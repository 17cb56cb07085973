//! A link whose TLS stream belongs to a task of ours, so that circuit engines can use it beside
//! arti. `rustbalance_circuit::link` decides which party a cell belongs to.
//!
//! ```text
//!   arti's reactor <--- LinkPipe: bytes, under a lock ----------.
//!   engine, core 0 <--- Port: batches, lock-free queues ---> LinkTask <--> TLS <--> socket
//!   engine, core 1 <--- Port -------------------------------'
//! ```
//!
//! The task runs on the core whose ring has the socket, and ends when the socket fails or arti
//! drops its end. Batches go back to their sender, so none is allocated for a cell.

mod pipe;
mod port;
mod task;

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crossbeam_queue::SegQueue;
use futures::io::{AsyncRead, AsyncWrite};
use futures::task::AtomicWaker;
use rustbalance_circuit::cell::Cell;

use self::pipe::PipeState;
pub(crate) use self::pipe::{LinkPipe, take_flushed_owner};
pub use self::port::LinkPort;
use self::port::PortQueues;
use self::task::LinkTask;
use crate::CoreId;

/// What the task of a link shares with arti and the engines.
pub struct SharedLink {
    /// The core of the task.
    owner: CoreId,
    /// From all ports to the task, in order. The ports and their batches bound it.
    messages: SegQueue<PortMessage>,
    task: AtomicWaker,
    /// Ports whose last message the task has not taken.
    ports: AtomicUsize,
    next_port: AtomicU32,
    /// Bytes from and to arti.
    pipe: Mutex<PipeState>,
    /// Set by arti when it has written or dropped its end; the task takes no lock without it.
    pipe_has_news: AtomicBool,
    /// Set by the task as it ends.
    is_closed: AtomicBool,
}

/// What a port, by its number, tells the task.
enum PortMessage {
    /// The port is new. With it, the range of the link's padding timer.
    Attach(u32, Arc<PortQueues>, (Duration, Duration)),
    Cells(u32, Vec<Cell>),
    /// The port is gone: its circuits are destroyed.
    Detach(u32),
}

impl std::fmt::Debug for SharedLink {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SharedLink")
    }
}

impl SharedLink {
    /// Share a stream on which no cell has gone yet. The caller spawns the task on `owner`.
    pub fn new<S: AsyncRead + AsyncWrite + Send + Unpin>(
        tls: S,
        owner: CoreId,
    ) -> (Arc<SharedLink>, LinkPipe, impl Future<Output = ()> + Send) {
        let link = Arc::new(SharedLink {
            owner,
            messages: SegQueue::new(),
            task: AtomicWaker::new(),
            ports: AtomicUsize::new(0),
            next_port: AtomicU32::new(0),
            pipe: Mutex::default(),
            pipe_has_news: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
        });
        let task = LinkTask::new(Arc::clone(&link), tls);
        (Arc::clone(&link), LinkPipe::new(link), task)
    }

    /// Whether the link has closed.
    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::SeqCst)
    }

    /// Give the task a message.
    fn tell(&self, message: PortMessage) {
        self.messages.push(message);
        self.task.wake();
    }
}

#[cfg(test)]
mod tests;
