//! Serves the control port's connections, which the crate `node` accepts. Limits their number and
//! the time for a login, passes each line to the connection's [`ControlSession`], and writes
//! replies and events. Runs on the control core, the thread that carries no client traffic.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rustbalance_types::repeats::Repeats;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{Instant, sleep, sleep_until};

use crate::controlled::Controlled;
use crate::event::ControlEvent;
use crate::limits::{
    CONTROL_CONNECTIONS_MAX, CONTROL_FAILED_LOGIN_MS, CONTROL_LOGIN_SECONDS_MAX,
    CONTROL_REMOVE_RETRY_MS,
};
use crate::lines::LineBuffer;
use crate::login::ControlSecrets;
use crate::reply::ControlReply;
use crate::session::{ControlSession, OnionOwners, Subscription};

/// The state that the connections of a control port share.
pub struct ControlServer<P> {
    process: P,
    /// Records which connection owns each added service.
    owners: OnionOwners,
    slots: Arc<Semaphore>,
    /// Connections so far; gives each connection its number.
    connections_total: AtomicU64,
    is_closed: watch::Sender<bool>,
    /// Rate limits for three warnings in the log; `say` returns `None` while one is suppressed.
    no_slot_warning: Repeats,
    failed_login_warning: Repeats,
    lost_events_warning: Repeats,
}

/// A permit for one open connection.
pub struct ConnectionSlot {
    _permit: OwnedSemaphorePermit,
}

impl<P: Controlled> ControlServer<P> {
    /// A server without a connection.
    pub fn new(process: P) -> ControlServer<P> {
        ControlServer {
            process,
            owners: OnionOwners::default(),
            slots: Arc::new(Semaphore::new(CONTROL_CONNECTIONS_MAX)),
            connections_total: AtomicU64::new(0),
            is_closed: watch::Sender::new(false),
            no_slot_warning: Repeats::new(),
            failed_login_warning: Repeats::new(),
            lost_events_warning: Repeats::new(),
        }
    }

    /// Wait until there is room for another connection.
    pub async fn slot(&self) -> ConnectionSlot {
        if self.slots.available_permits() == 0
            && let Some(repeats) = self.no_slot_warning.say()
        {
            tracing::warn!(
                "the control port has {CONTROL_CONNECTIONS_MAX} connections: others wait{repeats}"
            );
        }
        let permit = Arc::clone(&self.slots).acquire_owned().await;
        ConnectionSlot { _permit: permit.expect("the semaphore is never closed") }
    }

    /// Serve a connection until it ends. Then remove the services that it added without `Detach`.
    pub async fn serve(
        &self,
        slot: ConnectionSlot,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        secrets: &ControlSecrets,
    ) {
        let number = self.connections_total.fetch_add(1, Ordering::Relaxed);
        let mut session = ControlSession::new(&self.process, secrets, &self.owners, number);
        let last_reply = self.answer_lines(&mut session, stream).await;
        while !session.remove_owned_services().await {
            sleep(Duration::from_millis(CONTROL_REMOVE_RETRY_MS)).await;
        }
        // 515 is the code of a failed login.
        if last_reply.is_some_and(|reply| reply.text.starts_with("515")) {
            if let Some(repeats) = self.failed_login_warning.say() {
                tracing::warn!("a login at the control port has failed{repeats}");
            }
            sleep(Duration::from_millis(CONTROL_FAILED_LOGIN_MS)).await;
        }
        drop(slot);
    }

    /// Close every connection. A connection first finishes the command that it is carrying out.
    pub fn close(&self) {
        self.is_closed.send_replace(true);
    }

    /// Answer lines until the connection ends. If we close it after a reply, returns that reply.
    async fn answer_lines(
        &self,
        session: &mut ControlSession<'_, P>,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
    ) -> Option<ControlReply> {
        let login_deadline = Instant::now() + Duration::from_secs(CONTROL_LOGIN_SECONDS_MAX);
        let mut lines = LineBuffer::new();
        loop {
            let deadline = Some(login_deadline).filter(|_| !session.is_logged_in());
            let reply = if let Some(line) = lines.first_line() {
                let reply = session.answer(line).await;
                lines.remove_first_line();
                // One read may have brought thousands of commands: let other tasks run between
                // them.
                tokio::task::yield_now().await;
                reply
            } else if lines.free_space().is_empty() {
                ControlReply::line(500, "Line too long.").and_close()
            } else {
                tokio::select! {
                    () = self.until_closed(deadline) => return None,
                    event = self.next_event(session.events.as_mut()) => event.to_reply(),
                    read = stream.read(lines.free_space()) => {
                        lines.mark_filled(read.ok().filter(|count| *count > 0)?);
                        continue;
                    }
                }
            };
            tokio::select! {
                biased;
                // A script may send its commands and close without reading. The commands are still
                // carried out.
                _ = stream.write_all(reply.text.as_bytes()) => {}
                () = self.until_closed(deadline) => return None,
            }
            if reply.closes_connection {
                return Some(reply);
            }
        }
    }

    /// Resolves when the server is closed, or at the deadline.
    async fn until_closed(&self, deadline: Option<Instant>) {
        let mut is_closed = self.is_closed.subscribe();
        tokio::select! {
            _ = is_closed.wait_for(|is_closed| *is_closed) => {}
            () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {}
        }
    }

    /// Wait for the next event that the controller wants; never resolves if it wants none.
    async fn next_event(&self, mut subscription: Option<&mut Subscription>) -> ControlEvent {
        while let Some(Subscription { names, receiver }) = &mut subscription {
            match receiver.recv().await {
                Ok(event) if names.contains(&event.name()) => return event,
                Ok(_) => {}
                Err(RecvError::Lagged(lost)) => {
                    if let Some(repeats) = self.lost_events_warning.say() {
                        tracing::warn!("a slow controller has lost {lost} events{repeats}");
                    }
                }
                Err(RecvError::Closed) => break,
            }
        }
        std::future::pending().await
    }
}
