//! The open streams of one service, by circuit, so that the operator can list and end them.
//!
//! ```text
//!   data core:     register --> StreamRegistration --drop--> leaves the table
//!   control core:  end(circuit) --wakes--^
//! ```
//!
//! A stream takes a lock when it begins and when it ends, and none for its bytes.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use rustbalance_types::stream::CircuitId;
use rustbalance_types::sync::Mutex;
use tokio::sync::oneshot;

/// The number of shards, each with its own lock.
const SHARDS: usize = 32;

/// The table. Streams on all cores enter and leave it, and the control core reads it.
#[derive(Debug, Default)]
pub(crate) struct OpenStreams([Arc<Mutex<StreamShard>>; SHARDS]);

/// The streams of some circuits.
#[derive(Debug, Default)]
struct StreamShard {
    /// The streams, by circuit and number, each with the sender of the request to end.
    streams: BTreeMap<(CircuitId, u64), oneshot::Sender<()>>,
    next_number: u64,
    /// The streams that have seen the request to end.
    ended_total: u64,
}

/// Keeps a stream in the table until it is dropped.
#[derive(Debug)]
pub(crate) struct StreamRegistration {
    shard: Arc<Mutex<StreamShard>>,
    key: (CircuitId, u64),
    end_request: oneshot::Receiver<()>,
}

impl OpenStreams {
    pub(crate) fn register(&self, circuit: CircuitId) -> StreamRegistration {
        let (sender, end_request) = oneshot::channel();
        let shard = Arc::clone(self.shard(circuit));
        let mut locked = shard.lock();
        let key = (circuit, locked.next_number);
        locked.next_number += 1;
        locked.streams.insert(key, sender);
        drop(locked);
        StreamRegistration { shard, key, end_request }
    }

    /// Asks each open stream of `circuit` to end, and returns their number.
    pub(crate) fn end(&self, circuit: CircuitId) -> usize {
        let keys = (circuit, 0)..=(circuit, u64::MAX);
        // Collected, so that the streams are woken outside of the lock.
        let senders: Vec<_> =
            self.shard(circuit).lock().streams.extract_if(keys, |_, _| true).collect();
        senders.into_iter().filter_map(|(_, sender)| sender.send(()).ok()).count()
    }

    /// Returns the number of streams of each circuit from `first` on.
    pub(crate) fn counts_from(&self, first: CircuitId) -> BTreeMap<CircuitId, u64> {
        let mut counts = BTreeMap::new();
        for shard in &self.0 {
            for ((circuit, _), _) in shard.lock().streams.range((first, 0)..) {
                *counts.entry(*circuit).or_default() += 1;
            }
        }
        counts
    }

    /// Returns how many streams have ended on request.
    pub(crate) fn ended_total(&self) -> u64 {
        self.0.iter().map(|shard| shard.lock().ended_total).sum()
    }

    fn shard(&self, circuit: CircuitId) -> &Arc<Mutex<StreamShard>> {
        &self.0[circuit.serial as usize % SHARDS]
    }
}

impl StreamRegistration {
    /// Ready when the stream has to end. Do not call it again afterwards.
    pub(crate) fn poll_end_request(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        // The table keeps the sender until it sends, or until this registration is dropped.
        let _ = ready!(Pin::new(&mut self.end_request).poll(cx));
        self.shard.lock().ended_total += 1;
        Poll::Ready(())
    }
}

impl Drop for StreamRegistration {
    fn drop(&mut self) {
        // Otherwise the sender's drop would wake this task once more.
        self.end_request.close();
        self.shard.lock().streams.remove(&self.key);
    }
}
