//! The lists to which operations add work while the ring processes their completions.

use std::task::Waker;

use super::buffers::BufferPools;
use super::remote::RemoteOperation;
use super::slots::OpKey;

/// The context in which an operation handles a completion: the ring's buffers, and the work to do
/// after all completions of the turn are processed.
pub(super) struct Tick<'a> {
    pub(super) buffers: &'a mut BufferPools,
    /// The tasks to wake.
    pub(super) wake: &'a mut Vec<Waker>,
    /// The operations to cancel.
    pub(super) cancel: &'a mut Vec<OpKey>,
    /// The requests to run first: receives that found no buffer.
    pub(super) starved: &'a mut Vec<RemoteOperation>,
    /// The requests to run after `starved`.
    pub(super) later: &'a mut Vec<RemoteOperation>,
    /// Whether the ring has ended: no operation is submitted again.
    pub(super) ended: bool,
}
