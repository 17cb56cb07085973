//! A core's engine, joined with links, timers and wakers.
//!
//! Circuits and streams call the engine directly, under a lock that no other core takes. One task
//! moves batches between the engine and its ports, after the streams that were woken together have
//! written.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use crossbeam_queue::SegQueue;
use futures::task::AtomicWaker;
use rustbalance_circuit::crypto::Backend;
use rustbalance_circuit::limits::LINKS_TOGETHER_MAX;
use rustbalance_circuit::{CircuitKey, Engine, Event, LinkKey, StreamKey, cell};
use rustbalance_runtime::shared_link::{LinkPort, SharedLink};
use rustbalance_runtime::{self as runtime, Sleep, time};

use super::EngineCounts;
use super::circuit::CircuitNews;
use crate::limits;

thread_local! {
    /// An empty vector for the wakers of one call.
    static WOKEN: Cell<Vec<Waker>> = const { Cell::new(Vec::new()) };
}

/// The engine of one core. Its task ends, and its circuits are destroyed, with the last reference.
pub(super) struct EngineDriver(Mutex<DrivenEngine>);

pub(super) struct DrivenEngine {
    pub(super) engine: Engine,
    /// The port of each link, with the waker that queues it in `ready`.
    ports: BTreeMap<LinkKey, (LinkPort, Waker)>,
    ready: Arc<ReadyPorts>,
    /// Links that may have cells and room for them.
    sendable: VecDeque<LinkKey>,
    /// The batches that are being filled.
    batches: Vec<(LinkKey, Vec<cell::Cell>)>,
    /// Where each open circuit's events go, by its index.
    circuits: Vec<Option<Arc<CircuitNews>>>,
    /// The tasks that wait to read and to write each stream, by its index.
    streams: Vec<[Option<Waker>; 2]>,
    /// The engine's task, while it sleeps.
    task: Option<Waker>,
    /// The deadline that the task knows.
    deadline: Option<Instant>,
    counts: Arc<EngineCounts>,
}

/// The ports that their links have woken. Only these are read, however many there are.
#[derive(Default)]
struct ReadyPorts {
    /// Each at most once.
    queue: SegQueue<Arc<PortWaker>>,
    task: AtomicWaker,
}

struct PortWaker {
    link: LinkKey,
    is_queued: AtomicBool,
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

#[derive(Clone, Copy)]
pub(super) enum StreamSide {
    Reader,
    Writer,
}

impl EngineDriver {
    pub(super) fn start(counts: Arc<EngineCounts>, memory_bytes_max: usize) -> Arc<EngineDriver> {
        let driver = Arc::new(EngineDriver(Mutex::new(DrivenEngine {
            engine: Engine::new(Backend::detect(), rand::random(), memory_bytes_max),
            ports: BTreeMap::new(),
            ready: Arc::default(),
            sendable: VecDeque::new(),
            batches: Vec::new(),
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
                self.sendable.push_back(link);
            } else {
                self.engine.remove_link(link);
                self.ports.remove(&link);
            }
        }
        while self.take_batches() {
            self.engine.transmit_together(&mut self.batches, limits::BATCH_CELLS_MAX, now);
            for (link, cells) in self.batches.drain(..) {
                self.ports[&link].0.send(cells);
                self.sendable.push_back(link);
            }
        }
    }

    /// Take a batch from each of the next links that have cells and room; whether there is one. The
    /// port of a link without room is woken when it has some.
    fn take_batches(&mut self) -> bool {
        self.sendable.extend(std::iter::from_fn(|| self.engine.poll_link()));
        while self.batches.len() < LINKS_TOGETHER_MAX
            && let Some(link) = self.sendable.pop_front()
        {
            if self.engine.has_cells(link)
                && self.batches.iter().all(|(taken, _)| *taken != link)
                && let Some(cells) = self.ports.get(&link).and_then(|(port, _)| port.batch())
            {
                self.batches.push((link, cells));
            }
        }
        !self.batches.is_empty()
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
