//! Fault injection for tests of the ring (a core's io_uring or epoll driver). The ring calls this
//! module to get completions that a kernel may produce at any time, but seldom does.
//!
//! An operation may fail before the kernel has seen it (`EINTR`, `EAGAIN`, `ENOBUFS`, `ECANCELED`,
//! `ECONNABORTED`), may be cancelled while in flight, and may get a stale completion long after it
//! has ended. All random choices derive from a seed.
//!
//! Other faults are not simulated, because a test can provoke them: small receive buffers cause
//! short receives, small socket buffers cause short sends, and a ring with few entries fills its
//! submission queue.

use std::collections::VecDeque;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::completion::Completion;
use super::op::Op;
use super::slots::{OpKey, OpSlots};

/// How many keys of submitted operations are remembered, to give them stale completions later.
const RECENT_KEYS_MAX: usize = 64;

#[derive(Debug)]
pub(super) struct Faults {
    rng: SmallRng,
    /// Injected completions that are not delivered yet, each with its operation's `user_data`.
    injected: Vec<(u64, Completion)>,
    /// The keys of the most recently submitted operations, oldest first.
    recent_keys: VecDeque<OpKey>,
    /// The number of faults injected so far.
    pub(super) total: u64,
}

impl Faults {
    pub(super) fn new(seed: u64) -> Faults {
        let rng = SmallRng::seed_from_u64(seed);
        Faults { rng, injected: Vec::new(), recent_keys: VecDeque::new(), total: 0 }
    }

    /// Decides whether to inject a fault, with a probability of 1 in `once_in`, and counts it.
    fn should_inject(&mut self, once_in: u32) -> bool {
        let is_injected = self.rng.random_range(0..once_in) == 0;
        self.total += u64::from(is_injected);
        is_injected
    }

    /// Randomly fail an operation instead of submitting it; returns whether it was failed.
    pub(super) fn maybe_fail(&mut self, key: OpKey, operation: &Op) -> bool {
        self.recent_keys.push_back(key);
        if self.recent_keys.len() > RECENT_KEYS_MAX {
            self.recent_keys.pop_front();
        }
        let errors: &[i32] = match operation {
            Op::Receive(_) => &[libc::EINTR, libc::ENOBUFS, libc::ECANCELED],
            Op::Send(_) => &[libc::EINTR, libc::EAGAIN],
            Op::Connect(_) | Op::Wake(_) => &[libc::EINTR],
            Op::Watch(_) => &[libc::EINTR, libc::ECANCELED],
            Op::Accept(_) => &[libc::EINTR, libc::ECONNABORTED, libc::ECANCELED],
        };
        if !self.should_inject(4) {
            return false;
        }
        let error = errors[self.rng.random_range(0..errors.len())];
        self.injected.push((key.user_data(), Completion::last(Err(error))));
        true
    }

    /// Whether injected completions are pending. The ring must not sleep then: the kernel would not
    /// wake it for these.
    pub(super) fn has_pending(&self) -> bool {
        !self.injected.is_empty()
    }

    /// Append the injected completions to `completions`, which holds the kernel's. At random, also
    /// append a stale completion, and add a multishot operation to `to_cancel`. The ring calls this
    /// before it processes the completions.
    pub(super) fn add_to(
        &mut self,
        completions: &mut Vec<(u64, Completion)>,
        slots: &OpSlots<Op>,
        to_cancel: &mut Vec<OpKey>,
    ) {
        completions.append(&mut self.injected);
        let in_flight: Vec<OpKey> = slots.iter_with_keys().map(|(key, _)| key).collect();
        let ended: Vec<OpKey> =
            self.recent_keys.iter().copied().filter(|key| !in_flight.contains(key)).collect();
        if !ended.is_empty() && self.should_inject(4) {
            // The stale completion claims a buffer: code that trusted it would read garbage.
            let stale = Completion { result: Ok(1), more: true, buffer: Some(0) };
            completions.push((ended[self.rng.random_range(0..ended.len())].user_data(), stale));
        }
        let is_multishot =
            |operation: &Op| matches!(operation, Op::Receive(_) | Op::Accept(_) | Op::Watch(_));
        let multishot: Vec<OpKey> = slots
            .iter_with_keys()
            .filter_map(|(key, operation)| is_multishot(operation).then_some(key))
            .collect();
        if !multishot.is_empty() && self.should_inject(8) {
            to_cancel.push(multishot[self.rng.random_range(0..multishot.len())]);
        }
    }
}
