//! A record of each open link, and an index of the links by relay.
//!
//! Each link's task writes its record. The records are read for the status report, to judge guards,
//! and to choose the core that serves a client. The free functions act on the links of the calling
//! core's process.

use std::any::Any;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::SystemTime;

use rustbalance_circuit::LinkPressure;
use rustbalance_runtime::{CoreId, current_core, time};
use rustbalance_types::sync::{Mutex, RwLock};

use crate::first_hop::{FirstHop, GuardHistory, RelayIdentity};
use crate::group::current_group;
use crate::half_open::{LinkEnds, SecondLink};
use crate::samples::LinkSamples;
use crate::trusted_time;

/// The record of one link to a relay. The core that polls the link updates the record,
/// and any core may read it.
#[derive(Debug)]
pub struct LinkRecord {
    /// Identifies the link without revealing the relay's address: links are numbered as they open.
    pub number: u64,
    /// The relay's address, or that of the `outbound_proxy`. Never shown to the operator.
    pub(crate) peer: SocketAddr,
    /// The core that polls the link now: 0 for the control core, and `n + 1` for data core `n`.
    pub(crate) core: AtomicUsize,
    /// The number of the Tor stack (set of arti's managers) that opened the link.
    pub stack: u16,
    /// Bytes received from the relay, TLS included.
    pub bytes_in: AtomicU64,
    /// Bytes sent to the relay, TLS included.
    pub bytes_out: AtomicU64,
    first_hop: Mutex<FirstHop>,
    /// Written by the engines that have circuits on the link.
    pressure: Arc<LinkPressure>,
    /// The link's task adds to these, and the control core takes them.
    pub(crate) samples: Mutex<LinkSamples>,
    /// The link's `SharedLink`, through which the circuits of every core send cells on the link. It
    /// is stored as `Any` because the module `shared` depends on this one.
    pub(crate) shared: OnceLock<Arc<dyn Any + Send + Sync>>,
    /// The ends of the link's connection, once this process has its socket. Never set for a direct
    /// link.
    pub(crate) ends: OnceLock<LinkEnds>,
    /// Set with the handshake if the relay may count an earlier link too.
    second_link: OnceLock<SecondLink>,
    /// How the link has ended. Stays unset after any end that [`LinkEnd`] does not list.
    pub(crate) end: OnceLock<LinkEnd>,
    /// Whether the link was opened for one-hop circuits, in single onion mode.
    is_direct: bool,
    /// The date of the machine's boot by the wall clock, when the link opened.
    booted_at: SystemTime,
    /// The registry that lists the link.
    pub(crate) registry: Arc<LinkRegistry>,
}

/// How a link has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LinkEnd {
    /// Our kernel has given the connection up, without the relay's knowledge.
    TimedOut,
    /// The relay has closed the connection.
    ClosedByRelay,
}

/// The open links of a process, and the facts that outlive a link.
#[derive(Debug, Default)]
pub(crate) struct LinkRegistry {
    /// The records, oldest first. The entries of closed links are removed lazily.
    records: RwLock<Vec<Weak<LinkRecord>>>,
    /// The links that have completed their handshake, by relay and link number.
    by_relay: RwLock<BTreeMap<(RelayIdentity, u64), Weak<LinkRecord>>>,
    /// For each link to a guard: the number of the link, and the number of its data core.
    guard_cores: RwLock<Vec<(u64, u16)>>,
    /// The number that the next link gets.
    next_number: AtomicU64,
    /// The guards to which closed links led, and the recent failures to open a link.
    pub(crate) history: GuardHistory,
    /// Set by [`crate::CoreGroup::stop_sending`].
    pub(crate) is_ending: AtomicBool,
    received: ByteTotal,
    sent: ByteTotal,
}

/// The bytes of all links in one direction, TLS included.
#[derive(Debug, Default)]
struct ByteTotal {
    /// The bytes of the links that have closed.
    closed: AtomicU64,
    /// The highest total that was reported.
    reported: AtomicU64,
}

