//! Tells an embedding program of changes. While the program has a reader, the control core compares
//! each status with the one before. So events and status cannot disagree, no data core does any
//! work for them, and a process without a reader pays nothing.
//!
//! ```text
//!   status --> EventStates --since--> one ring of events --> Events, one for each reader
//! ```

mod event;
mod states;

use std::collections::VecDeque;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::stream::{self, Stream, StreamExt as _};
use rustbalance_status::{FullStatus, RouletteLevel};
use rustbalance_types::sync::Mutex;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{Notify, broadcast};

pub use self::event::Event;
use self::states::EventStates;
use crate::limits::{EVENTS_POLL_MS, EVENTS_WAITING_MAX};

/// A reader of [`Event`]s, from [`Running::events`](crate::Running::events). It is a
/// [`Stream`].
///
/// The first events describe the present state, with the cluster's recent draws and swaps. Each
/// later event is a change. States are compared twice a second, so a shorter one may pass unseen.
///
/// The services never wait for a reader. One that falls 1,024 events behind gets
/// [`Event::Lagged`], and then the present state again.
pub struct Events(Pin<Box<dyn Stream<Item = Event> + Send + Sync>>);

/// The place of one reader in the events.
struct EventReader {
    source: Arc<EventSource>,
    /// The rest of the state at the time when `changes` began.
    present: VecDeque<Event>,
    changes: broadcast::Receiver<Event>,
}

/// Makes the events. The control core writes it, and any thread may subscribe.
#[derive(Default)]
pub(crate) struct EventSource {
    channel: Mutex<EventChannel>,
    has_new_reader: Notify,
}

#[derive(Default)]
enum EventChannel {
    /// There is no reader.
    #[default]
    Idle,
    /// `sent` has the states that the events so far amount to.
    Open { sender: broadcast::Sender<Event>, sent: EventStates },
    /// The services have ended.
    Closed,
}

impl Events {
    /// Wait for the next event; `None` once the services have ended. Cancel safe, and works on any
    /// runtime.
    pub async fn next(&mut self) -> Option<Event> {
        self.0.next().await
    }
}

impl Stream for Events {
    type Item = Event;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Event>> {
        self.0.as_mut().poll_next(cx)
    }
}

impl EventReader {
    async fn next(&mut self) -> Option<Event> {
        if let Some(event) = self.present.pop_front() {
            return Some(event);
        }
        match self.changes.recv().await {
            Ok(event) => Some(event),
            Err(RecvError::Lagged(overwritten)) => {
                let missed = overwritten + self.changes.len() as u64;
                *self = self.source.reader();
                Some(Event::Lagged { missed })
            }
            Err(RecvError::Closed) => None,
        }
    }
}

impl fmt::Debug for Events {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Events").finish_non_exhaustive()
    }
}

impl EventSource {
    pub(crate) fn subscribe(self: &Arc<Self>) -> Events {
        let next = |mut reader: EventReader| async move { Some((reader.next().await?, reader)) };
        Events(Box::pin(stream::unfold(self.reader(), next).fuse()))
    }

    fn reader(self: &Arc<Self>) -> EventReader {
        let mut channel = self.channel.lock();
        let mut present = VecDeque::new();
        let changes = match &*channel {
            EventChannel::Idle => {
                let (sender, changes) = broadcast::channel(EVENTS_WAITING_MAX);
                *channel = EventChannel::Open { sender, sent: EventStates::default() };
                self.has_new_reader.notify_one();
                changes
            }
            EventChannel::Open { sender, sent } => {
                present.extend(sent.since(&EventStates::default()));
                sender.subscribe()
            }
            EventChannel::Closed => broadcast::channel(1).1,
        };
        EventReader { source: Arc::clone(self), present, changes }
    }

    /// Sends the changes of `status` whenever there is a reader. Never returns.
    ///
    /// The status has Roulette's level only within a service, and a node has no service until it
    /// has received the keys. So the level comes from `roulette`.
    pub(crate) async fn run(
        &self,
        status: impl Fn() -> FullStatus,
        roulette: impl Fn() -> RouletteLevel,
    ) {
        loop {
            self.has_new_reader.notified().await;
            while matches!(*self.channel.lock(), EventChannel::Open { .. }) {
                self.send_changes(EventStates::of(&status(), roulette()));
                tokio::time::sleep(Duration::from_millis(EVENTS_POLL_MS)).await;
            }
        }
    }

    /// Ends every reader, once it has read the events that wait.
    pub(crate) fn close(&self) {
        *self.channel.lock() = EventChannel::Closed;
    }

    fn send_changes(&self, states: EventStates) {
        let mut channel = self.channel.lock();
        let EventChannel::Open { sender, sent } = &mut *channel else { return };
        for event in states.since(sent) {
            // Fails only without a reader.
            let _ = sender.send(event);
        }
        *sent = states;
        if sender.receiver_count() == 0 {
            *channel = EventChannel::Idle;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use rustbalance_status::NodeState;

    use super::{Arc, EVENTS_WAITING_MAX, Event, EventChannel, EventSource, EventStates, Events};

    fn node(name: &str, flooded: bool) -> Event {
        Event::Node { node: name.to_owned(), state: NodeState::Serving, flooded }
    }

    fn send(source: &EventSource, process: Vec<Event>) {
        source.send_changes(EventStates { process, ..EventStates::default() });
    }

    fn waiting(events: &mut Events) -> Vec<Event> {
        std::iter::from_fn(|| events.next().now_or_never()?).collect()
    }

    #[test]
    fn a_reader_gets_the_present_state_then_each_change_and_then_the_end() {
        let source = Arc::<EventSource>::default();
        let mut first = source.subscribe();
        let both = vec![node("a", false), node("b", false)];
        send(&source, both.clone());
        send(&source, both.clone());
        let mut second = source.subscribe();
        send(&source, vec![node("a", true)]);
        source.close();
        let changes = vec![Event::NodeGone { node: "b".to_owned() }, node("a", true)];
        for events in [&mut first, &mut second] {
            assert_eq!(waiting(events), [&both[..], &changes].concat());
            assert_eq!(events.next().now_or_never(), Some(None));
        }
        assert_eq!(source.subscribe().next().now_or_never(), Some(None));
    }

    #[test]
    fn a_slow_reader_learns_its_loss_and_the_present_state() {
        let source = Arc::<EventSource>::default();
        let mut events = source.subscribe();
        for round in 0..EVENTS_WAITING_MAX {
            send(&source, vec![node("calm", false), node("a", round % 2 == 1)]);
        }
        let lagged = Event::Lagged { missed: EVENTS_WAITING_MAX as u64 + 1 };
        assert_eq!(waiting(&mut events), [lagged, node("calm", false), node("a", true)]);
        drop(events);
        send(&source, Vec::new());
        assert!(matches!(*source.channel.lock(), EventChannel::Idle));
    }
}
