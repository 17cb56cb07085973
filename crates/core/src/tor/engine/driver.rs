//! A core's engine, joined with links, timers and wakers.
//!
//! Circuits and streams call the engine directly, under a lock that no other core takes. One task
//! moves batches between the engine and its ports, after the streams that were woken together have
//! written.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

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
    ports: Vec<(LinkKey, LinkPort)>,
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
            ports: Vec::new(),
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
            let has_cells = state.ports.iter().any(|(link, _)| state.engine.has_cells(*link));
            if has_cells || state.engine.next_deadline() != state.deadline {
                woken.extend(state.task.take());
            }
            returned
        })
    }

    /// The engine's name of a link; `None` if the link takes no further engine.
    pub(super) fn attach(
        &self,
        link: &Arc<SharedLink>,
        padding: (Duration, Duration),
    ) -> Option<LinkKey> {
        self.locked(|state, woken| {
            if let Some((key, _)) = state.ports.iter().find(|(_, port)| port.is_of(link)) {
                return Some(*key);
            }
            let (port, key) = (LinkPort::attach(link, padding)?, state.engine.add_link());
            state.ports.push((key, port));
            woken.extend(state.task.take());
            Some(key)
        })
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
        let engine = &mut self.engine;
        engine.handle_timeout(now);
        self.ports.retain(|&(link, ref port)| {
            let is_open = port.receive(task, |cells| engine.receive(link, cells, now));
            if !is_open {
                engine.remove_link(link);
            }
            is_open
        });
        for (link, port) in &self.ports {
            while engine.has_cells(*link)
                && port.send(|cells| engine.transmit(*link, cells, limits::BATCH_CELLS_MAX, now))
            {
            }
        }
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
