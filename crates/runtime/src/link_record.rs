//! A record of each open link (connection to a relay), and an index of the links by relay.
//!
//! `rustbalance_link` writes the records. They are read for the status report, to judge guards, and
//! to choose the core that serves a client.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use rand::seq::IndexedRandom as _;
use rustbalance_types::sync::{Mutex, RwLock};

use crate::core::{CoreId, current_group};
use crate::first_hop::{FirstHop, GuardHistory, RelayIdentity};
use crate::half_open::{LinkEnds, SecondLink};
use crate::time;

/// The runtime's record of one link to a relay. The core that polls the link updates the record,
/// and any core may read it.
#[derive(Debug)]
pub struct LinkRecord {
    /// Identifies the link without revealing the relay's address: links are numbered as they open.
    pub number: u64,
    /// The relay's address, or that of the `outbound_proxy`. Never shown to the operator.
    pub peer: std::net::SocketAddr,
    /// Index of the core that polls the link now (as in [`CoreId`]).
    pub core: AtomicUsize,
    /// The number of the Tor stack (set of arti's managers) that opened the link.
    pub stack: u16,
    /// Bytes received from the relay, TLS included.
    pub bytes_in: AtomicU64,
    /// Bytes sent to the relay, TLS included.
    pub bytes_out: AtomicU64,
    /// The totals to which the link's bytes are added when it closes.
    pub(crate) closed_link_bytes: Arc<LinkBytes>,
    pub(crate) first_hop: Mutex<FirstHop>,
    /// The history in which the link's relay is recorded when the link closes.
    pub(crate) guard_history: Arc<GuardHistory>,
    /// The link's *shared handle*, through which the circuits of every core send cells on the link.
    /// It is stored as `Any` because its type belongs to `rustbalance_link`, which depends on this
    /// crate.
    pub(crate) engine_handle: OnceLock<Arc<dyn Any + Send + Sync>>,
    /// The ends of the link's connection, once this process has its socket. Never set for a direct
    /// link.
    pub(crate) ends: OnceLock<LinkEnds>,
    /// Set with the handshake if the relay may count an earlier link too.
    pub(crate) second_link: OnceLock<SecondLink>,
    /// Set if the link's end shows whether the relay knows of that end.
    pub(crate) end: OnceLock<LinkEnd>,
    /// Whether the link was opened for one-hop circuits, in single onion mode.
    pub(crate) is_direct: bool,
    /// The index that lists the link by its relay.
    pub(crate) index: Arc<LinkIndex>,
}

/// How a link has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LinkEnd {
    /// Our kernel has given the connection up, without the relay's knowledge.
    TimedOut,
    /// The relay has closed the connection.
    ClosedByRelay,
}

/// An index of the open links that have completed their handshake.
#[derive(Debug, Default)]
pub(crate) struct LinkIndex {
    /// All these links, by relay and link number.
    by_relay: RwLock<BTreeMap<(RelayIdentity, u64), Weak<LinkRecord>>>,
    /// For each link to a guard: the number of the link, and the number of its data core.
    guard_cores: RwLock<Vec<(u64, u16)>>,
}

impl Drop for LinkRecord {
    fn drop(&mut self) {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        self.closed_link_bytes.received.fetch_add(read(&self.bytes_in), Ordering::Relaxed);
        self.closed_link_bytes.sent.fetch_add(read(&self.bytes_out), Ordering::Relaxed);
        let first_hop = self.first_hop();
        let now = time::cached_now();
        if let Some(relay) = first_hop.relay {
            let mut links = self.index.by_relay.write();
            links.remove(&(relay, self.number));
        }
        if let Some(guard) = first_hop.guard().filter(|_| !self.is_direct) {
            let mut cores = self.index.guard_cores.write();
            cores.retain(|(link, _)| *link != self.number);
            self.guard_history.note_closed(guard, now);
            // A link that was only silent may end at a proxy, which goes on holding the guard's
            // side.
            let has_timed_out = self.end.get() == Some(&LinkEnd::TimedOut);
            if let Some(ends) = self.ends.get()
                && self.end.get() != Some(&LinkEnd::ClosedByRelay)
                && (has_timed_out || first_hop.is_unanswered(now))
            {
                let unused_since = first_hop.heard_at.unwrap_or(now);
                self.guard_history.half_open.add(*ends, has_timed_out, unused_since, now);
            }
            self.guard_history.with_ended_links(self.stack, |ended| ended.closed_at = Some(now));
        } else if first_hop.relay.is_none() && !self.is_direct {
            // The link's handshake has failed.
            self.guard_history
                .with_ended_links(self.stack, |ended| ended.note_failed(self.peer, now));
        }
    }
}

/// Bytes of several links together, TLS included.
#[derive(Debug, Default)]
pub(crate) struct LinkBytes {
    pub(crate) received: AtomicU64,
    pub(crate) sent: AtomicU64,
}

impl LinkRecord {
    /// The number of the data core that drives the link; `None` for the control core.
    pub fn data_core(&self) -> Option<u16> {
        let index = u16::try_from(self.core.load(Ordering::Relaxed)).ok()?;
        CoreId(index).data_index()
    }

    /// Whether the link was opened for one-hop circuits, in single onion mode.
    #[doc(hidden)]
    pub fn is_direct(&self) -> bool {
        self.is_direct
    }