impl ByteTotal {
    /// Returns the total, given the counters of the `open` links. A link that is just closing may
    /// be missing from the sum for a moment, so this never returns less than an earlier call.
    fn read<'a>(&self, open: impl Iterator<Item = &'a AtomicU64>) -> u64 {
        let open: u64 = open.map(|bytes| bytes.load(Ordering::Relaxed)).sum();
        let sum = open + self.closed.load(Ordering::Relaxed);
        self.reported.fetch_max(sum, Ordering::Relaxed).max(sum)
    }
}

impl LinkRegistry {
    /// Creates and lists the record of a link that the calling core has opened.
    pub(crate) fn add(
        self: &Arc<Self>,
        peer: SocketAddr,
        stack: u16,
        is_direct: bool,
    ) -> Arc<LinkRecord> {
        let data_core = current_core().and_then(CoreId::data_index);
        let record = Arc::new(LinkRecord {
            number: self.next_number.fetch_add(1, Ordering::Relaxed),
            peer,
            core: AtomicUsize::new(data_core.map_or(0, |number| usize::from(number) + 1)),
            stack,
            bytes_in: AtomicU64::new(0),
            bytes_out: AtomicU64::new(0),
            first_hop: Mutex::default(),
            pressure: Arc::default(),
            samples: Mutex::default(),
            shared: OnceLock::new(),
            ends: OnceLock::new(),
            second_link: OnceLock::new(),
            end: OnceLock::new(),
            is_direct,
            booted_at: trusted_time::booted_at(),
            registry: Arc::clone(self),
        });
        let mut records = self.records.write();
        if records.len() == records.capacity() {
            records.retain(|link| link.strong_count() > 0);
        }
        records.push(Arc::downgrade(&record));
        record
    }

    /// Returns the open links, oldest first.
    pub(crate) fn links(&self) -> Vec<Arc<LinkRecord>> {
        self.records.read().iter().filter_map(Weak::upgrade).collect()
    }

    /// Returns the number and the data core of each link to a guard.
    pub(crate) fn guard_cores(&self) -> Vec<(u64, u16)> {
        self.guard_cores.read().clone()
    }

    /// Returns the bytes received and sent on all links so far, including closed links.
    pub(crate) fn total_bytes(&self) -> (u64, u64) {
        let links = self.links();
        let received = self.received.read(links.iter().map(|link| &link.bytes_in));
        let sent = self.sent.read(links.iter().map(|link| &link.bytes_out));
        (received, sent)
    }
}

impl Drop for LinkRecord {
    fn drop(&mut self) {
        let LinkRegistry { by_relay, guard_cores, history, received, sent, .. } = &*self.registry;
        received.closed.fetch_add(self.bytes_in.load(Ordering::Relaxed), Ordering::Relaxed);
        sent.closed.fetch_add(self.bytes_out.load(Ordering::Relaxed), Ordering::Relaxed);
        let first_hop = self.first_hop();
        let now = time::cached_now();
        if let Some(relay) = first_hop.relay {
            by_relay.write().remove(&(relay, self.number));
        }
        if let Some(guard) = first_hop.guard().filter(|_| !self.is_direct) {
            guard_cores.write().retain(|(link, _)| *link != self.number);
            history.note_closed(guard, now);
            // The guard may not know of the end if our kernel has timed out, or if a CREATE got no
            // answer. Only after a timeout can a connection from the same port reset the guard's
            // side: a link that was merely silent may lead through a proxy.
            let has_timed_out = self.end.get() == Some(&LinkEnd::TimedOut);
            if let Some(ends) = self.ends.get()
                && self.end.get() != Some(&LinkEnd::ClosedByRelay)
                && (has_timed_out || first_hop.is_unanswered(now))
            {
                let unused_since = first_hop.heard_at.unwrap_or(now);
                history.half_open.add(*ends, has_timed_out, unused_since, now);
            }
            history.with_ended_links(self.stack, |ended| ended.closed_at = Some(now));
        } else if first_hop.relay.is_none() && !self.is_direct {
            // The link's handshake has failed.
            history.with_ended_links(self.stack, |ended| ended.note_failed(self.peer, now));
        }
    }
}

impl LinkRecord {
    /// The number of the data core that drives the link; `None` for the control core.
    pub fn data_core(&self) -> Option<u16> {
        u16::try_from(self.core.load(Ordering::Relaxed)).ok()?.checked_sub(1)
    }

