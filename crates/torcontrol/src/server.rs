//! Serves the control port's connections, which the crate `node` accepts. Limits their number and
//! the time for a login, passes each line to the connection's [`ControlSession`], and writes
//! replies and events. Runs on the control core.
//!
//! A server can *pause* its connections and export their state. The server of another process then
//! *adopts* and resumes them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rustbalance_types::clock;
use rustbalance_types::repeats::Repeats;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{Instant, sleep, sleep_until};
use zeroize::Zeroizing;

use crate::controlled::Controlled;
use crate::event::{ControlEvent, event_names};
use crate::limits::{
    CONTROL_CONNECTIONS_MAX, CONTROL_FAILED_LOGIN_MS, CONTROL_LOGIN_SECONDS_MAX, CONTROL_RETRY_MS,
    CONTROL_UNSENT_BYTES_MAX,
};
use crate::lines::LineBuffer;
use crate::login::{ControlSecrets, LoginMethod};
use crate::paused::PausedSession;
use crate::reply::ControlReply;
use crate::session::{ControlSession, OnionOwners, Subscription};

/// The placeholder owner of a service that was inherited from another process. The real owner
/// replaces it when that connection is adopted.
const UNCLAIMED: u64 = u64::MAX;

/// The state that the connections of a control port share.
pub struct ControlServer<P> {
    process: P,
    /// Records which connection owns each added service.
    owners: OnionOwners,
    slots: Arc<Semaphore>,
    /// The number of connections so far, which is also the next connection's ID.
    connections_total: AtomicU64,
    is_paused: watch::Sender<bool>,
    /// Rate limits for three warnings in the log; `say` returns `None` while one is suppressed.
    no_slot_warning: Repeats,
    failed_login_warning: Repeats,
    lost_events_warning: Repeats,
}

/// A permit for one open connection.
pub struct ConnectionSlot {
    _permit: OwnedSemaphorePermit,
}

/// A connection of another process, for [`ControlServer::resume`].
pub struct AdoptedConnection {
    number: u64,
    method: LoginMethod,
    events: Option<Subscription>,
    buffers: ConnectionBuffers,
}

/// The bytes of a connection that were not answered or not sent yet.
struct ConnectionBuffers {
    lines: LineBuffer,
    /// The reply that is being sent.
    reply: Zeroizing<Vec<u8>>,
    sent_bytes: usize,
}

/// Why the server has stopped answering a connection.
enum ConnectionEnd {
    Closed,
    FailedLogin,
    Paused,
}

impl ConnectionBuffers {
    fn new() -> ConnectionBuffers {
        ConnectionBuffers { lines: LineBuffer::new(), reply: Zeroizing::default(), sent_bytes: 0 }
    }

    fn unsent(&self) -> &[u8] {
        &self.reply[self.sent_bytes..]
    }
}

impl<P: Controlled> ControlServer<P> {
    /// Creates a server without connections. `process` may have inherited services that belong to
    /// connections of another process. These services have no owner until [`ControlServer::adopt`]
    /// takes over their connections.
    pub fn new(process: P) -> ControlServer<P> {
        let owners = OnionOwners::default();
        let inherited = process.added().into_iter().filter(|service| !service.is_detached);
        owners.lock().extend(inherited.map(|service| (service.address, UNCLAIMED)));
        ControlServer {
            process,
            owners,
            slots: Arc::new(Semaphore::new(CONTROL_CONNECTIONS_MAX)),
            connections_total: AtomicU64::new(0),
            is_paused: watch::Sender::new(false),
            no_slot_warning: Repeats::new(),
            failed_login_warning: Repeats::new(),
            lost_events_warning: Repeats::new(),
        }
    }

    /// Wait until there is room for another connection.
    pub async fn slot(&self) -> ConnectionSlot {
        if self.slots.available_permits() == 0
            && let Some(repeats) = self.no_slot_warning.allow()
        {
            tracing::warn!(
                "the control port has {CONTROL_CONNECTIONS_MAX} connections: others wait{repeats}"
            );
        }
        let permit = Arc::clone(&self.slots).acquire_owned().await;
        ConnectionSlot { _permit: permit.expect("the semaphore is never closed") }
    }

