//! How far our clock is off, as relays report when a link opens (tor-spec, NETINFO), and whether
//! our clock is proven to be fast.
//!
//! arti's own estimate is meant for clients in trouble: it waits for eight relays and for 15
//! minutes. A service has a link or two. Status shows the median of what their relays report; a
//! clock that is off either way gets a warning. No link is opened for this. In a cluster, a node
//! leaves publishing to others if its clock is slow by the limit below and another node confirms
//! that.
//!
//! The publisher does not publish with a clock that is *proven* to be fast by
//! [`limits::CLOCK_SKEW_PUBLISH_MS_MAX`] or more: revision counters from the future would block the
//! next publisher for as long. A guard stays for months; if one guard's report were enough, the
//! guard could silence the service without being suspected. So a proof needs more:
//!
//! * three relays or more: their median, unless it puts the time before the beginning of the
//!   consensus, which the authorities have signed;
//! * one or two relays: their median, if the consensus is over by our clock and not by theirs.
//!
//! A consensus that is over by our clock proves nothing alone: there may be no newer one to fetch.
//! The consensus cannot show an error that is smaller than the rest of its three hours. So a clock
//! that is fast by minutes, reported by one or two relays, is only a warning: the counters are
//! ahead by those minutes, and another publisher would be refused for that long.
//!
//! An HSDir's refusal proves no fast clock. An HSDir refuses a counter *below* the one that it
//! holds, which at most means that our clock is slow, or was fast before. A slow clock does not
//! block us: its counters are refused at worst, and the next counter exceeds the one that the HSDir
//! holds (`rustbalance_onion::publish::revision`).
//!
//! A link reports once. To notice that the wall clock is set later, it is compared with the time
//! since the machine's start, which cannot be set and which runs on while the machine sleeps.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use nix::time::{ClockId, clock_gettime};
use tor_llcrypto::pk::rsa::RsaIdentity;
use tor_netdoc::doc::netstatus::Lifetime;
use tor_proto::ClockSkew;

use crate::limits;

#[derive(Clone, Copy, Debug)]
struct Clocks {
    /// The wall clock, which can be set: time since 1970.
    wall: Duration,
    /// The clock that cannot be set: time since the machine's start, `CLOCK_BOOTTIME`.
    boot: Duration,
}

impl Clocks {
    fn now() -> Clocks {
        let wall = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let boot = clock_gettime(ClockId::CLOCK_BOOTTIME).map(Duration::from).unwrap_or_default();
        Clocks { wall, boot }
    }

    /// How far the wall clock was set ahead since `then`, in milliseconds.
    fn set_ahead_since(self, then: Clocks) -> i64 {
        let whole = |time: Duration| i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
        let wall = whole(self.wall).saturating_sub(whole(then.wall));
        wall.saturating_sub(whole(self.boot).saturating_sub(whole(then.boot)))
    }
}

/// What proves that our clock is fast.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FastProof {
    /// The median of so many relays.
    Relays(usize),
    /// One or two relays, and the consensus's times.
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

#[derive(Clone, Copy, Debug)]
struct RelaySkew {
    relay: RsaIdentity,
    /// Our clock's skew in milliseconds, positive when it was behind.
    skew_ms: i64,
    at: Clocks,
}

/// What the relays of open links said.
#[derive(Debug, Default)]
pub(crate) struct Skews {
    /// By the link's number; `None` for a link that cannot be asked.
    by_link: Mutex<BTreeMap<u64, Option<RelaySkew>>>,
    /// Whether a consensus has proven that our clock is fast; cleared by another consensus or by
    /// relays.
    was_shown: AtomicBool,
}

impl Skews {
    fn list(&self) -> MutexGuard<'_, BTreeMap<u64, Option<RelaySkew>>> {
        self.by_link.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Forget links that have closed.
    pub(crate) fn keep_only(&self, open: &[u64]) {
        self.list().retain(|number, _| open.contains(number));
    }

    /// Whether this link's relay was asked.
    pub(crate) fn knows(&self, link: u64) -> bool {
        self.list().contains_key(&link)
    }

