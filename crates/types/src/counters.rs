//! The counters of one in-process instance of a service. The instance's own thread (its data core)
//! writes them. Status reports and the load balancing between instances read them.
//!
//! A *request* is a client's decrypted INTRODUCE2, which asks for a rendezvous.
//!
//! All are relaxed atomics, since no decision needs two of them to be consistent. The counters of
//! two instances never share a cache line. A gauge such as `streams_open` is decremented when its
//! [`OpenGuard`] is dropped, so no code path can forget to do so.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::histogram::Histogram;

/// The counters and gauges of one local instance.
#[derive(Debug, Default)]
#[repr(align(128))]
pub struct InstanceCounters {
    introductions_total: AtomicU64,
    /// INTRODUCE2 cells at an introduction point that no descriptor has ever listed.
    introductions_unpublished_total: AtomicU64,
    /// INTRODUCE2 cells that wait to be decrypted.
    introductions_waiting: AtomicU64,
    /// INTRODUCE2 cells that did not decrypt, or asked for something that we do not offer.
    introductions_invalid_total: AtomicU64,
    /// INTRODUCE2 cells that could not be served because we had no Tor directory information.
    introductions_no_directory_total: AtomicU64,
    introductions_panicked_total: AtomicU64,
    /// INTRODUCE2 cells refused because the cell or its rendezvous cookie was seen before.
    replays_refused_total: AtomicU64,
    /// Requests dropped because a queue or every core was full, or after 30 s in a queue.
    queue_full_total: AtomicU64,
    /// Requests that were handed to another core.
    handed_off_total: AtomicU64,
    /// Requests that were handed to another node of the cluster.
    handed_to_nodes_total: AtomicU64,
    /// The part of `handed_to_nodes_total` that was handed over because every local core was full.
    handed_for_room_total: AtomicU64,
    /// Rendezvous that are being built or open.
    rendezvous_open: AtomicU64,
    /// "Young" rendezvous: those being built, and those that still wait for their first stream.
    rendezvous_young: AtomicU64,
    rendezvous_building: AtomicU64,
    rendezvous_total: AtomicU64,
    rendezvous_failed_total: AtomicU64,
    /// Failed rendezvous that were never begun: circuit creation was throttled, and too
    /// many requests were already waiting.
    rendezvous_throttled_total: AtomicU64,
    /// Failed rendezvous that were given up because newer requests were waiting.
    rendezvous_given_up_total: AtomicU64,
    /// Failed rendezvous that were never begun because a link was overloaded.
    rendezvous_turned_away_total: AtomicU64,
    /// Rendezvous that we closed because they had had no stream for a long time.
    rendezvous_idle_closed_total: AtomicU64,
    streams_open: AtomicU64,
    streams_total: AtomicU64,
    streams_refused_total: AtomicU64,
    /// Payload from clients, in bytes.
    bytes_in_total: AtomicU64,
    /// Payload to clients, in bytes.
    bytes_out_total: AtomicU64,
    /// The time from each request until its rendezvous was open.
    pub rendezvous_times: Histogram,
}

/// Decrements a gauge when it is dropped.
#[derive(Debug)]
pub struct OpenGuard {
    counters: Arc<InstanceCounters>,
    gauge: fn(&InstanceCounters) -> &AtomicU64,
}

impl Drop for OpenGuard {
    fn drop(&mut self) {
        (self.gauge)(&self.counters).fetch_sub(1, Ordering::Relaxed);
    }
}

