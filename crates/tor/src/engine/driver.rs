//! Runs the circuit engine of one core. The engine does no I/O itself, so this driver connects it
//! to links, timers and wakers.
//!
//! Circuits and streams call the engine directly, under a lock that another core takes only for a
//! health check of an onion backend. The engine sends and receives a link's cells through a *port*
//! (`LinkPort`). One task, *the driver's task*, moves batches of cells between the engine and its
//! ports. When several streams are woken together, that task runs after all of them have written.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use bytes::Bytes;
use crossbeam_queue::SegQueue;
use futures::task::AtomicWaker;
use rustbalance_circuit::cell::CELL_BYTES;
use rustbalance_circuit::crypto::CipherBackend;
use rustbalance_circuit::limits::{CIRCUITS_TOGETHER_MAX, GATHER_MS, RECEIVED_TOGETHER_CELLS};
use rustbalance_circuit::{CircuitKey, EngineEvent, LinkBatch, LinkKey, NativeEngine, StreamKey};
use rustbalance_link::shared::{LinkPort, SharedLink};
use rustbalance_runtime::{self as runtime, Sleep, time};
use rustbalance_types::sync::Mutex;

use super::circuit::CircuitInbox;
use super::counts::EngineCounts;
use crate::engine_memory::EngineAccount;
use crate::limits;

thread_local! {
    /// A reusable buffer for the wakers that one call collects.
    static WAKER_BUFFER: Cell<Vec<Waker>> = const { Cell::new(Vec::new()) };
}

/// The engine of one core. When the last reference is dropped, the driver's task ends and the
/// engine's circuits are destroyed.
pub(super) struct EngineDriver(Mutex<DrivenEngine>);

/// The engine together with its ports, and the tasks that wait for it.
pub(super) struct DrivenEngine {
    pub(super) engine: NativeEngine,
    /// The port of each link. A link wakes its port when it has received cells or has room again.
    /// That adds the port to `ready`.
    ports: BTreeMap<LinkKey, LinkPort>,
    ready: Arc<ReadyPorts>,
    /// The links to check for cells to send. A link remains here after a poll of the driver's task
    /// only if its cells are delayed until `gathers_until`.
    sendable: VecDeque<LinkKey>,
    /// Until this time, sending may be delayed so that more cells *gather* for one batch. Each send
    /// sets it to [`GATHER_MS`] from now.
    gathers_until: Instant,
    /// The batches that are being filled.
    batches: Vec<LinkBatch>,
    /// Received cells that have not been passed to the engine yet; each entry holds consecutive
    /// cells of one link.
    received: Vec<(LinkKey, Bytes)>,
    /// The inbox of each open circuit, by the circuit's index.
    circuits: Vec<Option<Arc<CircuitInbox>>>,
    /// For each stream, by its index: the wakers of its reader and of its writer.
    streams: Vec<[Option<Waker>; 2]>,
    /// The waker of the driver's task, while that task sleeps.
    task: Option<Waker>,
    /// The deadline for which the driver's task has set its timer.
    deadline: Option<Instant>,
    counts: Arc<EngineCounts>,
    /// The engine's part in the memory limit of the process.
    memory: EngineAccount,
}

/// The ports that have been woken by their links. The driver's task reads only these ports, so idle
/// ports cost no time.
#[derive(Default)]
struct ReadyPorts {
    /// Holds each port at most once.
    queue: SegQueue<Arc<PortWaker>>,
    task: AtomicWaker,
}