    /// Serve a connection until it ends. Then remove the services that it added without `Detach`.
    /// If the connection pauses instead, returns its state for [`ControlServer::adopt`].
    pub async fn serve(
        &self,
        slot: ConnectionSlot,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        secrets: &ControlSecrets,
    ) -> Option<Zeroizing<Vec<u8>>> {
        let number = self.connections_total.fetch_add(1, Ordering::Relaxed);
        let session = ControlSession::new(&self.process, secrets, &self.owners, number);
        self.run(slot, stream, session, ConnectionBuffers::new()).await
    }

    /// Pause every connection once it has logged in, and has finished the command that it is
    /// carrying out.
    pub fn pause(&self) {
        self.is_paused.send_replace(true);
    }

    /// Take over a connection that another process has paused, with its services. The controller
    /// first gets those of the `missed` events that it wants. Returns `None` for a malformed state.
    pub fn adopt(&self, state: &[u8], missed: &[ControlEvent]) -> Option<AdoptedConnection> {
        let (session, unanswered, unsent) = PausedSession::decode(state)?;
        let mut buffers = ConnectionBuffers::new();
        buffers.lines.free_space().get_mut(..unanswered.len())?.copy_from_slice(unanswered);
        buffers.lines.mark_filled(unanswered.len());
        let is_wanted = |name: &&str| session.events.iter().any(|wanted| wanted == name);
        let missed = missed.iter().filter(|event| is_wanted(&event.name()));
        let missed = String::from_iter(missed.map(|event| event.to_reply().text.to_string()));
        buffers.reply = Zeroizing::new([unsent, missed.as_bytes()].concat());
        let names = Vec::from_iter(event_names().filter(is_wanted));
        let events =
            (!names.is_empty()).then(|| Subscription { names, receiver: self.process.events() });
        let number = self.connections_total.fetch_add(1, Ordering::Relaxed);
        for (address, owner) in self.owners.lock().iter_mut() {
            if *owner == UNCLAIMED && session.services.contains(&address.to_string()) {
                *owner = number;
            }
        }
        Some(AdoptedConnection { number, method: session.method, events, buffers })
    }

    /// As [`ControlServer::serve`], for an adopted connection.
    pub async fn resume(
        &self,
        slot: ConnectionSlot,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        secrets: &ControlSecrets,
        AdoptedConnection { number, method, events, buffers }: AdoptedConnection,
    ) -> Option<Zeroizing<Vec<u8>>> {
        let mut session = ControlSession::new(&self.process, secrets, &self.owners, number);
        session.resume(method, events);
        self.run(slot, stream, session, buffers).await
    }

    /// Remove the inherited services whose connections were not adopted.
    pub async fn remove_unclaimed_services(&self, secrets: &ControlSecrets) {
        let session = ControlSession::new(&self.process, secrets, &self.owners, UNCLAIMED);
        let count = session.owned_services().len();
        if count > 0 {
            tracing::warn!("{count} added services end: their controllers' connections are gone");
        }
        self.remove_services(&session).await;
    }

    async fn run(
        &self,
        slot: ConnectionSlot,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
        mut session: ControlSession<'_, P>,
        mut buffers: ConnectionBuffers,
    ) -> Option<Zeroizing<Vec<u8>>> {
        let ending = self.answer_lines(&mut session, &mut stream, &mut buffers).await;
        if matches!(ending, ConnectionEnd::Paused) {
            let paused = session.to_paused()?;
            return Some(paused.encode(buffers.lines.unanswered(), buffers.unsent()));
        }
        // Fails if the controller has closed the connection.
        let _ = stream.shutdown().await;
        self.remove_services(&session).await;
        if matches!(ending, ConnectionEnd::FailedLogin) {
            if let Some(repeats) = self.failed_login_warning.allow() {
                tracing::warn!("a login at the control port has failed{repeats}");
            }
            sleep(Duration::from_millis(CONTROL_FAILED_LOGIN_MS)).await;
        }
        drop(slot);
        None
    }

