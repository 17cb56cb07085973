//! A link that arti and the circuit engines share.
//!
//! | sender | path of its cells to the `LinkConnection`, which writes to the socket |
//! |---|---|
//! | an engine on the link's core | a direct call |
//! | an engine on another core | a lock-free queue, which the link's task reads |
//! | arti's reactor | a buffer under a lock, which the link's task reads |
//!
//! An engine attaches to the link through a [`LinkPort`], and sends its cells in batches. A batch
//! is encrypted in the engine's buffer, and the I/O ring sends it from there. The link's task
//! decrypts received records in the ring's buffers, and gives each engine references to its cells.
//! The task runs on the core whose ring has the socket, and ends when the socket fails or arti
//! drops its end.

mod connection;
mod parties;
mod pipe;
mod port;
mod task;
#[cfg(test)]
pub(crate) mod tests;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};

use crossbeam_queue::SegQueue;
use futures::task::AtomicWaker;
use rustbalance_runtime::first_hop::RelayIdentity;
use rustbalance_runtime::link_stream::{DialHold, LinkStream};
use rustbalance_runtime::{self as runtime, CoreId, link_record};

pub(crate) use self::connection::LinkConnection;
use self::pipe::PipeState;
pub(crate) use self::pipe::{LinkPipe, take_last_flushed_core};
pub use self::port::LinkPort;
use self::task::LinkTask;
use crate::tls::TlsSession;

/// Set when an inherited link to a guard closes while the old process still has its socket. The old
/// process then dials the guard again, and the `DialHold` keeps this process from doing so too.
pub(crate) type LostGuardLink = OnceLock<Option<DialHold>>;

/// The state that a link's task shares with arti and the engines.
pub struct SharedLink {
    /// The core that runs the task.
    owner: CoreId,
    /// Locked by the `owner` core, and by other cores to attach an engine. `None` once the task has
    /// ended. Only the task may wake other tasks while it holds this lock: on a core that is
    /// shutting down, a wake drops the woken task.
    connection: Mutex<Option<Box<LinkConnection>>>,
    /// Messages from the ports to the task, each with its port's number. The queue is bounded:
    /// there are few ports, and each queued batch costs its port one of a few *credits*.
    messages: SegQueue<(u32, PortMessage)>,
    /// Wakes the link's task.
    task: AtomicWaker,
    /// Bytes from and to arti.
    pipe: Mutex<PipeState>,
    /// The relay's identity, while an inherited link has not yet been given to arti.
    pub(crate) unverified_relay: Mutex<Option<RelayIdentity>>,
    /// Set by arti when it has written or dropped its end. The task locks `pipe` for sending only
    /// if this is set.
    pipe_changed: AtomicBool,
    /// Set by the task as it ends.
    is_closed: AtomicBool,
}

/// A message from a port to the task.
enum PortMessage {
    /// A batch to send: from another core, or from the link's core during a hand-over of the TLS
    /// state.
    Cells(Vec<u8>),
    /// A port on the link's core has sent a batch directly. It may send the next batch once the
    /// task has handled this message and returned the credit.
    Written,
    /// The port was dropped, so its circuits must be destroyed.
    Detach,
}

impl SharedLink {
    /// Creates a link right after its TLS handshake, and spawns its task.
    pub(crate) fn start(
        stream: LinkStream,
        session: TlsSession,
        certificate: Vec<u8>,
    ) -> Arc<SharedLink> {
        SharedLink::spawn(LinkConnection::new(stream, Some(session), certificate), Weak::new())
    }

    /// Creates a link from a new or inherited connection, and spawns its task. arti can read the
    /// cells already queued for it before the task first runs.
    pub(crate) fn spawn(
        mut connection: LinkConnection,
        lost: Weak<LostGuardLink>,
    ) -> Arc<SharedLink> {
        let record = connection.stream.record();
        let inward = std::mem::take(&mut connection.parties.for_arti).into();
        let data_core = record.as_ref().and_then(|record| record.data_core());
        let link = Arc::new(SharedLink {
            owner: data_core.map_or(CoreId::CONTROL, CoreId::data),
            connection: Mutex::new(Some(Box::new(connection))),
            messages: SegQueue::new(),
            task: AtomicWaker::new(),
            pipe: Mutex::new(PipeState { inward, ..PipeState::default() }),
            unverified_relay: Mutex::default(),
            pipe_changed: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
        });
        // If the spawn fails, the task is dropped, which closes the link.
        let task = LinkTask::new(Arc::clone(&link), lost);
        match record {
            Some(record) => {
                link_record::set_shared(&record, link.clone());
                runtime::core::spawn_on(link.owner, task);
            }
            None => runtime::spawn(task),
        }
        link
    }

    /// Returns the newest open link of a stack to this relay, once arti has accepted the relay.
    pub fn find(stack: u16, relay: &RelayIdentity) -> Option<Arc<SharedLink>> {
        link_record::shared_links::<SharedLink>(stack, relay).find(|link| !link.is_closed())
    }

    /// Returns the core that reads and writes the link's socket.
    pub fn owner(&self) -> CoreId {
        self.owner
    }

    /// Runs `call` on the connection from any thread, and wakes the task. Returns `None` if the
    /// task has ended.
    pub(crate) fn with_connection<T>(
        &self,
        call: impl FnOnce(&mut LinkConnection) -> T,
    ) -> Option<T> {
        let returned = self.connection().as_deref_mut().map(call);
        self.task.wake();
        returned
    }

    fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::SeqCst)
    }

    fn connection(&self) -> MutexGuard<'_, Option<Box<LinkConnection>>> {
        self.connection.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