/// Defines two methods for each entry `note => field`: `note` increments the field, and a method
/// with the field's name returns it.
macro_rules! counters {
    ($($(#[$doc:meta])* $note:ident => $field:ident;)*) => {$(
        $(#[$doc])*
        pub fn $note(&self) {
            self.$field.fetch_add(1, Ordering::Relaxed);
        }

        /// Returns the count so far.
        pub fn $field(&self) -> u64 {
            self.$field.load(Ordering::Relaxed)
        }
    )*};
}

impl InstanceCounters {
    counters! {
        /// Count an INTRODUCE2 that has arrived.
        note_introduction => introductions_total;
        /// Count an INTRODUCE2 at an introduction point that was never published.
        note_introduction_unpublished => introductions_unpublished_total;
        /// Count an invalid INTRODUCE2.
        note_introduction_invalid => introductions_invalid_total;
        /// Count an INTRODUCE2 that came while we had no Tor directory information.
        note_introduction_no_directory => introductions_no_directory_total;
        /// Count an INTRODUCE2 on which our own code panicked.
        note_introduction_panicked => introductions_panicked_total;
        /// Count a refused replay.
        note_replay_refused => replays_refused_total;
        /// Count a request that was dropped because there was no room.
        note_queue_full => queue_full_total;
        /// Count a request that was handed to another core.
        note_handed_off => handed_off_total;
        /// Count a request that was handed to another node of the cluster.
        note_handed_to_nodes => handed_to_nodes_total;
        /// Count a request that was handed to another node because every local core was full.
        note_handed_for_room => handed_for_room_total;
        /// Count a rendezvous that was built.
        note_rendezvous => rendezvous_total;
        /// Count a rendezvous that could not be built.
        note_rendezvous_failed => rendezvous_failed_total;
        /// Count a rendezvous that was never begun because circuit creation was throttled.
        note_rendezvous_throttled => rendezvous_throttled_total;
        /// Count a rendezvous that was given up for a newer one.
        note_rendezvous_given_up => rendezvous_given_up_total;
        /// Count a rendezvous that was closed for being idle.
        note_rendezvous_idle_closed => rendezvous_idle_closed_total;
        /// Count a refused stream.
        note_stream_refused => streams_refused_total;
    }

    /// Count a rendezvous that was never begun because a link was overloaded.
    pub fn note_rendezvous_turned_away(&self) {
        self.rendezvous_turned_away_total.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the failed rendezvous that this process has throttled, given up or turned away.
    pub fn rendezvous_shed_total(&self) -> u64 {
        self.rendezvous_throttled_total()
            + self.rendezvous_given_up_total()
            + self.rendezvous_turned_away_total.load(Ordering::Relaxed)
    }

    /// Count a new rendezvous as open until the returned guard is dropped.
    #[must_use]
    pub fn open_rendezvous(self: &Arc<Self>) -> OpenGuard {
        self.raise_gauge(|counters| &counters.rendezvous_open)
    }

    /// Count a rendezvous as being built until the returned guard is dropped.
    #[must_use]
    pub fn building_rendezvous(self: &Arc<Self>) -> OpenGuard {
        self.raise_gauge(|counters| &counters.rendezvous_building)
    }

    /// Count a new rendezvous as young (still without its first stream) until the returned guard is
    /// dropped.
    #[must_use]
    pub fn young_rendezvous(self: &Arc<Self>) -> OpenGuard {
        self.raise_gauge(|counters| &counters.rendezvous_young)
    }

    /// Count an accepted stream. It counts as open until the returned guard is dropped.
    #[must_use]
    pub fn open_stream(self: &Arc<Self>) -> OpenGuard {
        self.streams_total.fetch_add(1, Ordering::Relaxed);
        self.raise_gauge(|counters| &counters.streams_open)
    }

    /// Increment a gauge until the returned guard is dropped.
    fn raise_gauge(self: &Arc<Self>, gauge: fn(&InstanceCounters) -> &AtomicU64) -> OpenGuard {
        gauge(self).fetch_add(1, Ordering::Relaxed);
        OpenGuard { counters: Arc::clone(self), gauge }
    }

    /// Set how many INTRODUCE2 wait for decryption. Only the instance's core calls this.
    pub fn set_introductions_waiting(&self, waiting: usize) {
        self.introductions_waiting.store(waiting as u64, Ordering::Relaxed);
    }

    /// INTRODUCE2 cells that wait to be decrypted now.
    pub fn introductions_waiting(&self) -> u64 {
        self.introductions_waiting.load(Ordering::Relaxed)
    }

    /// Rendezvous that are being built or open now.
    pub fn rendezvous_open(&self) -> u64 {
        self.rendezvous_open.load(Ordering::Relaxed)
    }

    /// Rendezvous that are being built now.
    pub fn rendezvous_building(&self) -> u64 {
        self.rendezvous_building.load(Ordering::Relaxed)
    }

    /// Rendezvous that are being built now, or still wait for their first stream.
    pub fn rendezvous_young(&self) -> u64 {
        self.rendezvous_young.load(Ordering::Relaxed)
    }

    /// Streams that are open now.
    pub fn streams_open(&self) -> u64 {
        self.streams_open.load(Ordering::Relaxed)
    }

    /// Streams accepted so far.
    pub fn streams_total(&self) -> u64 {
        self.streams_total.load(Ordering::Relaxed)
    }

    /// Count payload bytes from a client.
    #[inline]
    pub fn add_bytes_in(&self, bytes: usize) {
        self.bytes_in_total.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Count payload bytes to a client.
    #[inline]
    pub fn add_bytes_out(&self, bytes: usize) {
        self.bytes_out_total.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Payload from clients so far, in bytes.
    pub fn bytes_in_total(&self) -> u64 {
        self.bytes_in_total.load(Ordering::Relaxed)
    }

    /// Payload to clients so far, in bytes.
    pub fn bytes_out_total(&self) -> u64 {
        self.bytes_out_total.load(Ordering::Relaxed)
    }
}

/// Defines the methods that add one instance's counters to another's. A field that is in neither
/// list does not compile.
macro_rules! sums {
    (totals: $($total:ident),*; gauges: $($gauge:ident),*;) => {
        /// Adds the counts of `other` that only grow.
        pub fn add_totals(&self, other: &InstanceCounters) {
            let InstanceCounters { $($total,)* $($gauge: _,)* rendezvous_times } = other;
            $(self.$total.fetch_add($total.load(Ordering::Relaxed), Ordering::Relaxed);)*
            self.rendezvous_times.add(rendezvous_times);
        }

        /// Adds the present values of the gauges of `other`.
        pub fn add_gauges(&self, other: &InstanceCounters) {
            $(self.$gauge.fetch_add(other.$gauge.load(Ordering::Relaxed), Ordering::Relaxed);)*
        }
    };
}

impl InstanceCounters {
    sums! {
        totals: introductions_total, introductions_unpublished_total, introductions_invalid_total,
            introductions_no_directory_total, introductions_panicked_total, replays_refused_total,
            queue_full_total, handed_off_total, handed_to_nodes_total, handed_for_room_total,
            rendezvous_total, rendezvous_failed_total, rendezvous_throttled_total,
            rendezvous_given_up_total, rendezvous_turned_away_total, rendezvous_idle_closed_total,
            streams_total, streams_refused_total, bytes_in_total, bytes_out_total;
        gauges: introductions_waiting, rendezvous_open, rendezvous_young, rendezvous_building,
            streams_open;
    }
}

/// A clone has the present values, and does not follow later changes.
impl Clone for InstanceCounters {
    fn clone(&self) -> InstanceCounters {
        let copy = InstanceCounters::default();
        copy.add_totals(self);
        copy.add_gauges(self);
        copy
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::InstanceCounters;

    #[test]
    fn a_gauge_goes_down_when_its_guard_is_dropped() {
        let counters = Arc::new(InstanceCounters::default());
        let first = counters.open_stream();
        let second = counters.open_stream();
        assert_eq!((counters.streams_open(), counters.streams_total()), (2, 2));
        drop(first);
        assert_eq!((counters.streams_open(), counters.streams_total()), (1, 2));
        drop(second);
        assert_eq!(counters.streams_open(), 0);
    }
}
