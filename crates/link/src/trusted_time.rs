//! Compares this machine's clock with the times that relays report (tor-spec, NETINFO), and keeps
//! the *guard time*: the clock by which guards and vanguards are dated and expire.
//!
//! The guard time runs with the time since boot, which cannot be set. It begins in 1970, when
//! nothing has expired, and only these move it, and only forward:
//!
//! * the start of a consensus, which the authorities have signed;
//! * a time that has passed both by our wall clock and by the latest relays, if one is verified.
//!
//! So it equals a right wall clock from the first link on, and neither a wrong clock nor a relay
//! can put it ahead alone. Each link reports its relay's time here, also if its handshake fails.
//! `rustbalance_tor` reports each consensus, and blames no guard for the effects of a wrong clock.
//!
//! Every clock is kept as the date that it gives to the machine's boot. That date changes only if
//! the clock is set.

use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use rustbalance_types::clock;
use rustbalance_types::sync::Mutex;

use crate::limits;

/// Written by the tasks of links and by the directory; read by every core. All Tor stacks of a
/// process have the same clock.
static CLOCKS: Mutex<KnownClocks> = Mutex::new(KnownClocks::new());

/// How far our wall clock is off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockError {
    /// Our clock is behind by this much.
    Slow(Duration),
    /// Our clock is ahead by this much.
    Fast(Duration),
}

/// A reading of our own clocks.
#[derive(Clone, Copy)]
struct OwnClocks {
    booted_at: SystemTime,
    since_boot: Duration,
}

/// The time that one relay has reported.
struct RelayClock {
    link: u64,
    /// Tells relays apart. `None` behind a proxy, where all count as one relay.
    peer: Option<SocketAddr>,
    booted_at: SystemTime,
    /// Whether arti has accepted the relay's certificates.
    is_verified: bool,
    /// The time since boot at the relay's first report, and at this one.
    first_at: Duration,
    latest_at: Duration,
}

struct KnownClocks {
    /// The latest report of each of the last relays, the oldest first.
    relays: Vec<RelayClock>,
    /// The date of the boot by the guard time; `None` until a relay or a consensus has given one.
    guard_booted_at: Option<SystemTime>,
}

/// Returns the date of the machine's boot by the wall clock.
pub fn booted_at() -> SystemTime {
    OwnClocks::read().booted_at
}

/// Returns the guard time.
pub fn guard_time() -> SystemTime {
    CLOCKS.lock().guard_time(OwnClocks::read())
}

/// Records the start of a consensus whose signatures are verified.
pub fn note_consensus(valid_after: SystemTime) {
    CLOCKS.lock().note_consensus(valid_after, OwnClocks::read());
}

/// Returns the least error of our clock on which the latest relays agree. A single relay is
/// believed only for a while, so that it cannot keep us from asking another one.
pub fn clock_error() -> Option<ClockError> {
    CLOCKS.lock().error(OwnClocks::read())
}

/// Whether a handshake has just failed while our clock is so fast that the relay's certificates
/// may have expired by it.
pub fn has_clock_failed_handshake() -> bool {
    CLOCKS.lock().has_failed_handshake(OwnClocks::read())
}

/// Records that the relay of `link` has `time` now.
pub(crate) fn note_relay(link: u64, peer: Option<SocketAddr>, time: SystemTime) {
    CLOCKS.lock().note_relay(link, peer, time, OwnClocks::read());
}

/// Records that arti has accepted the relay of `link`.
pub(crate) fn note_verified(link: u64) {
    CLOCKS.lock().note_verified(link);
}

impl OwnClocks {
    fn read() -> OwnClocks {
        let since_boot = clock::boot_time();
        OwnClocks { booted_at: clock::wall() - since_boot, since_boot }
    }
}

impl KnownClocks {
    const fn new() -> KnownClocks {
        KnownClocks { relays: Vec::new(), guard_booted_at: None }
    }

    fn note_relay(
        &mut self,
        link: u64,
        peer: Option<SocketAddr>,
        time: SystemTime,
        own: OwnClocks,
    ) {
        let known = self.relays.iter().position(|relay| relay.peer == peer);
        let first_at = known.map_or(own.since_boot, |index| self.relays.remove(index).first_at);
        if self.relays.len() >= limits::CLOCK_REPORTS_MAX {
            self.relays.remove(0);
        }
        self.relays.push(RelayClock {
            link,
            peer,
            booted_at: time - own.since_boot,
            is_verified: false,
            first_at,
            latest_at: own.since_boot,
        });
    }

    fn note_verified(&mut self, link: u64) {
        if let Some(relay) = self.relays.iter_mut().rfind(|relay| relay.link == link) {
            relay.is_verified = true;
        }
    }

    fn note_consensus(&mut self, valid_after: SystemTime, own: OwnClocks) {
        self.guard_booted_at = self.guard_booted_at.max(Some(valid_after - own.since_boot));
    }

    fn guard_time(&mut self, own: OwnClocks) -> SystemTime {
        // A fast clock fails the handshakes of honest relays, so their reports count unverified.
        let earliest = self.relays.iter().map(|relay| relay.booted_at.min(own.booted_at)).min();
        let agreed = earliest.filter(|_| self.relays.iter().any(|relay| relay.is_verified));
        self.guard_booted_at = self.guard_booted_at.max(agreed);
        self.guard_booted_at.unwrap_or(SystemTime::UNIX_EPOCH) + own.since_boot
    }

    fn error(&self, own: OwnClocks) -> Option<ClockError> {
        let believed = Duration::from_secs(limits::CLOCK_LONE_RELAY_SECONDS);
        if matches!(&self.relays[..], [lone] if lone.first_at + believed <= own.since_boot) {
            return None;
        }
        let dates = || self.relays.iter().map(|relay| relay.booted_at);
        let slow = dates().min()?.duration_since(own.booted_at).map(ClockError::Slow);
        let fast = own.booted_at.duration_since(dates().max()?).map(ClockError::Fast);
        slow.or(fast).ok()
    }

    fn has_failed_handshake(&self, own: OwnClocks) -> bool {
        let recent = Duration::from_millis(limits::GUARD_DOWN_MS);
        let has_failed =
            |relay: &RelayClock| !relay.is_verified && own.since_boot < relay.latest_at + recent;
        let is_fast = |by: Duration| by.as_secs() >= limits::CLOCK_FAST_SECONDS_MIN;
        self.relays.iter().any(has_failed)
            && matches!(self.error(own), Some(ClockError::Fast(by)) if is_fast(by))
    }
}

#[cfg(test)]
mod tests;
