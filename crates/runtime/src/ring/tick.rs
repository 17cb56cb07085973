//! [`Tick`], the context that the ring (a core's io_uring or epoll driver) passes to an operation
//! with each completion.

use std::task::Waker;

use super::buffers::BufferPools;
use super::remote::RemoteOperation;
use super::slots::OpKey;

/// Gives an operation the ring's receive buffers, and lists in which to leave follow-up work. That
/// work is done after all pending completions are processed.
pub(super) struct Tick<'a> {
    pub(super) buffers: &'a mut BufferPools,
    /// The tasks to wake.
    pub(super) to_wake: &'a mut Vec<Waker>,
    /// The operations to cancel.
    pub(super) to_cancel: &'a mut Vec<OpKey>,
    /// Requests to restart the receives that found no free buffer. The ring runs these first.
    pub(super) starved_receives: &'a mut Vec<RemoteOperation>,
    /// Other requests to start an operation. The ring runs these after `starved_receives`.
    pub(super) next_requests: &'a mut Vec<RemoteOperation>,
    /// Whether the ring is shutting down. If so, an operation must not be submitted again.
    pub(super) has_ring_ended: bool,
}
