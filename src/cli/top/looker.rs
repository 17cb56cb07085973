//! Asks the service, on a thread of its own: an answer may take seconds, and keys shall not wait.
//!
//! ```text
//!   looker  -- looks, results of orders -->  loop of `top`  <-- signals --  signals
//!           <------- orders --------------
//! ```

use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use super::look::Look;
use super::view::TopEvent;
use crate::admin::client::{self, AskError};
use crate::admin::status::EventStatus;
use crate::admin::{BackendOrder, BackendRequest};

/// As many events as a screen has room for.
const EVENTS: u64 = 50;

/// What asks the service.
pub(super) struct Looker {
    /// The admin socket.
    socket: PathBuf,
    /// The number of the newest event so far.
    newest: u64,
}

impl Looker {
    /// It asks on this socket.
    pub(super) fn new(socket: &Path) -> Looker {
        Looker { socket: socket.to_owned(), newest: 0 }
    }

    /// Ask now.
    ///
    /// # Errors
    /// [`AskError`].
    pub(super) fn look(&mut self) -> Result<Look, AskError> {
        let status = client::status(&self.socket)?;
        // A service of an earlier version has none.
        let events = self.events().unwrap_or_default();
        Ok(Look { at: Instant::now(), status, events })
    }

    /// The newest events. None where the numbers have begun anew: the next look has them.
    fn events(&mut self) -> Result<Vec<EventStatus>, AskError> {
        let events = client::events(&self.socket, self.newest.saturating_sub(EVENTS))?;
        self.newest = events.last().map_or(0, |last| last.number);
        Ok(events)
    }

    /// Look every `every`, and at once after an order, until nothing listens any more.
    pub(super) fn run(
        mut self,
        every: Duration,
        orders: &Receiver<BackendRequest>,
        events: &SyncSender<TopEvent>,
    ) {
        loop {
            let begun = Instant::now();
            let look = self.look().map(Box::new).map_err(|error| error.to_string());
            if events.send(TopEvent::Look(look)).is_err() {
                return;
            }
            match orders.recv_timeout(every.saturating_sub(begun.elapsed())) {
                Ok(order) => {
                    if events.send(TopEvent::Ordered(self.order(&order))).is_err() {
                        return;
                    }
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    /// Have the service carry out an order; says what came of it.
    fn order(&self, request: &BackendRequest) -> Result<String, String> {
        client::order_backend(&self.socket, request).map_err(|error| error.to_string())?;
        let state = match request.order {
            BackendOrder::Ready => "gets streams",
            BackendOrder::Drain => "gets no new stream",
            BackendOrder::Maintenance => "gets no new stream and is not checked",
        };
        Ok(format!("{} {state}", request.address))
    }
}

/// A thread that looks, and the ways to and from it. It ends after its last answer once both are
/// dropped.
///
/// # Errors
/// When no thread can be started.
pub(super) fn start(
    looker: Looker,
    every: Duration,
    events: SyncSender<TopEvent>,
) -> std::io::Result<SyncSender<BackendRequest>> {
    let (order, orders) = sync_channel(1);
    let thread = std::thread::Builder::new().name("looker".to_owned());
    thread.spawn(move || looker.run(every, &orders, &events))?;
    Ok(order)
}
