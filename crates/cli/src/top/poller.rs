//! Polls the service on a thread of its own, so that a slow answer does not delay key presses.
//!
//! The thread sends status samples to the event loop of `rustbalance top`. It also forwards the
//! user's commands, such as drain, to the service, and sends their results to the loop.

use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use rustbalance_admin::client::{self, AskError};
use rustbalance_admin::limits::LISTED_CIRCUITS_DEFAULT;
use rustbalance_admin::traffic::BusyCircuit;
use rustbalance_status::EventStatus;
use rustbalance_types::clock;

use super::command::TopCommand;
use super::sample::StatusSample;
use super::view::TopEvent;

/// How many past log events a poll asks for: enough to fill a screen.
const LOG_EVENTS_MAX: u64 = 50;

/// The time between two lists of circuits. For each list the service reads all its circuits.
const CIRCUITS_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct StatusPoller {
    socket: PathBuf,
    /// The sequence number of the newest log event received so far.
    newest_event: u64,
    /// The busiest circuits at `listed_at`.
    circuits: Vec<BusyCircuit>,
    listed_at: Option<Instant>,
}

impl StatusPoller {
    pub(super) fn new(socket: &Path) -> StatusPoller {
        StatusPoller {
            socket: socket.to_owned(),
            newest_event: 0,
            circuits: Vec::new(),
            listed_at: None,
        }
    }

    /// Fetches the status and the newest events.
    ///
    /// # Errors
    /// [`AskError`].
    pub(super) fn poll(&mut self) -> Result<StatusSample, AskError> {
        let status = client::status(&self.socket)?;
        let events = self.fetch_log_events().unwrap_or_default();
        if self.listed_at.is_none_or(|at| clock::since(at) >= CIRCUITS_INTERVAL) {
            self.listed_at = Some(clock::now());
            self.circuits =
                client::busiest_circuits(&self.socket, LISTED_CIRCUITS_DEFAULT).unwrap_or_default();
        }
        let circuits = self.circuits.clone();
        Ok(StatusSample { at: clock::now(), status, events, circuits })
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
        commands: &Receiver<TopCommand>,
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
                    self.listed_at = None;
                    let result = command.send(&self.socket).map_err(|error| error.to_string());
                    if events.send(TopEvent::CommandResult(result)).is_err() {
                        return;
                    }
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }
}

/// Starts the polling thread, and returns the sender for commands. The thread ends once
/// that sender or the receiver of `events` is dropped.
///
/// # Errors
/// When no thread can be started.
pub(super) fn start(
    poller: StatusPoller,
    interval: Duration,
    events: SyncSender<TopEvent>,
) -> std::io::Result<SyncSender<TopCommand>> {
    let (command_sender, commands) = sync_channel(1);
    let thread = std::thread::Builder::new().name("poller".to_owned());
    thread.spawn(move || poller.run(interval, &commands, &events))?;
    Ok(command_sender)
}
