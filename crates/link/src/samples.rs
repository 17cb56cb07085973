//! Measures where a link's bytes wait: in our queues, in the network, or at the relay. The link's
//! task takes a sample each second while the link is active, and the control core collects the sums
//! for the reply to "What limits it?".
//!
//! Clients can influence every figure here, so nothing may be steered by them.

use std::ops::AddAssign;
use std::time::Duration;

use rustbalance_runtime::tcp_info::TcpInfo;

use crate::limits;

/// The sums of a link's samples.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkSamples {
    /// The number of samples, which is about the seconds for which the link was active.
    pub count: u64,
    /// The samples at which cells had waited in an engine for over a second.
    pub congested: u64,
    /// The samples at which the kernel had unsent bytes.
    pub backlogged: u64,
    /// The samples at which we held the link below the relay's rate on purpose.
    pub paced: u64,
    /// The samples that have the kernel's figures. A link through a proxy, or through another
    /// process, has none.
    pub with_tcp: u64,
    /// By how much TCP's round trip was above its shortest, in all those samples together.
    pub queue_delay: Duration,
    /// How long bytes have waited because the relay did not read them.
    pub window_limited: Duration,
    /// Segments with data that were sent.
    pub segments_sent: u64,
    /// The part of these that was sent again.
    pub retransmitted: u64,
    /// Segments with data that were received.
    pub segments_received: u64,
    /// The part of these that arrived while an earlier one was missing.
    pub out_of_order: u64,
    /// The CREATEs that the relay has accepted.
    pub creates: u64,
    /// The part of these whose answer took much longer than the link's fastest.
    pub late_creates: u64,
}

/// The state of a link at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LinkReading {
    /// The bytes of both directions so far.
    pub(crate) bytes: u64,
    pub(crate) is_congested: bool,
    pub(crate) is_paced: bool,
    pub(crate) tcp: Option<TcpInfo>,
}

impl LinkSamples {
    /// Returns the sample of the time between two readings.
    pub(crate) fn between(before: &LinkReading, now: &LinkReading) -> LinkSamples {
        let sample = LinkSamples {
            count: 1,
            congested: now.is_congested.into(),
            paced: now.is_paced.into(),
            ..LinkSamples::default()
        };
        let Some((old, new)) = before.tcp.zip(now.tcp) else { return sample };
        let growth = |count: fn(TcpInfo) -> u32| count(new).wrapping_sub(count(old)).into();
        LinkSamples {
            backlogged: (new.unsent_bytes > 0).into(),
            with_tcp: 1,
            queue_delay: new.round_trip.saturating_sub(new.shortest_round_trip),
            window_limited: new.window_limited.saturating_sub(old.window_limited),
            segments_sent: growth(|tcp| tcp.segments_sent),
            retransmitted: growth(|tcp| tcp.retransmitted),
            segments_received: growth(|tcp| tcp.segments_received),
            out_of_order: growth(|tcp| tcp.out_of_order),
            ..sample
        }
    }

    /// Returns the sample of a CREATE whose answer took `delay` longer than the link's fastest.
    pub(crate) fn of_create(delay: Duration) -> LinkSamples {
        let is_late = delay > Duration::from_millis(limits::LATE_CREATE_MS);
        LinkSamples { creates: 1, late_creates: is_late.into(), ..LinkSamples::default() }
    }
}

impl AddAssign for LinkSamples {
    fn add_assign(&mut self, other: LinkSamples) {
        self.count += other.count;
        self.congested += other.congested;
        self.backlogged += other.backlogged;
        self.paced += other.paced;
        self.with_tcp += other.with_tcp;
        self.queue_delay += other.queue_delay;
        self.window_limited += other.window_limited;
        self.segments_sent += other.segments_sent;
        self.retransmitted += other.retransmitted;
        self.segments_received += other.segments_received;
        self.out_of_order += other.out_of_order;
        self.creates += other.creates;
        self.late_creates += other.late_creates;
    }
}

impl LinkReading {
    /// Whether the link is worth a further sample although it may carry nothing.
    pub(crate) fn has_waiting_bytes(&self) -> bool {
        self.is_congested || self.tcp.is_some_and(|tcp| tcp.unsent_bytes > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::{LinkReading, LinkSamples, TcpInfo};

    #[test]
    fn a_count_that_wraps_around_grows_and_a_link_without_tcp_has_no_such_figures() {
        let reading = |segments_sent| LinkReading {
            tcp: Some(TcpInfo { segments_sent, ..TcpInfo::default() }),
            ..LinkReading::default()
        };
        let sample = LinkSamples::between(&reading(u32::MAX - 1), &reading(3));
        assert_eq!((sample.count, sample.with_tcp, sample.segments_sent), (1, 1, 5));
        let sample = LinkSamples::between(&LinkReading::default(), &reading(3));
        assert_eq!((sample.count, sample.with_tcp, sample.segments_sent), (1, 0, 0));
    }
}
