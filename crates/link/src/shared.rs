//! A link that arti and the circuit engines share.
//!
//! ```text
//!   engine, the link's core --- seals its batch itself ----------.
//!   engine, another core ------ batches, a lock-free queue --.   v
//!   arti's reactor ------------ bytes, under a lock ------> task --> LinkConnection --> socket
//! ```
//!
//! A batch is sealed where the engine has written it, and the ring sends it from there. The task
//! opens received records where the ring has put them, and gives each engine references to its
//! cells. It runs on the core whose ring has the socket, and ends when the socket fails or arti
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
pub(crate) use self::pipe::{LinkPipe, take_flushed_owner};
pub use self::port::LinkPort;
use self::task::LinkTask;
use crate::tls::TlsSession;

/// Set once an inherited link to a guard has ended in the old process, which dials the guard again.
pub(crate) type LostLink = OnceLock<Option<DialHold>>;

/// What the task of a link shares with arti and the engines.
pub struct SharedLink {
    /// The core of the task.
    owner: CoreId,
    /// Locked by that core, and by another to attach a party. `None` once the task has ended.
    /// Only the task wakes others under this lock: on a core that ends, a wake drops its task.
    connection: Mutex<Option<Box<LinkConnection>>>,
    /// From all ports to the task, in order. The ports and their credits bound it.
    messages: SegQueue<(u32, PortMessage)>,
    task: AtomicWaker,
    /// Bytes from and to arti.
    pipe: Mutex<PipeState>,
    /// The relay of an inherited link, until arti is given the link.
    pub(crate) unverified: Mutex<Option<RelayIdentity>>,
    /// Set by arti when it has written or dropped its end; the task takes no lock without it.
    pipe_has_news: AtomicBool,
    /// Set by the task as it ends.
    is_closed: AtomicBool,
}

/// What a port tells the task.
enum PortMessage {
    /// A batch from another core, or one that waits for the TLS state.
    Cells(Vec<u8>),
    /// The port on the link's core has written a batch, and waits for its next turn.
    Written,
    /// The port is gone: its circuits are destroyed.
    Detach,
}

impl SharedLink {
    /// Share a connection on which no cell has gone yet, and spawn its task.
    pub(crate) fn start(
        stream: LinkStream,
        session: TlsSession,
        certificate: Vec<u8>,
    ) -> Arc<SharedLink> {
        SharedLink::spawn(LinkConnection::new(stream, Some(session), certificate), Weak::new())
    }

    /// Share any connection. arti can read its waiting cells before the task has run.
    pub(crate) fn spawn(mut connection: LinkConnection, lost: Weak<LostLink>) -> Arc<SharedLink> {
        let record = connection.stream.record();
        let inward = std::mem::take(&mut connection.parties.arti).into();
        let data_core = record.as_ref().and_then(|record| record.data_core());
        let link = Arc::new(SharedLink {
            owner: data_core.map_or(CoreId::CONTROL, CoreId::data),
            connection: Mutex::new(Some(Box::new(connection))),
            messages: SegQueue::new(),
            task: AtomicWaker::new(),
            pipe: Mutex::new(PipeState { inward, ..PipeState::default() }),
            unverified: Mutex::default(),
            pipe_has_news: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
        });
        // A task that is not spawned closes the link as it is dropped.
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

    /// Read or change the connection from any thread, and wake the task; `None` once it has ended.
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