    /// Whether `other` leads to the same relay. Until both links have completed their handshakes,
    /// this compares addresses, which is unreliable behind a proxy.
    pub fn has_relay_of(&self, other: &LinkRecord) -> bool {
        match (self.first_hop().relay, other.first_hop().relay) {
            (Some(relay), Some(other_relay)) => relay == other_relay,
            _ => self.peer == other.peer,
        }
    }

    /// Returns the relay's behaviour as a first hop so far.
    pub fn first_hop(&self) -> FirstHop {
        *self.first_hop.lock()
    }
}

/// Store the link's *shared handle*, through which the circuits of every core send cells on the
/// link.
pub fn set_shared(record: &LinkRecord, link: Arc<dyn Any + Send + Sync>) {
    let _ = record.engine_handle.set(link);
}

/// Update a link's [`FirstHop`]. The link enters the index once its relay is known.
pub fn set_first_hop(record: &Arc<LinkRecord>, first_hop: FirstHop) {
    let mut current = record.first_hop.lock();
    // Under the lock, so that a reader who finds the relay finds this too.
    if let (None, Some(_), Some(ends)) = (current.relay, first_hop.relay, record.ends.get())
        && let Some(second) =
            record.guard_history.half_open.note_handshake(*ends, time::cached_now())
    {
        let _ = record.second_link.set(second);
    }
    let before = std::mem::replace(&mut *current, first_hop);
    drop(current);
    if let (None, Some(relay)) = (before.relay, first_hop.relay) {
        let mut links = record.index.by_relay.write();
        links.insert((relay, record.number), Arc::downgrade(record));
    }
    if before.guard().is_none() && first_hop.guard().is_some() && !record.is_direct {
        let mut cores = record.index.guard_cores.write();
        cores.extend(record.data_core().map(|core| (record.number, core)));
    }
}

/// Returns whether the relay may count an earlier link beside this one.
pub fn second_link(record: &LinkRecord) -> Option<SecondLink> {
    record.second_link.get().copied()
}

/// Records a link that an earlier process has left without the guard's knowledge.
pub fn add_half_open(ends: LinkEnds) {
    if let Some(group) = current_group() {
        group.guard_history.half_open.add(ends, true, time::cached_now(), time::cached_now());
    }
}

/// Selects the open links that [`guard_link_ends`] returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnansweredLinks {
    /// Those on which the guard does not answer.
    Only,
    /// All.
    AndOthers,
}

/// Returns the ends of the half-open links, and of open links to guards. Behind a proxy there are
/// none, because the proxy ends its connections itself.
pub fn guard_link_ends(selected: UnansweredLinks) -> Vec<LinkEnds> {
    let Some(group) = current_group() else { return Vec::new() };
    let now = time::cached_now();
    let is_selected = |hop: FirstHop| {
        hop.is_guard && (selected == UnansweredLinks::AndOthers || hop.is_unanswered(now))
    };
    let open = group
        .links()
        .into_iter()
        .filter_map(|link| link.ends.get().copied().filter(|_| is_selected(link.first_hop())));
    let half_open = group.guard_history.half_open.to_reset(now).into_iter();
    half_open.chain(open).filter(|ends| !is_proxy(ends.peer)).collect()
}

/// Whether `peer` is the address of the `outbound_proxy`.
pub(crate) fn is_proxy(peer: std::net::SocketAddr) -> bool {
    let Some(group) = current_group() else { return false };
    group.reachable.get().is_some_and(|reachable| reachable.is_proxy(peer))
}

/// Returns the shared handles (see [`set_shared`]) of a stack's links to `relay`, newest first.
pub fn shared_links<T: Any + Send + Sync>(
    stack: u16,
    relay: &RelayIdentity,
) -> impl Iterator<Item = Arc<T>> {
    let links = links_to(relay).into_iter().filter(move |link| link.stack == stack);
    links.filter_map(|link| shared_link(&link))
}

/// Returns a link's shared handle (see [`set_shared`]).
pub fn shared_link<T: Any + Send + Sync>(record: &LinkRecord) -> Option<Arc<T>> {
    Arc::clone(record.engine_handle.get()?).downcast().ok()
}

/// Returns the data core that owns the newest link to this relay.
pub fn link_core(relay: &RelayIdentity) -> Option<u16> {
    links_to(relay).first()?.data_core()
}

/// Returns the data core that owns a randomly chosen link to a guard.
pub fn random_guard_core() -> Option<u16> {
    let group = current_group()?;
    let cores = group.link_index.guard_cores.read();
    cores.choose(&mut rand::rng()).map(|(_, core)| *core)
}

/// Returns the part of the links to guards that data core `number` owns, from 0 to 1.
pub fn guard_link_share(number: u16) -> f64 {
    let Some(group) = current_group() else { return 0.0 };
    let cores = group.link_index.guard_cores.read();
    cores.iter().filter(|(_, core)| *core == number).count() as f64 / cores.len().max(1) as f64
}

/// Returns the links to this relay, the newest first.
fn links_to(relay: &RelayIdentity) -> Vec<Arc<LinkRecord>> {
    let Some(group) = current_group() else { return Vec::new() };
    // No record may be dropped under the lock, since its `Drop` takes the lock.
    let links = group.link_index.by_relay.read();
    let of_relay = links.range((*relay, 0)..=(*relay, u64::MAX));
    of_relay.rev().filter_map(|(_, link)| link.upgrade()).collect()
}
