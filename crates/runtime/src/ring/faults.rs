//! Faults that tests inject: completions that a kernel may produce at any time, but seldom does.
//!
//! An operation may fail before the kernel has seen it (`EINTR`, `EAGAIN`, `ENOBUFS`, `ECANCELED`,
//! `ECONNABORTED`), may be cancelled while in flight, and may get a stale completion long after it
//! has ended. All choices derive from a seed. Faults that the kernel can be made to produce are not
//! simulated: short receives come from small buffers, short sends from small socket buffers, a full
//! submission queue from a ring of few entries.

use std::collections::VecDeque;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::completion::Completion;
use super::op::Op;
use super::slots::{OpKey, OpSlots};

/// How many keys of earlier operations are remembered.
const ENDED_MAX: usize = 64;

#[derive(Debug)]
pub(super) struct Faults {
    rng: SmallRng,
    /// Injected completions that are not delivered yet.
    injected: Vec<(u64, Completion)>,
    /// Keys that were in flight at some time, oldest first.
    known: VecDeque<OpKey>,
    pub(super) total: u64,
}

impl Faults {
    pub(super) fn new(seed: u64) -> Faults {
        let rng = SmallRng::seed_from_u64(seed);
        Faults { rng, injected: Vec::new(), known: VecDeque::new(), total: 0 }
    }

    /// True once in `once_in` calls, on average.
    fn happens(&mut self, once_in: u32) -> bool {
        let happens = self.rng.random_range(0..once_in) == 0;
        self.total += u64::from(happens);
        happens
    }

    /// Randomly fail an operation instead of submitting it; returns whether it was failed.
    pub(super) fn maybe_fail(&mut self, key: OpKey, operation: &Op) -> bool {
        self.known.push_back(key);
        if self.known.len() > ENDED_MAX {
            self.known.pop_front();
        }
        let errors: &[i32] = match operation {
            Op::Receive(_) => &[libc::EINTR, libc::ENOBUFS, libc::ECANCELED],
            Op::Send(_) => &[libc::EINTR, libc::EAGAIN],
            Op::Connect(_) | Op::Wake(_) => &[libc::EINTR],
            Op::Watch(_) => &[libc::EINTR, libc::ECANCELED],
            Op::Accept(_) => &[libc::EINTR, libc::ECONNABORTED, libc::ECANCELED],
        };
        if !self.happens(4) {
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

    /// Add the injected completions to the kernel's, and randomly cancel an operation. Called
    /// before the completions are processed.
    pub(super) fn add_to(
        &mut self,
        completions: &mut Vec<(u64, Completion)>,
        slots: &OpSlots<Op>,
        cancel: &mut Vec<OpKey>,
    ) {
        completions.append(&mut self.injected);
        let in_flight: Vec<OpKey> = slots.iter_with_keys().map(|(key, _)| key).collect();
        let ended: Vec<OpKey> =
            self.known.iter().copied().filter(|key| !in_flight.contains(key)).collect();
        if !ended.is_empty() && self.happens(4) {
            // The stale completion claims a buffer: code that trusted it would read garbage.
            let late = Completion { result: Ok(1), more: true, buffer: Some(0) };
            completions.push((ended[self.rng.random_range(0..ended.len())].user_data(), late));
        }
        let is_multishot =
            |operation: &Op| matches!(operation, Op::Receive(_) | Op::Accept(_) | Op::Watch(_));
        let multishot: Vec<OpKey> = slots
            .iter_with_keys()
            .filter_map(|(key, operation)| is_multishot(operation).then_some(key))
            .collect();
        if !multishot.is_empty() && self.happens(8) {
            cancel.push(multishot[self.rng.random_range(0..multishot.len())]);
        }
    }
}
