//! A link to a relay that arti and RustBalance's circuit engines share. Each data core has one
//! engine.
//!
//! Each link has a task, which runs on *the link's core*: the core whose io_uring has the socket.
//! The task ends when the socket fails or arti drops its end of the link.
//!
//! An engine attaches to the link through a [`LinkPort`] (a *port*), and sends its cells in
//! batches. A batch is encrypted in the engine's buffer, and io_uring sends it from there. The task
//! decrypts received records in io_uring's buffers, and gives each engine references to its cells.
//!
//! | sender | how its cells reach the `LinkConnection`, which writes to the socket |
//! |---|---|
//! | an engine on the link's core | a direct call |
//! | an engine on another core | a lock-free queue, which the link's task reads |
//! | arti's reactor | a buffer under a lock (the *pipe*), which the link's task reads |
//!
//! In a [hand-over](crate::handover), a process *inherits* the links of another one. It first sends
//! its cells through that process, and later takes over each link's socket and TLS state.

mod budget;
mod connection;
mod engine_queues;
mod pacing;
mod parties;
mod pipe;
mod port;
mod task;
#[cfg(test)]
pub(crate) mod tests;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use crossbeam_queue::SegQueue;
use futures::task::AtomicWaker;
use rustbalance_circuit::LinkPressure;
use rustbalance_runtime::{self as runtime, CoreId};
use rustbalance_types::sync::Mutex;

use self::budget::SendBudget;
pub(crate) use self::connection::LinkConnection;
use self::pipe::PipeState;
pub(crate) use self::pipe::{LinkPipe, take_last_flushed_core};
pub use self::port::LinkPort;
use self::task::LinkTask;
use crate::first_hop::RelayIdentity;
use crate::registry::links_to;
use crate::stream::{DialHold, LinkStream};
use crate::tls::TlsSession;

/// Set when an inherited link to a guard closes while the other process still has the link's
/// socket. The other process then dials the guard again, so this process must not. As long as the
/// stored `DialHold` exists, this process opens no connection to a guard.
pub(crate) type LostGuardLink = OnceLock<Option<DialHold>>;

/// The state that a link's task shares with arti and the engines.
pub struct SharedLink {
    /// The core that runs the task.
    owner: CoreId,
    /// The same as in the link's record.
    number: Option<u64>,
    /// The socket and its protocol state; `None` once the task has ended. Normally the `owner` core
    /// takes this lock. Other cores take it to attach an engine.
    ///
    /// Only the link's task may wake other tasks while holding this lock. On a core that is
    /// shutting down, a wake drops the woken task, and dropping the link's task takes this lock.
    connection: Mutex<Option<Box<LinkConnection>>>,
    /// Messages from the ports to the task, each with its port's number. The queue stays short,
    /// because the number of ports is limited, and each port has only a few *credits*. A port
    /// spends a credit to queue a batch, and the task returns the credit after sending the batch.
    messages: SegQueue<(u32, PortMessage)>,
    /// Bounds the bytes of downloads in `messages`.
    budget: SendBudget,
    /// The same as in the link's record.
    pressure: Arc<LinkPressure>,
    /// Wakes the link's task.
    task_waker: AtomicWaker,
    /// Bytes from and to arti.
    pipe: Mutex<PipeState>,
    /// The relay's identity, if the link is inherited and has not yet been given to arti to verify.
    pub(crate) unverified_relay: Mutex<Option<RelayIdentity>>,
    /// Set when arti has written to the pipe or dropped its end. The task looks in `pipe` for bytes
    /// to send only if this is set.
    pipe_changed: AtomicBool,
    /// Set by the task as it ends.
    is_closed: AtomicBool,
}

/// A message from a port to the task.
enum PortMessage {
    /// A batch to send. A port on the link's core uses this message only while the TLS state is
    /// being handed over. The number says how many bytes count towards the budget.
    Cells(Vec<u8>, usize),
    /// A port on the link's core has sent a batch directly. The port may send its next batch once
    /// the task has handled this message and returned the port's credit.
    SentDirectly,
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
    /// cells already queued for it before the task first runs. The task sets `lost_guard_link` if
    /// the link closes while the other process still has its socket.
    pub(crate) fn spawn(
        mut connection: LinkConnection,
        lost_guard_link: Weak<LostGuardLink>,
    ) -> Arc<SharedLink> {
        // The link's entry in the process's list of links, through which `find` looks it up.
        let link_entry = connection.stream.record();
        let inward = std::mem::take(&mut connection.parties.for_arti).into();
        let data_core = link_entry.as_ref().and_then(|entry| entry.data_core());
        let pressure = link_entry.as_ref().map(|entry| Arc::clone(entry.pressure()));
        let link = Arc::new(SharedLink {
            owner: data_core.map_or(CoreId::CONTROL, CoreId::data),
            number: link_entry.as_ref().map(|entry| entry.number),
            connection: Mutex::new(Some(Box::new(connection))),
            messages: SegQueue::new(),
            budget: SendBudget::default(),
            pressure: pressure.unwrap_or_default(),
            task_waker: AtomicWaker::new(),
            pipe: Mutex::new(PipeState { inward, ..PipeState::default() }),
            unverified_relay: Mutex::default(),
            pipe_changed: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
        });
        // If the spawn fails, the task is dropped, which closes the link.
        let task = LinkTask::new(Arc::clone(&link), lost_guard_link);
        match link_entry {
            Some(entry) => {
                let _ = entry.shared.set(link.clone());
                runtime::core::spawn_on(link.owner, task);
            }
            None => runtime::spawn(task),
        }
        link
    }

    /// Returns the newest open link to `relay` of the Tor stack with the number `stack`. A link is
    /// found only after arti has verified its relay.
    pub fn find(stack: u16, relay: &RelayIdentity) -> Option<Arc<SharedLink>> {
        let records = links_to(relay).into_iter().filter(|record| record.stack == stack);
        records.filter_map(|record| record.shared::<SharedLink>()).find(|link| !link.is_closed())
    }

    /// Returns the core that serves the link's clients; see [`crate::guard_homes`].
    pub fn home(&self) -> CoreId {
        self.number.and_then(crate::guard_homes::home_of_link).map_or(self.owner, CoreId::data)
    }

    /// Returns the record that all engines on the link share.
    pub fn pressure(&self) -> &Arc<LinkPressure> {
        &self.pressure
    }

    /// Runs `call` on the connection from any thread, and wakes the task. Returns `None` if the
    /// task has ended.
    pub(crate) fn with_connection<T>(
        &self,
        call: impl FnOnce(&mut LinkConnection) -> T,
    ) -> Option<T> {
        let returned = self.connection.lock().as_deref_mut().map(call);
        self.task_waker.wake();
        returned
    }

    fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::SeqCst)
    }
}
