//! Estimates how far our clock is off, from the times that relays report when a link opens
//! (tor-spec, NETINFO). Also decides whether our clock is *proven* to be fast, in which case no
//! descriptor is published.
//!
//! arti's own estimate is not used, because it needs eight relays and 15 minutes, and a service has
//! only one or two links. Our estimate is the median of the reports on the links that are open
//! anyway. The status shows it, and a clock that is off in either direction causes a warning. In a
//! cluster, we leave publishing to the other nodes if our clock is slow by
//! [`limits::CLOCK_SKEW_PUBLISH_MS_MAX`] and another node confirms the error.
//!
//! A descriptor's revision counter is derived from the clock, and HSDirs accept only higher
//! counters. After counters from a fast clock, HSDirs would refuse the next publisher's descriptors
//! until real time has caught up. So nothing is published while our clock is proven to be fast by
//! [`limits::CLOCK_SKEW_PUBLISH_MS_MAX`] or more.
//!
//! One guard's report is no proof. A guard is kept for months, and could otherwise silence the
//! service without being suspected. The median of the reports counts as proof only in these cases:
//!
//! * Three or more relays have reported, and the time that they report is not before the start of
//!   the consensus, whose times the authorities have signed.
//! * One or two relays have reported, and the consensus has expired by our clock but is valid by
//!   theirs.
//!
//! An expired consensus alone proves nothing, because there may be no newer one to fetch. And the
//! consensus can confirm only an error that exceeds the remainder of its three-hour lifetime. So if
//! only one or two relays report that our clock is fast by some minutes, we warn but still publish.
//! The counters are then ahead by those minutes, and another publisher would be refused for that
//! long.
//!
//! Refused uploads are not used as evidence of a fast clock. An HSDir refuses a counter *below* the
//! one that it holds. That means at most that our clock is slow, or was fast before. A slow clock
//! does not stop us from publishing: at worst an upload is refused, and the next upload uses a
//! counter above the HSDir's (`rustbalance_onion::publish::revision`).
//!
//! A relay reports its time only once for each link, and our wall clock may be set afterwards. To
//! notice that, the wall clock is compared with the time since boot, which cannot be set and which
//! keeps running while the machine is suspended.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use rustbalance_types::clock;
use rustbalance_types::sync::Mutex;
use tor_llcrypto::pk::rsa::RsaIdentity;
use tor_netdoc::doc::netstatus::Lifetime;
use tor_proto::ClockSkew;

use crate::limits;

/// A reading of two clocks at the same moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clocks {
    /// The wall clock, which can be set: time since 1970.
    wall: Duration,
    /// The clock that cannot be set: time since the machine's start, `CLOCK_BOOTTIME`.
    boot: Duration,
}

impl Clocks {
    pub(crate) fn now() -> Clocks {
        Clocks { wall: clock::unix_time(), boot: clock::boot_time() }
    }

    /// The reading at the machine's boot, by a wall clock that gives the boot this date.
    pub(crate) fn at_boot(date: SystemTime) -> Clocks {
        let wall = date.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        Clocks { wall, boot: Duration::ZERO }
    }

    /// How far the wall clock was set ahead since `then`, in milliseconds.
    fn set_ahead_since(self, then: Clocks) -> i64 {
        let to_millis = |time: Duration| i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
        let wall = to_millis(self.wall).saturating_sub(to_millis(then.wall));
        wall.saturating_sub(to_millis(self.boot).saturating_sub(to_millis(then.boot)))
    }
}

/// The evidence that our clock is fast.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FastProof {
    /// The median of the reports of this number of relays.
    Relays(usize),
    /// The reports of one or two relays, confirmed by the lifetime of the consensus.
    Consensus,
}

impl fmt::Display for FastProof {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FastProof::Relays(count) => write!(out, "{count} relays report"),
            FastProof::Consensus => out.write_str("a guard and the times of the consensus show"),
        }
    }
}

/// The clock skew that one relay has reported.
#[derive(Clone, Copy, Debug)]
struct RelaySkew {
    relay: RsaIdentity,
    /// The skew in milliseconds; positive if our clock was behind the relay's.
    skew_ms: i64,
    /// Our clocks, as they were set when the link opened.
    at: Clocks,
}

/// The clock skews that the relays of a stack's open links have reported.
#[derive(Debug, Default)]
pub(crate) struct Skews {
    /// The report of each link, by the link's number; `None` if the report could not be read.
    by_link: Mutex<BTreeMap<u64, Option<RelaySkew>>>,
    /// Whether a consensus has confirmed that our clock is fast. Cleared when a consensus is valid
    /// by our clock, or when the relays no longer report a fast clock.
    is_proven_by_consensus: AtomicBool,
}

