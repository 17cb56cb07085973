//! Opens one stream to a backend. If its circuit closes or does not answer, the stream is begun on
//! another too, and the first answer counts. That repeats no request, because no byte is sent
//! before the service's CONNECTED.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::StreamExt as _;
use futures::channel::oneshot;
use futures::stream::FuturesUnordered;
use rustbalance_runtime::{self as runtime, time};
use rustbalance_tor::circuits::{BeginError, OutgoingCircuit};
use rustbalance_types::stream::{OnionRead, OnionStream};
use tokio::io::{AsyncRead, ReadBuf};
use tor_cell::relaycell::msg::EndReason;

use super::pool::{PoolChoice, StreamWait, TakenCircuit};
use super::task::{CoreCircuits, OnionBackend};
use crate::client::steps::StepError;
use crate::limits;

/// Counts a stream at its circuit, and keeps that open.
struct CircuitUse {
    circuits: Arc<CoreCircuits>,
    taken: TakenCircuit<Arc<OutgoingCircuit>>,
}

/// Counts a stream that waits for a circuit.
struct WaitingStream<'a>(&'a CoreCircuits);

/// The reading side of a stream, which counts until it is dropped.
struct CountedRead {
    read: Box<dyn OnionRead>,
    _used: CircuitUse,
}

/// Opens a stream to `port`. `circuits` returns the pool that the calling thread uses.
pub(super) async fn open(
    backend: &Arc<OnionBackend>,
    circuits: impl Fn() -> io::Result<Arc<CoreCircuits>> + Sync,
    port: u16,
) -> io::Result<OnionStream> {
    let mut tried = Vec::new();
    let mut begun = FuturesUnordered::new();
    let mut next_at = None;
    while tried.len() < limits::BACKEND_BEGINS_MAX || !begun.is_empty() {
        let next = async {
            if let Some(at) = next_at {
                runtime::sleep_until(at).await;
            }
            take_circuit(backend, &circuits, &tried).await
        };
        let used = tokio::select! {
            biased;
            Some(answer) = begun.next() => match answer {
                Ok(Ok(stream)) => return Ok(stream),
                Ok(Err(BeginError::Refused(reason))) => return Err(refusal(reason)),
                _ => None,
            },
            used = next, if tried.len() < limits::BACKEND_BEGINS_MAX => Some(used?),
        };
        next_at = used.as_ref().map(|used| time::cached_now() + used.taken.late_after);
        if let Some(used) = used {
            tried.push(used.taken.serial);
            begun.push(begin(Arc::clone(backend), used, port));
        }
    }
    Err(io::Error::other(StepError::CircuitClosed))
}

/// Waits for a circuit that the stream has not `tried`, or until the backend counts as unreachable.
async fn take_circuit(
    backend: &OnionBackend,
    circuits: &(impl Fn() -> io::Result<Arc<CoreCircuits>> + Sync),
    tried: &[u64],
) -> io::Result<CircuitUse> {
    let refusals_before = backend.refusals.lock().0;
    let mut wait = StreamWait::NotYet;
    let mut crowded_until = None;
    loop {
        let circuits = circuits()?;
        let _waiting = WaitingStream::new(&circuits);
        loop {
            let changed = backend.changed.notified();
            let now = time::cached_now();
            if backend.attempts.lock().setbacks > 0 || crowded_until.is_some_and(|at| now >= at) {
                wait = StreamWait::TooLong;
            }
            let (choice, wants_attempt, has_circuit) = {
                let mut pool = circuits.pool.lock();
                if pool.is_ended {
                    break;
                }
                pool.judge(now);
                let wants_attempt = pool.wants_attempt(0, now);
                let choice = pool.take(tried, wait, now);
                (choice, wants_attempt, pool.has_circuit(now))
            };
            if wants_attempt {
                circuits.wanted.notify_one();
            }
            match choice {
                PoolChoice::Taken(taken) => {
                    return Ok(CircuitUse { circuits: Arc::clone(&circuits), taken });
                }
                PoolChoice::Crowded => {
                    let longest = Duration::from_millis(limits::BACKEND_CROWDED_MS_MAX);
                    let until = *crowded_until.get_or_insert(now + longest);
                    let _ = runtime::timeout(until.saturating_duration_since(now), changed).await;
                }
                PoolChoice::None => {
                    let (refusals, cause) = backend.refusals.lock().clone();
                    // A circuit that is slow, and not silent, may still answer an earlier BEGIN.
                    if refusals > refusals_before && !has_circuit {
                        return Err(io::Error::other(cause));
                    }
                    changed.await;
                }
            }
            wait = StreamWait::Briefly;
        }
    }
}

/// Sends a BEGIN in a task of its own, so that the pool learns of the answer even if the caller has
/// stopped waiting.
fn begin(
    backend: Arc<OnionBackend>,
    used: CircuitUse,
    port: u16,
) -> oneshot::Receiver<Result<OnionStream, BeginError>> {
    let (sender, receiver) = oneshot::channel();
    runtime::spawn(async move {
        let began = time::cached_now();
        let time_limit = Duration::from_secs(limits::BACKEND_BEGIN_SECONDS_MAX);
        let answer = runtime::timeout(time_limit, used.taken.circuit.begin(port)).await;
        let answer = answer.unwrap_or(Err(BeginError::Closed));
        let now = time::cached_now();
        let round_trip = now.saturating_duration_since(began);
        let is_answered = !matches!(answer, Err(BeginError::Closed));
        used.circuits.pool.lock().note_answer(
            used.taken.serial,
            is_answered.then_some(round_trip),
            now,
        );
        if round_trip >= used.taken.late_after {
            backend.changed.notify_waiters();
        }
        let counted = |OnionStream { read, write }| OnionStream {
            read: Box::new(CountedRead { read, _used: used }),
            write,
        };
        // A stream that no one wants any more ends here.
        let _ = sender.send(answer.map(counted));
    });
    receiver
}

fn refusal(reason: EndReason) -> io::Error {
    // `WouldBlock` tells the proxy that load alone may be the cause.
    let is_load = matches!(reason, EndReason::RESOURCELIMIT | EndReason::TIMEOUT);
    let kind = if is_load { io::ErrorKind::WouldBlock } else { io::ErrorKind::ConnectionRefused };
    io::Error::new(kind, StepError::StreamRefused(reason))
}

impl<'a> WaitingStream<'a> {
    fn new(circuits: &'a CoreCircuits) -> WaitingStream<'a> {
        circuits.pool.lock().waiting += 1;
        WaitingStream(circuits)
    }
}

impl Drop for WaitingStream<'_> {
    fn drop(&mut self) {
        self.0.pool.lock().waiting -= 1;
    }
}

impl Drop for CircuitUse {
    fn drop(&mut self) {
        self.circuits.pool.lock().release(self.taken.serial, time::cached_now());
    }
}

impl std::fmt::Debug for CountedRead {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.read.fmt(f)
    }
}

impl AsyncRead for CountedRead {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.read).poll_read(cx, buffer)
    }
}
