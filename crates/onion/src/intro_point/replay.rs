//! Replay protection: for INTRODUCE2 per introduction point, and for rendezvous cookies per
//! service.
//!
//! * [`SeenMessages`] belongs to one introduction point (`messages`). If the point is stored on
//!   disk, its messages are also written to a replay log in the point's file (`log`).
//! * [`SeenCookies`] is shared by all cores. When C tor's client gets no answer, it sends the same
//!   cookie again through another introduction point. A second circuit to the same rendezvous point
//!   with the same cookie would be useless.
//!
//! Both hash with std's random key, so an attacker cannot choose values that share a bucket.

mod log;
mod messages;

use std::collections::HashSet;
use std::time::{Duration, Instant};

use rustbalance_types::sync::Mutex;

pub(crate) use self::log::ReplayLog;
pub(crate) use self::messages::{MessageMac, SeenMessages, TagRefusal, TagWrite};
use crate::limits;

pub(crate) type Cookie = [u8; 20];

/// The rendezvous cookies that any core of a service has seen. Each is remembered for at least five
/// minutes.
#[derive(Debug)]
pub(crate) struct SeenCookies {
    /// Every [`limits::COOKIE_MEMORY_SECONDS`] the young generation becomes the old one, so a
    /// cookie is remembered for one to two such intervals.
    generations: Mutex<Generations>,
}

#[derive(Debug)]
struct Generations {
    /// Cookies since `rotated_at`.
    young: HashSet<Cookie>,
    /// Cookies of the generation before.
    old: HashSet<Cookie>,
    /// When the generations were last rotated.
    rotated_at: Instant,
}

impl SeenCookies {
    pub(crate) fn new(now: Instant) -> SeenCookies {
        let young = HashSet::new();
        let old = HashSet::new();
        SeenCookies { generations: Mutex::new(Generations { young, old, rotated_at: now }) }
    }

    /// Records a cookie. Returns `false` if a rendezvous with this cookie was already begun.
    ///
    /// In a flood, the generations are rotated as soon as the young one is full. That bounds the
    /// memory. An attacker gains only that one of their own cookies may be used twice.
    pub(crate) fn insert(&self, cookie: Cookie, now: Instant) -> bool {
        let mut generations = self.generations.lock();
        let age = now.saturating_duration_since(generations.rotated_at);
        let interval = Duration::from_secs(limits::COOKIE_MEMORY_SECONDS);
        if age >= interval * 2 {
            generations.old.clear();
            generations.young.clear();
            generations.rotated_at = now;
        } else if age >= interval || generations.young.len() >= limits::COOKIES_PER_GENERATION_MAX {
            generations.old = std::mem::take(&mut generations.young);
            generations.rotated_at = now;
        }
        !generations.old.contains(&cookie) && generations.young.insert(cookie)
    }

    /// Forgets a cookie whose rendezvous failed, because the client tries again with the same
    /// cookie through another point.
    pub(crate) fn forget(&self, cookie: &Cookie) {
        let mut generations = self.generations.lock();
        generations.young.remove(cookie);
        generations.old.remove(cookie);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustbalance_types::clock;

    use super::{Cookie, SeenCookies};
    use crate::limits;

    #[test]
    fn a_cookie_is_refused_for_five_minutes_and_forgotten_later() {
        let start = clock::now();
        let seen = SeenCookies::new(start);
        let cookie: Cookie = [1; 20];
        let after = |seconds| start + Duration::from_secs(seconds);
        assert!(seen.insert(cookie, start));
        assert!(!seen.insert(cookie, after(1)));
        assert!(!seen.insert(cookie, after(limits::COOKIE_MEMORY_SECONDS)));
        assert!(seen.insert(cookie, after(3 * limits::COOKIE_MEMORY_SECONDS)));
    }

    #[test]
    fn a_cookie_whose_rendezvous_failed_is_accepted_again() {
        let start = clock::now();
        let seen = SeenCookies::new(start);
        assert!(seen.insert([1; 20], start));
        seen.forget(&[1; 20]);
        assert!(seen.insert([1; 20], start));
        let later = start + Duration::from_secs(limits::COOKIE_MEMORY_SECONDS);
        assert!(seen.insert([2; 20], later), "the generation turns");
        seen.forget(&[1; 20]);
        assert!(seen.insert([1; 20], later));
    }

    #[test]
    fn a_flood_of_cookies_stays_bounded() {
        let start = clock::now();
        let seen = SeenCookies::new(start);
        for number in 0..3 * limits::COOKIES_PER_GENERATION_MAX as u64 {
            let mut cookie = [0; 20];
            cookie[..8].copy_from_slice(&number.to_le_bytes());
            assert!(seen.insert(cookie, start));
        }
        let generations = seen.generations.lock();
        let kept = generations.young.len() + generations.old.len();
        assert!(kept <= 2 * limits::COOKIES_PER_GENERATION_MAX, "{kept}");
    }
}