impl Skews {
    /// Forget the links whose numbers are not in `open`.
    pub(crate) fn retain_links(&self, open: &[u64]) {
        self.by_link.lock().retain(|number, _| open.contains(number));
    }

    /// Whether `link` has been recorded, with or without a report.
    pub(crate) fn has_link(&self, link: u64) -> bool {
        self.by_link.lock().contains_key(&link)
    }

    /// Records the skew that the relay of `link` has reported, with a reading of our clocks.
    pub(crate) fn note_at(&self, link: u64, relay: RsaIdentity, skew: ClockSkew, at: Clocks) {
        let report = RelaySkew { relay, skew_ms: milliseconds(skew), at };
        self.by_link.lock().insert(link, Some(report));
    }

    /// Record that no report could be read for `link`, so that it is not tried again.
    pub(crate) fn note_no_report(&self, link: u64) {
        self.by_link.lock().insert(link, None);
    }

    /// Returns the median of the reported skews, positive if our clock is behind; `None` while no
    /// relay has reported.
    pub(crate) fn median_ms_at(&self, now: Clocks) -> Option<i64> {
        median(&self.skews_at(now))
    }

    /// Returns each relay's skew, sorted, and corrected for any setting of the wall clock since the
    /// report. If a relay has several links, its newest link counts.
    fn skews_at(&self, now: Clocks) -> Vec<i64> {
        let skew = |reported: &RelaySkew| {
            reported.skew_ms.saturating_sub(now.set_ahead_since(reported.at))
        };
        let reports = self.by_link.lock();
        let by_relay = reports.values().flatten().map(|reported| (reported.relay, skew(reported)));
        let by_relay: BTreeMap<RsaIdentity, i64> = by_relay.collect();
        let mut skews: Vec<i64> = by_relay.into_values().collect();
        skews.sort_unstable();
        skews
    }

    /// Returns the proof that our clock is too fast to publish with, if there is one. `consensus`
    /// is the lifetime of the newest consensus.
    pub(crate) fn proof_of_fast_clock_at(
        &self,
        consensus: Option<&Lifetime>,
        now: Clocks,
    ) -> Option<FastProof> {
        let reported = self.skews_at(now);
        let tolerance = Duration::from_millis(limits::CLOCK_SKEW_PUBLISH_MS_MAX);
        let ahead_by = median(&reported).filter(|skew| *skew < 0).map(i64::unsigned_abs);
        let ahead_by =
            ahead_by.map(Duration::from_millis).filter(|ahead_by| *ahead_by >= tolerance);
        let Some(ahead_by) = ahead_by else {
            self.is_proven_by_consensus.store(false, Ordering::Relaxed);
            return None;
        };
        let our_time = SystemTime::UNIX_EPOCH + now.wall;
        let relay_time = SystemTime::UNIX_EPOCH + now.wall.saturating_sub(ahead_by);
        let has_begun_by_relay_time =
            |consensus: &Lifetime| relay_time + tolerance >= consensus.valid_after();
        if reported.len() >= limits::CLOCK_RELAYS_MIN
            && consensus.is_none_or(has_begun_by_relay_time)
        {
            return Some(FastProof::Relays(reported.len()));
        }
        let consensus = consensus?;
        if our_time <= consensus.valid_until() {
            self.is_proven_by_consensus.store(false, Ordering::Relaxed);
        } else if has_begun_by_relay_time(consensus) && relay_time <= consensus.valid_until() {
            self.is_proven_by_consensus.store(true, Ordering::Relaxed);
        }
        self.is_proven_by_consensus.load(Ordering::Relaxed).then_some(FastProof::Consensus)
    }
}

/// Returns the median of a sorted list. Of two middle values it returns the one closer to zero.
fn median(skews: &[i64]) -> Option<i64> {
    let low = *skews.get(skews.len().checked_sub(1)? / 2)?;
    let high = *skews.get(skews.len() / 2)?;
    Some(if low.unsigned_abs() <= high.unsigned_abs() { low } else { high })
}

/// Converts a skew to milliseconds, positive if our clock is behind.
fn milliseconds(skew: ClockSkew) -> i64 {
    let to_millis = |skew: Duration| i64::try_from(skew.as_millis()).unwrap_or(i64::MAX);
    match skew {
        ClockSkew::Slow(skew) => to_millis(skew),
        ClockSkew::Fast(skew) => -to_millis(skew),
        ClockSkew::None => 0,
    }
}

#[cfg(test)]
mod tests;
