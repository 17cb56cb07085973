//! Polls the service on a thread of its own, so that a slow answer does not delay key presses.
//!
//! The thread sends status samples to the event loop of `rustbalance top`. It also forwards the
//! user's backend commands, such as drain, to the service, and sends their results to the loop.

use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;

use rustbalance_admin::BackendRequest;
use rustbalance_admin::client::{self, AskError};
use rustbalance_admin::status::questions::effect_text;
use rustbalance_admin::status::{EventStatus, FullStatus};
use rustbalance_types::clock;

use super::sample::StatusSample;
use super::view::TopEvent;

/// How many past log events a poll asks for: enough to fill a screen.
const LOG_EVENTS_MAX: u64 = 50;

pub(super) struct StatusPoller {
    socket: PathBuf,
    /// The sequence number of the newest log event received so far.
    newest_event: u64,
}

impl StatusPoller {
    pub(super) fn new(socket: &Path) -> StatusPoller {
        StatusPoller { socket: socket.to_owned(), newest_event: 0 }
    }

    /// Fetches the status and the newest events.
    ///
    /// # Errors
    /// [`AskError`].
    pub(super) fn poll(&mut self) -> Result<StatusSample, AskError> {
        let FullStatus { process: status, extension, .. } = client::status(&self.socket)?;
        // An earlier version of the service has no event log.
        let events = self.fetch_log_events().unwrap_or_default();
        Ok(StatusSample { at: clock::now(), status, extension, events })
    }

    /// Fetches the newest log events. The list is empty if the service has begun to number its
    /// events anew, as after a restart. The next poll then gets the events.
    fn fetch_log_events(&mut self) -> Result<Vec<EventStatus>, AskError> {
        let events =
            client::events(&self.socket, self.newest_event.saturating_sub(LOG_EVENTS_MAX))?;
        self.newest_event = events.last().map_or(0, |last| last.number);
        Ok(events)
    }

    /// Polls once per `interval`, and also right after each command. Returns when `commands` or
    /// `events` is closed.
    fn run(
        mut self,
        interval: Duration,
        commands: &Receiver<BackendRequest>,
        events: &SyncSender<TopEvent>,
    ) {
        loop {
            let begun = clock::now();
            let sample = self.poll().map(Box::new).map_err(|error| error.to_string());
            if events.send(TopEvent::Polled(sample)).is_err() {
                return;
            }
            match commands.recv_timeout(interval.saturating_sub(clock::since(begun))) {
                Ok(command) => {
                    if events.send(TopEvent::CommandResult(self.send_command(&command))).is_err() {
                        return;
                    }
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    /// Sends a backend command to the service. Returns a message about the result.
    fn send_command(&self, request: &BackendRequest) -> Result<String, String> {
        client::order_backend(&self.socket, request).map_err(|error| error.to_string())?;
        Ok(format!("{} {}", request.address, effect_text(request.order)))
    }
}

/// Starts the polling thread, and returns the sender for backend commands. The thread ends once
/// that sender or the receiver of `events` is dropped.
///
/// # Errors
/// When no thread can be started.
pub(super) fn start(
    poller: StatusPoller,
    interval: Duration,
    events: SyncSender<TopEvent>,
) -> std::io::Result<SyncSender<BackendRequest>> {
    let (command_sender, commands) = sync_channel(1);
    let thread = std::thread::Builder::new().name("poller".to_owned());
    thread.spawn(move || poller.run(interval, &commands, &events))?;
    Ok(command_sender)
}
