//! A core's engine, joined with links, timers and wakers.
//!
//! Circuits and streams call the engine directly, under a lock that no other core takes. One task
//! moves batches between the engine and its ports, after the streams that were woken together have
//! written.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use crossbeam_queue::SegQueue;
use futures::task::AtomicWaker;
use rustbalance_circuit::crypto::Backend;
use rustbalance_circuit::{CircuitKey, Engine, Event, LinkKey, StreamKey};

use super::EngineCounts;
use super::circuit::CircuitNews;
use crate::limits;
use crate::runtime::shared_link::{LinkPort, SharedLink};
use crate::runtime::{self, Sleep, time};

thread_local! {
    /// An empty vector for the wakers of one call.
    static WOKEN: Cell<Vec<Waker>> = const { Cell::new(Vec::new()) };
}

/// The engine of one core. Its task ends, and its circuits are destroyed, with the last reference.
pub(super) struct EngineDriver(Mutex<DrivenEngine>);

/// What is under the lock.
pub(super) struct DrivenEngine {
    /// The engine.
    pub(super) engine: Engine,
    /// Its links.
    ports: BTreeMap<LinkKey, (LinkPort, Waker)>,
    /// Those of them that have news.
    ready: Arc<ReadyPorts>,
    /// Where each open circuit's events go, by its index.
    circuits: Vec<Option<Arc<CircuitNews>>>,
    /// The tasks that wait to read and to write each stream, by its index.
    streams: Vec<[Option<Waker>; 2]>,
    /// The engine's task, while it sleeps.
    task: Option<Waker>,
    /// The deadline that the task knows.
    deadline: Option<Instant>,
    /// The stack's counts.
    counts: Arc<EngineCounts>,
}

/// The ports that their links have woken. Only these are read, however many there are.
#[derive(Default)]
struct ReadyPorts {
    /// Each at most once.
    queue: SegQueue<Arc<PortWaker>>,
    /// The engine's task.
    task: AtomicWaker,
}

/// The waker of one port.
struct PortWaker {
    /// The engine's name of its link.
    link: LinkKey,
    /// Whether it is in the queue.
    is_queued: AtomicBool,
    /// The queue.
    ready: Weak<ReadyPorts>,
}

impl Wake for PortWaker {
    fn wake(self: Arc<Self>) {
        if !self.is_queued.swap(true, Ordering::AcqRel)
            && let Some(ready) = self.ready.upgrade()
        {
            ready.queue.push(self);
            ready.task.wake();
        }
    }
}

/// Which task of a stream waits.
#[derive(Clone, Copy)]
pub(super) enum StreamSide {
    /// That which reads.
    Reader,
    /// That which writes.
    Writer,
}

impl EngineDriver {
    /// Start an engine on the calling core.
    pub(super) fn start(counts: Arc<EngineCounts>, memory_bytes_max: usize) -> Arc<EngineDriver> {
        let driver = Arc::new(EngineDriver(Mutex::new(DrivenEngine {
            engine: Engine::new(Backend::detect(), rand::random(), memory_bytes_max),
            ports: BTreeMap::new(),
            ready: Arc::default(),
            circuits: Vec::new(),
            streams: Vec::new(),
            task: None,
            deadline: None,
            counts,
        })));
        let (weak, mut timer) = (Arc::downgrade(&driver), None);
        runtime::spawn(poll_fn(move |cx| EngineDriver::poll(&weak, &mut timer, cx)));
        driver
    }

    /// Call the engine, and wake the tasks that have something to do then.
    pub(super) fn with<T>(&self, call: impl FnOnce(&mut DrivenEngine) -> T) -> T {
        self.locked(|state, woken| {
            let returned = call(state);
            state.dispatch(woken);
            if state.engine.has_links_to_poll() || state.engine.next_deadline() != state.deadline {
                woken.extend(state.task.take());
            }
            returned
        })
    }

    /// Take a link on, until [`Self::detach`]; `None` if the link takes no further engine.
    pub(super) fn attach(
        &self,
        link: &Arc<SharedLink>,
        padding: (Duration, Duration),
    ) -> Option<LinkKey> {
        self.locked(|state, woken| {
            let (port, link) = (LinkPort::attach(link, padding)?, state.engine.add_link());
            let (is_queued, ready) = (AtomicBool::new(false), Arc::downgrade(&state.ready));
            let waker = Waker::from(Arc::new(PortWaker { link, is_queued, ready }));
            woken.push(waker.clone());
            state.ports.insert(link, (port, waker));
            Some(link)
        })
    }

    /// Give up a link that has no circuit any more, and the memory of its batches.
    pub(super) fn detach(&self, link: LinkKey) {
        let port = self.with(|state| {
            state.engine.remove_link(link);
            state.ports.remove(&link)
        });
        drop(port);
    }

