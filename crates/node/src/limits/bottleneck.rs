//! The thresholds of the reply to "What limits it?". `tests/long/rough/bottleneck.rs` tests them.

/// The time between two judgements.
pub(crate) const INTERVAL_SECONDS: u64 = 5;

/// A judgement reads so many intervals.
pub(crate) const WINDOW_INTERVALS: usize = 4;

/// On a quiet service it reads older ones, up to five minutes, until it has [`SAMPLES_ENOUGH`].
pub(crate) const INTERVALS_MAX: usize = 60;

/// So many requests, or rendezvous, are enough for a judgement.
pub(crate) const SAMPLES_ENOUGH: u64 = 10;

/// Fewer slow or failed events than this may be chance.
pub(crate) const EVENTS_MIN: u64 = 4;

/// When a nearer cause has ended, the rendezvous of so many intervals may still be slow by it.
pub(crate) const AFTERMATH_INTERVALS: usize = 2;

/// A rendezvous, a backend or a core that takes longer is slow. This is a bound of the histograms.
pub(crate) const SLOW_MS: u64 = rustbalance_proxy::limits::BACKEND_LATE_MS;

/// A task that waits longer for its core is late. This is a bound of the histograms.
pub(crate) const LAG_MS: u64 = 100;

/// A core that has work for so much of the time is the limit.
pub(crate) const BUSY_PERCENT: u64 = 90;

/// Shares of the time, of the links or of the clients.
pub(crate) const SOME_PERCENT: u64 = 25;
pub(crate) const THIRD_PERCENT: u64 = 33;
pub(crate) const HALF_PERCENT: u64 = 50;
pub(crate) const MOST_PERCENT: u64 = 70;

/// A relay whose receive window holds a link up for so much of the time does not read fast enough.
pub(crate) const WINDOW_LIMITED_PERCENT: u64 = 10;

/// Below this share, the relay's window is not what cells wait for.
pub(crate) const WINDOW_OPEN_PERCENT: u64 = 2;

/// The network hinders a link that has to send so many of its segments again.
pub(crate) const RETRANSMITTED_PERCENT: u64 = 2;

/// The same for the segments that arrive out of order. One loss puts many segments out of order.
pub(crate) const OUT_OF_ORDER_PERCENT: u64 = 10;

/// The same for a round trip that is so much above its shortest. Less explains no long wait.
pub(crate) const QUEUE_DELAY_MS: u64 = 300;

/// From this share of dropped introductions on, more of them come than are admitted.
pub(crate) const DROPPED_PERCENT: u64 = 10;

/// Fewer introductions a second are no flood, even if they lead to no request.
pub(crate) const FLOOD_RATE_MIN: u64 = 10;

const _: () = assert!(WINDOW_INTERVALS < INTERVALS_MAX);