    /// Remove the services that end with `session`. This waits while the services are frozen. It
    /// gives up once the server is paused: the other process then removes them, since no connection
    /// claims them there.
    async fn remove_services(&self, session: &ControlSession<'_, P>) {
        while !*self.is_paused.borrow() && !session.remove_owned_services().await {
            sleep(Duration::from_millis(CONTROL_RETRY_MS)).await;
        }
    }

    /// Answer lines until the connection ends or pauses.
    async fn answer_lines(
        &self,
        session: &mut ControlSession<'_, P>,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        buffers: &mut ConnectionBuffers,
    ) -> ConnectionEnd {
        let login_deadline =
            Instant::from_std(clock::now()) + Duration::from_secs(CONTROL_LOGIN_SECONDS_MAX);
        // Set by a reply that closes the connection. The loop ends once that reply is sent.
        let mut ending = None;
        loop {
            let is_logged_in = session.is_logged_in();
            let can_pause = session.can_pause()
                && ending.is_none()
                && buffers.unsent().len() <= CONTROL_UNSENT_BYTES_MAX;
            let interrupted = async {
                tokio::select! {
                    () = sleep_until(login_deadline), if !is_logged_in => ConnectionEnd::Closed,
                    () = self.until_paused(), if can_pause => ConnectionEnd::Paused,
                    else => std::future::pending().await,
                }
            };
            if !buffers.unsent().is_empty() {
                let sent = tokio::select! {
                    biased;
                    sent = stream.write(buffers.unsent()) => sent.ok().filter(|count| *count > 0),
                    ending = interrupted => return ending,
                };
                // If the write has failed, discard the reply and go on. A script may send its
                // commands and close without reading, and its commands must still be carried out.
                buffers.sent_bytes += sent.unwrap_or(buffers.unsent().len());
                continue;
            }
            buffers.reply = Zeroizing::default();
            buffers.sent_bytes = 0;
            if let Some(ending) = ending {
                return ending;
            }
            if can_pause && *self.is_paused.borrow() {
                return ConnectionEnd::Paused;
            }
            let lines = &mut buffers.lines;
            let mut reply = if let Some(line) = lines.first_line() {
                let Some(reply) = session.answer(line).await else {
                    sleep(Duration::from_millis(CONTROL_RETRY_MS)).await;
                    continue;
                };
                lines.remove_first_line();
                // One read may have brought thousands of commands: let other tasks run between
                // them.
                tokio::task::yield_now().await;
                reply
            } else if lines.free_space().is_empty() {
                ControlReply::line(500, "Line too long.").and_close()
            } else {
                tokio::select! {
                    ending = interrupted => return ending,
                    event = self.next_event(session.events.as_mut()) => event.to_reply(),
                    read = stream.read(lines.free_space()) => {
                        let Ok(count @ 1..) = read else { return ConnectionEnd::Closed };
                        lines.mark_filled(count);
                        continue;
                    }
                }
            };
            // 515 is the code of a failed login.
            ending = reply.closes_connection.then(|| {
                let has_failed = reply.code == Some(515);
                if has_failed { ConnectionEnd::FailedLogin } else { ConnectionEnd::Closed }
            });
            buffers.reply = Zeroizing::new(std::mem::take(&mut *reply.text).into_bytes());
        }
    }

    async fn until_paused(&self) {
        // Cannot fail: `self` holds the sender.
        let _ = self.is_paused.subscribe().wait_for(|is_paused| *is_paused).await;
    }

    /// Wait for the next event that the controller wants; never resolves if it wants none.
    async fn next_event(&self, mut subscription: Option<&mut Subscription>) -> ControlEvent {
        while let Some(Subscription { names, receiver }) = &mut subscription {
            match receiver.recv().await {
                Ok(event) if names.contains(&event.name()) => return event,
                Ok(_) => {}
                Err(RecvError::Lagged(lost)) => {
                    if let Some(repeats) = self.lost_events_warning.allow() {
                        tracing::warn!("a slow controller has lost {lost} events{repeats}");
                    }
                }
                Err(RecvError::Closed) => break,
            }
        }
        std::future::pending().await
    }
}