/// The waker of one port. Waking it queues the port in [`ReadyPorts`], and wakes the driver's task.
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
    pub(super) fn start(counts: Arc<EngineCounts>, memory: EngineAccount) -> Arc<EngineDriver> {
        let driver = Arc::new(EngineDriver(Mutex::new(DrivenEngine {
            engine: NativeEngine::new(CipherBackend::detect(), rand::random(), memory.equal_part()),
            ports: BTreeMap::new(),
            ready: Arc::default(),
            sendable: VecDeque::new(),
            gathers_until: time::cached_now(),
            batches: Vec::new(),
            received: Vec::new(),
            circuits: Vec::new(),
            streams: Vec::new(),
            task: None,
            deadline: None,
            counts,
            memory,
        })));
        let weak = Arc::downgrade(&driver);
        let mut timer = None;
        runtime::spawn(poll_fn(move |cx| EngineDriver::poll(&weak, &mut timer, cx)));
        driver
    }

    /// Call the engine, then wake the tasks that have work as a result.
    pub(super) fn with<T>(&self, call: impl FnOnce(&mut DrivenEngine) -> T) -> T {
        self.with_lock(|state, to_wake| {
            let returned = call(state);
            state.dispatch_events(to_wake);
            if state.engine.has_links_to_poll() || state.next_deadline() != state.deadline {
                to_wake.extend(state.task.take());
            }
            returned
        })
    }

    /// Attach the engine to a link, until [`Self::detach`]. `padding` is the minimum and maximum
    /// idle time before the link is padded. Returns `None` if the link accepts no further engine.
    pub(super) fn attach(
        &self,
        shared: &Arc<SharedLink>,
        padding: (Duration, Duration),
    ) -> Option<LinkKey> {
        self.with_lock(|state, _| {
            let link = state.engine.add_shared_link(Arc::clone(shared.pressure()));
            let is_queued = AtomicBool::new(false);
            let ready = Arc::downgrade(&state.ready);
            let waker = Waker::from(Arc::new(PortWaker { link, is_queued, ready }));
            let Some(port) = LinkPort::attach(shared, padding, waker) else {
                state.engine.remove_link(link);
                return None;
            };
            state.ports.insert(link, port);
            Some(link)
        })
    }

    /// Detach a link that has no circuits left.
    pub(super) fn detach(&self, link: LinkKey) {
        let port = self.with(|state| {
            state.engine.remove_link(link);
            state.ports.remove(&link)
        });
        drop(port);
    }

    /// Run `call` under the lock. `call` collects wakers in its second argument, and they are woken
    /// after unlocking. Waking under the lock could deadlock: on a core that shuts down, waking a
    /// task drops it, and the task's streams then take this lock.
    fn with_lock<T>(&self, call: impl FnOnce(&mut DrivenEngine, &mut Vec<Waker>) -> T) -> T {
        let mut to_wake = WAKER_BUFFER.try_with(Cell::take).unwrap_or_default();
        let returned = call(&mut self.0.lock(), &mut to_wake);
        to_wake.drain(..).for_each(Waker::wake);
        let _ = WAKER_BUFFER.try_with(|buffer| buffer.set(to_wake));
        returned
    }

    /// Poll the driver's task once.
    fn poll(
        driver: &Weak<EngineDriver>,
        timer: &mut Option<(Instant, Sleep)>,
        cx: &mut Context<'_>,
    ) -> Poll<()> {
        let Some(driver) = driver.upgrade() else { return Poll::Ready(()) };
        let deadline = driver.with_lock(|state, to_wake| {
            state.exchange_cells(cx.waker(), time::cached_now());
            state.dispatch_events(to_wake);
            state.task = Some(cx.waker().clone());
            state.deadline = state.next_deadline();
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
    /// Deliver a new circuit's events to `inbox`.
    pub(super) fn register_circuit(&mut self, circuit: CircuitKey, inbox: Arc<CircuitInbox>) {
        if self.circuits.len() <= circuit.index() {
            self.circuits.resize(circuit.index() + 1, None);
        }
        self.circuits[circuit.index()] = Some(inbox);
    }

    /// Returns the waker of the task that waits for one side of a stream.
    pub(super) fn waiter(&mut self, stream: StreamKey, side: StreamSide) -> &mut Option<Waker> {
        if self.streams.len() <= stream.index() {
            self.streams.resize(stream.index() + 1, [None, None]);
        }
        &mut self.streams[stream.index()][side as usize]
    }

    /// Reports the engine's memory to the other cores, and sets its limit from theirs. That may
    /// close circuits.
    pub(super) fn update_memory_limit(&mut self) {
        let bytes_max = self.memory.update(self.engine.memory_bytes());
        self.engine.set_memory_bytes_max(bytes_max);
    }

    /// Pass received cells to the engine, and send batches on the links that have room.
    fn exchange_cells(&mut self, task: &Waker, now: Instant) {
        self.engine.handle_timeout(now);
        self.ready.task.register(task);
        self.update_memory_limit();
        self.receive(now);
        if self.engine.memory_bytes() > self.memory.equal_part() / limits::BUSY_MEMORY_DIVISOR {
            runtime::core::note_busy();
        }
        if now < self.gathers_until && self.may_gather() {
            return;
        }
        while self.allocate_batches() {
            self.gathers_until = now + Duration::from_millis(GATHER_MS);
            self.engine.transmit_together(&mut self.batches, now);
            for LinkBatch { link, wire, takes_bulk, .. } in self.batches.drain(..) {
                let port = &self.ports[&link];
                if takes_bulk {
                    port.send(wire)
                } else {
                    port.send_urgent(wire)
                }
                self.sendable.push_back(link);
            }
        }
    }

    /// Pass the cells that the woken ports have received to the engine. The engine gets the cells
    /// of several links in one call.
    fn receive(&mut self, now: Instant) {
        let mut closed = Vec::new();
        let mut cells = 0;
        // A port that is woken again during this loop wakes the task, and is read in the next poll.
        for _ in 0..self.ready.queue.len() {
            let Some(port_waker) = self.ready.queue.pop() else { break };
            port_waker.is_queued.swap(false, Ordering::AcqRel);
            let link = port_waker.link;
            let Some(port) = self.ports.get(&link) else { continue };
            let is_open = port.receive(|run| {
                if cells >= RECEIVED_TOGETHER_CELLS {
                    self.engine.receive_together(&self.received, now);
                    self.received.clear();
                    cells = 0;
                }
                cells += run.len() / CELL_BYTES;
                self.received.push((link, run));
            });
            if is_open { self.sendable.push_back(link) } else { closed.push(link) }
        }
        if cells > 0 {
            self.engine.receive_together(&self.received, now);
            self.received.clear();
        }
        for link in closed {
            self.engine.remove_link(link);
            self.ports.remove(&link);
        }
    }

    /// Whether sending may wait, so that the cells of more circuits share a batch. First updates
    /// `sendable`, so that it lists each link that has cells exactly once.
    fn may_gather(&mut self) -> bool {
        self.sendable.extend(std::iter::from_fn(|| self.engine.poll_link()));
        self.sendable.make_contiguous().sort_unstable();
        let mut previous = None;
        self.sendable
            .retain(|link| previous.replace(*link) != Some(*link) && self.engine.has_cells(*link));
        self.engine.may_gather(self.sendable.iter().copied())
    }

    /// Returns the next time at which the task must run even if nothing wakes it.
    fn next_deadline(&self) -> Option<Instant> {
        let gather_deadline = (!self.sendable.is_empty()).then_some(self.gathers_until);
        gather_deadline.into_iter().chain(self.engine.next_deadline()).min()
    }

    /// Allocate an empty batch for each link that has cells to send and room for them. Stops once
    /// these links have enough circuits to fill one pass of the SIMD encryption. A link without
    /// room is skipped: its port is woken when it has room again. Returns whether there is any
    /// batch.
    fn allocate_batches(&mut self) -> bool {
        self.sendable.extend(std::iter::from_fn(|| self.engine.poll_link()));
        let mut circuits = 0;
        while circuits < CIRCUITS_TOGETHER_MAX
            && let Some(link) = self.sendable.pop_front()
        {
            let is_new = self.batches.iter().all(|batch| batch.link != link);
            let Some(port) = self.ports.get(&link).filter(|_| is_new) else { continue };
            let cells_max = port.batch_cells_max();
            let backlog = self.engine.backlog(link, cells_max);
            // *Bulk* cells are downloads. *Urgent* cells are handshakes and short answers.
            let takes_bulk = backlog.has_bulk && port.has_room();
            if takes_bulk || (backlog.has_urgent && port.has_urgent_room()) {
                circuits += backlog.circuits.max(1);
                let wire = LinkPort::batch(backlog.cells);
                self.batches.push(LinkBatch { link, wire, cells_max, takes_bulk });
            }
        }
        !self.batches.is_empty()
    }

    /// Deliver the engine's events, and collect the wakers of the affected tasks in `to_wake`.
    fn dispatch_events(&mut self, to_wake: &mut Vec<Waker>) {
        let mut previous = None;
        while let Some((circuit, data)) = self.engine.poll_relay_message() {
            let Some(inbox) = &self.circuits[circuit.index()] else { continue };
            inbox.note_relay_message(data);
            if previous.replace(circuit) != Some(circuit) {
                to_wake.push(Arc::clone(inbox).into());
            }
        }
        while let Some(event) = self.engine.poll_event() {
            let inbox = match event {
                EngineEvent::Readable(stream) => {
                    to_wake.extend(self.waiter(stream, StreamSide::Reader).take());
                    continue;
                }
                EngineEvent::Writable(stream) => {
                    to_wake.extend(self.waiter(stream, StreamSide::Writer).take());
                    continue;
                }
                EngineEvent::StreamRefused(circuit) => {
                    self.counts.begins_refused.fetch_add(1, Ordering::Relaxed);
                    self.circuits[circuit.index()].clone()
                }
                EngineEvent::Abandoned => {
                    self.counts.answers_abandoned.fetch_add(1, Ordering::Relaxed);
                    continue;
                }
                EngineEvent::Closed(circuit, cause) => {
                    self.counts.closed[cause as usize].fetch_add(1, Ordering::Relaxed);
                    self.circuits[circuit.index()].take()
                }
                EngineEvent::Extended(circuit)
                | EngineEvent::Established(circuit)
                | EngineEvent::Begin { circuit, .. } => self.circuits[circuit.index()].clone(),
            };
            if let Some(inbox) = inbox {
                inbox.note(event);
                to_wake.push(inbox.into());
            }
        }
    }
}