    /// Whether the link was opened for one-hop circuits, in single onion mode.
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

    /// Returns how far the demand on the link exceeds what it carries.
    pub fn pressure(&self) -> &Arc<LinkPressure> {
        &self.pressure
    }

    /// Returns the samples since the last call.
    pub fn take_samples(&self) -> LinkSamples {
        std::mem::take(&mut self.samples.lock())
    }

    /// Returns the earlier link that the relay may still count beside this one, if there is one.
    pub fn second_link(&self) -> Option<SecondLink> {
        self.second_link.get().copied()
    }

    /// Updates the link's [`FirstHop`]. The link enters the index once its relay is known.
    pub(crate) fn set_first_hop(self: &Arc<Self>, first_hop: FirstHop) {
        let LinkRegistry { by_relay, guard_cores, history, .. } = &*self.registry;
        let mut current = self.first_hop.lock();
        // Set `second_link` under the lock, so that a reader that sees the relay sees both.
        if let (None, Some(_), Some(ends)) = (current.relay, first_hop.relay, self.ends.get())
            && let Some(second) = history.half_open.note_handshake(*ends, time::cached_now())
        {
            let _ = self.second_link.set(second);
        }
        let before = std::mem::replace(&mut *current, first_hop);
        drop(current);
        if let (None, Some(relay)) = (before.relay, first_hop.relay) {
            by_relay.write().insert((relay, self.number), Arc::downgrade(self));
            trusted_time::note_verified(self.number);
        }
        if before.guard().is_none() && first_hop.guard().is_some() && !self.is_direct {
            guard_cores.write().extend(self.data_core().map(|core| (self.number, core)));
        }
    }

    /// Returns the link's `SharedLink`, once it is stored.
    pub(crate) fn shared<T: Any + Send + Sync>(&self) -> Option<Arc<T>> {
        Arc::clone(self.shared.get()?).downcast().ok()
    }
}

/// Records a link of an earlier process, whose end the guard may not have seen.
pub fn add_half_open(ends: LinkEnds) {
    if let Some(group) = current_group() {
        group.registry.history.half_open.add(ends, true, time::cached_now(), time::cached_now());
    }
}

/// Selects the open links that [`guard_link_ends`] returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnansweredLinks {
    /// Only the links on which the guard does not answer.
    Only,
    /// All open links to guards.
    AndOthers,
}

/// Returns the addresses of the half-open links, and of the `selected` open links to guards. Behind
/// a proxy there are none, because the proxy ends its connections itself.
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
    let half_open = group.registry.history.half_open.to_reset(now).into_iter();
    half_open.chain(open).filter(|ends| !is_proxy(ends.peer)).collect()
}

/// Returns the date of the machine's boot by the wall clock, as that was set when `link` opened.
pub fn booted_at_by(link: &LinkRecord) -> SystemTime {
    link.booted_at
}

/// Whether `peer` is the address of the `outbound_proxy`.
pub(crate) fn is_proxy(peer: SocketAddr) -> bool {
    let Some(group) = current_group() else { return false };
    group.reachable.get().is_some_and(|reachable| reachable.is_proxy(peer))
}

/// Returns the data core that owns the newest link to this relay.
pub fn link_core(relay: &RelayIdentity) -> Option<u16> {
    links_to(relay).first()?.data_core()
}

/// Returns the part of the links to guards that data core `number` owns, from 0 to 1.
pub fn guard_link_share(number: u16) -> f64 {
    let Some(group) = current_group() else { return 0.0 };
    let cores = group.registry.guard_cores.read();
    cores.iter().filter(|(_, core)| *core == number).count() as f64 / cores.len().max(1) as f64
}

/// Returns the links to this relay, the newest first.
pub(crate) fn links_to(relay: &RelayIdentity) -> Vec<Arc<LinkRecord>> {
    let Some(group) = current_group() else { return Vec::new() };
    // No record may be dropped under the lock, since its `Drop` takes the lock.
    let links = group.registry.by_relay.read();
    let of_relay = links.range((*relay, 0)..=(*relay, u64::MAX));
    of_relay.rev().filter_map(|(_, link)| link.upgrade()).collect()
}