    pub(crate) fn note(&self, link: u64, relay: RsaIdentity, skew: ClockSkew) {
        self.note_at(link, relay, skew, Clocks::now());
    }

    fn note_at(&self, link: u64, relay: RsaIdentity, skew: ClockSkew, at: Clocks) {
        self.list().insert(link, Some(RelaySkew { relay, skew_ms: milliseconds(skew), at }));
    }

    /// A link's relay cannot be asked.
    pub(crate) fn note_silent(&self, link: u64) {
        self.list().insert(link, None);
    }

    /// The median; of two middle values the smaller skew; `None` while no relay has reported.
    pub(crate) fn median_ms(&self) -> Option<i64> {
        self.median_ms_at(Clocks::now())
    }

    fn median_ms_at(&self, now: Clocks) -> Option<i64> {
        median(&self.reported_at(now))
    }

    /// What each relay reports now, sorted; of a relay with several links, the newest link's.
    fn reported_at(&self, now: Clocks) -> Vec<i64> {
        let skew = |reported: &RelaySkew| {
            reported.skew_ms.saturating_sub(now.set_ahead_since(reported.at))
        };
        let list = self.list();
        let by_relay = list.values().flatten().map(|reported| (reported.relay, skew(reported)));
        let by_relay: BTreeMap<RsaIdentity, i64> = by_relay.collect();
        let mut all: Vec<i64> = by_relay.into_values().collect();
        all.sort_unstable();
        all
    }

    /// The proof that our clock is too fast to publish with, if there is one; `consensus` is the
    /// lifetime of the newest consensus.
    pub(crate) fn proof_of_fast(&self, consensus: Option<&Lifetime>) -> Option<FastProof> {
        self.proof_of_fast_at(consensus, Clocks::now())
    }

    fn proof_of_fast_at(&self, consensus: Option<&Lifetime>, now: Clocks) -> Option<FastProof> {
        let reported = self.reported_at(now);
        let tolerance = Duration::from_millis(limits::CLOCK_SKEW_PUBLISH_MS_MAX);
        let fast = median(&reported).filter(|skew| *skew < 0).map(i64::unsigned_abs);
        let fast = fast.map(Duration::from_millis).filter(|fast| *fast >= tolerance);
        let Some(fast) = fast else {
            self.was_shown.store(false, Ordering::Relaxed);
            return None;
        };
        let ours = SystemTime::UNIX_EPOCH + now.wall;
        let theirs = SystemTime::UNIX_EPOCH + now.wall.saturating_sub(fast);
        let has_begun = |consensus: &Lifetime| theirs + tolerance >= consensus.valid_after();
        if reported.len() >= limits::CLOCK_RELAYS_MIN && consensus.is_none_or(has_begun) {
            return Some(FastProof::Relays(reported.len()));
        }
        let consensus = consensus?;
        if ours <= consensus.valid_until() {
            self.was_shown.store(false, Ordering::Relaxed);
        } else if has_begun(consensus) && theirs <= consensus.valid_until() {
            self.was_shown.store(true, Ordering::Relaxed);
        }
        self.was_shown.load(Ordering::Relaxed).then_some(FastProof::Consensus)
    }
}

/// The median of a sorted list; of two middle values the smaller skew.
fn median(all: &[i64]) -> Option<i64> {
    let (low, high) = (*all.get(all.len().checked_sub(1)? / 2)?, *all.get(all.len() / 2)?);
    Some(if low.unsigned_abs() <= high.unsigned_abs() { low } else { high })
}

/// Positive when our clock is behind.
fn milliseconds(skew: ClockSkew) -> i64 {
    let whole = |skew: Duration| i64::try_from(skew.as_millis()).unwrap_or(i64::MAX);
    match skew {
        ClockSkew::Slow(skew) => whole(skew),
        ClockSkew::Fast(skew) => -whole(skew),
        ClockSkew::None => 0,
    }
}

#[cfg(test)]
mod tests;