    /// Wakers are woken after the lock: on a core that ends, a wake drops its task, whose streams
    /// call the engine.
    fn locked<T>(&self, call: impl FnOnce(&mut DrivenEngine, &mut Vec<Waker>) -> T) -> T {
        let mut woken = WOKEN.try_with(Cell::take).unwrap_or_default();
        let returned = call(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner), &mut woken);
        woken.drain(..).for_each(Waker::wake);
        let _ = WOKEN.try_with(|spare| spare.set(woken));
        returned
    }

    /// One turn of the engine's task.
    fn poll(
        driver: &Weak<EngineDriver>,
        timer: &mut Option<(Instant, Sleep)>,
        cx: &mut Context<'_>,
    ) -> Poll<()> {
        let Some(driver) = driver.upgrade() else { return Poll::Ready(()) };
        let deadline = driver.locked(|state, woken| {
            state.exchange(cx.waker(), time::now());
            state.dispatch(woken);
            (state.task, state.deadline) = (Some(cx.waker().clone()), state.engine.next_deadline());
            state.deadline
        });
        if deadline != timer.as_ref().map(|(at, _)| *at) {
            *timer = deadline.map(|at| (at, time::sleep_until(at)));
        }
        if timer.as_mut().is_some_and(|(_, sleep)| Pin::new(sleep).poll(cx).is_ready()) {
            *timer = None;
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }
}

impl Drop for DrivenEngine {
    fn drop(&mut self) {
        self.task.take().into_iter().for_each(Waker::wake);
    }
}

impl DrivenEngine {
    /// Have a new circuit's events go to `news`.
    pub(super) fn follow(&mut self, circuit: CircuitKey, news: Arc<CircuitNews>) {
        if self.circuits.len() <= circuit.index() {
            self.circuits.resize(circuit.index() + 1, None);
        }
        self.circuits[circuit.index()] = Some(news);
    }

    /// The task that waits for one side of a stream.
    pub(super) fn waiter(&mut self, stream: StreamKey, side: StreamSide) -> &mut Option<Waker> {
        if self.streams.len() <= stream.index() {
            self.streams.resize(stream.index() + 1, [None, None]);
        }
        &mut self.streams[stream.index()][side as usize]
    }

    /// Give the engine what its links have brought, and the links what they have room for.
    fn exchange(&mut self, task: &Waker, now: Instant) {
        self.engine.handle_timeout(now);
        self.ready.task.register(task);
        // A port that is woken again meanwhile wakes the task, and waits for its next turn.
        for _ in 0..self.ready.queue.len() {
            let Some(woken) = self.ready.queue.pop() else { break };
            woken.is_queued.swap(false, Ordering::AcqRel);
            let link = woken.link;
            let Some((port, waker)) = self.ports.get(&link) else { continue };
            if port.receive(waker, |cells| self.engine.receive(link, cells, now)) {
                self.send(link, now);
            } else {
                self.engine.remove_link(link);
                self.ports.remove(&link);
            }
        }
        while let Some(link) = self.engine.poll_link() {
            self.send(link, now);
        }
    }

    /// Give a link what it has room for. Its port is woken when it has room again.
    fn send(&mut self, link: LinkKey, now: Instant) {
        let (engine, Some((port, _))) = (&mut self.engine, self.ports.get(&link)) else { return };
        while engine.has_cells(link)
            && port.send(|cells| engine.transmit(link, cells, limits::BATCH_CELLS_MAX, now))
        {
        }
    }

    /// Free the buffers that the engine and its ports keep for later.
    pub(super) fn trim(&mut self) {
        self.engine.trim();
        self.ports.values().for_each(|(port, _)| port.trim());
    }

    /// Pass the engine's events on.
    fn dispatch(&mut self, woken: &mut Vec<Waker>) {
        while let Some(event) = self.engine.poll_event() {
            let news = match event {
                Event::Readable(stream) => {
                    woken.extend(self.waiter(stream, StreamSide::Reader).take());
                    continue;
                }
                Event::Writable(stream) => {
                    woken.extend(self.waiter(stream, StreamSide::Writer).take());
                    continue;
                }
                Event::Refused(_) => {
                    self.counts.begins_refused.fetch_add(1, Ordering::Relaxed);
                    continue;
                }
                Event::Closed(circuit, cause) => {
                    self.counts.closed[cause as usize].fetch_add(1, Ordering::Relaxed);
                    self.circuits[circuit.index()].take()
                }
                Event::Extended(circuit) | Event::Begin { circuit, .. } => {
                    self.circuits[circuit.index()].clone()
                }
            };
            if let Some(news) = news {
                news.note(event);
                woken.push(news.into());
            }
        }
    }
}
