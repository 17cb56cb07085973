//! Replay protection: for INTRODUCE2 per introduction point, and for rendezvous cookies per
//! service.
//!
//! * [`SeenMessages`] belongs to one introduction point. It is dropped with the point's keys,
//!   because a message that is replayed to a point with other keys does not decrypt. If the point
//!   is stored on disk, its messages are also written to a replay log in the point's file (`log`).
//! * [`SeenCookies`] is shared by all cores. When C tor's client gets no answer, it sends the same
//!   cookie again through another introduction point. A second circuit to the same rendezvous point
//!   with the same cookie would be useless.
//!
//! Both hash with std's random key, so an attacker cannot choose values that share a bucket.

mod log;

use std::collections::HashSet;
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use digest::Digest as _;
use tokio::sync::watch;
use tor_llcrypto::d::Sha3_256;

use self::log::MessageTag;
pub(crate) use self::log::ReplayLog;
use crate::limits;

/// Length of the MAC that ends an INTRODUCE2 (rend-spec-v3, section 3.2.1).
const MAC_BYTES: usize = 32;

pub(crate) type MessageMac = [u8; MAC_BYTES];

/// The replay cache of one introduction point: a *tag* (salted digest of the MAC) for each
/// INTRODUCE2 that the point has served.
///
/// The MAC covers the whole message, under a key that only the client and the service know. So two
/// valid messages have the same MAC only if they are the same message.
#[derive(Default)]
pub(crate) struct SeenMessages {
    /// Salts the tags, so that the log on disk does not reveal which messages a relay has
    /// forwarded.
    salt: [u8; 32],
    seen: Mutex<SeenTags>,
    /// Whether no further message is accepted.
    is_full: watch::Sender<bool>,
}

#[derive(Default)]
struct SeenTags {
    /// About [`limits::INTRODUCTIONS_SEEN_MAX`] at most.
    tags: HashSet<MessageTag>,
    /// The log on disk, which contains all of `tags`.
    log: Option<ReplayLog>,
}

impl SeenMessages {
    pub(crate) fn new(salt: [u8; 32]) -> SeenMessages {
        SeenMessages { salt, ..SeenMessages::default() }
    }

    /// Whether this message was accepted before. Checked before the costly decryption.
    pub(crate) fn contains(&self, encrypted_body: &[u8]) -> bool {
        self.tag(encrypted_body).is_some_and(|tag| self.lock().tags.contains(&tag))
    }

    /// Records a message when the service begins its rendezvous. Returns `false` if the message is
    /// a replay or cannot be recorded.
    ///
    /// If the log cannot be written, the point's file is emptied, so that no other process takes
    /// the point over, and the cache continues in memory only. If the file cannot be emptied
    /// either, the point accepts no further message.
    pub(crate) fn insert(&self, encrypted_body: &[u8]) -> bool {
        let Some(tag) = self.tag(encrypted_body) else { return false };
        let SeenTags { tags, log } = &mut *self.lock();
        if self.is_full() || tags.contains(&tag) {
            return false;
        }
        let failed_log = log.take_if(|log| log.append(&[tag], tags).is_err());
        let may_continue = failed_log.is_none_or(|log| log.invalidate(tags));
        let is_accepted = may_continue && tags.insert(tag);
        if !may_continue || tags.len() >= limits::INTRODUCTIONS_SEEN_MAX {
            self.is_full.send_replace(true);
        }
        is_accepted
    }

    pub(crate) fn count(&self) -> usize {
        self.lock().tags.len()
    }

    /// Whether no further message can be recorded. The point then accepts nothing more.
    pub(crate) fn is_full(&self) -> bool {
        *self.is_full.borrow()
    }

    /// Wait until [`Self::is_full`].
    pub(crate) async fn full(&self) {
        // Cannot fail: `self` holds the sender.
        let _ = self.is_full.subscribe().wait_for(|is_full| *is_full).await;
    }

    /// Reads `log`, appends the tags that are only in memory, and uses `log` from now on.
    pub(crate) fn attach(&self, mut log: ReplayLog) -> io::Result<()> {
        // Read most of the log before taking the lock. The second read gets only the newest tags.
        let mut logged = HashSet::new();
        log.read(&mut logged)?;
        let mut seen = self.lock();
        log.read(&mut logged)?;
        let missing: Vec<MessageTag> = seen.tags.difference(&logged).copied().collect();
        if !missing.is_empty() {
            log.append(&missing, &mut logged)?;
            logged.extend(missing);
        }
        if logged.len() >= limits::INTRODUCTIONS_SEEN_MAX {
            self.is_full.send_replace(true);
        }
        *seen = SeenTags { tags: logged, log: Some(log) };
        Ok(())
    }

    pub(crate) fn has_log(&self) -> bool {
        self.lock().log.is_some()
    }

    /// Runs `write`, which writes the point's keys to the point's file. Returns an error instead if
    /// the log has failed: the file was emptied then, and `write` would make it valid again without
    /// its tags.
    pub(crate) fn with_intact_log(&self, write: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let SeenTags { tags, log } = &mut *self.lock();
        log.as_mut().ok_or_else(|| io::Error::other("a replay log has failed"))?.read(tags)?;
        write()
    }

    /// Stops accepting messages, and returns the complete log.
    pub(crate) fn close(&self) -> Option<ReplayLog> {
        let mut seen = self.lock();
        self.is_full.send_replace(true);
        seen.log.take()
    }

    /// Returns the tag of an encrypted body; `None` for a body without a whole MAC.
    fn tag(&self, encrypted_body: &[u8]) -> Option<MessageTag> {
        let mac = encrypted_body.last_chunk::<MAC_BYTES>()?;
        Some(log::tag_of(&Sha3_256::new().chain_update(self.salt).chain_update(mac).finalize()))
    }

    fn lock(&self) -> MutexGuard<'_, SeenTags> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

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
        let mut generations = self.generations.lock().unwrap_or_else(PoisonError::into_inner);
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
        let mut generations = self.generations.lock().unwrap_or_else(PoisonError::into_inner);
        generations.young.remove(cookie);
        generations.old.remove(cookie);
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::{Cookie, SeenCookies, SeenMessages};
    use crate::limits;

    #[test]
    fn a_message_is_accepted_once() {
        let seen = SeenMessages::default();
        let first = [7_u8; 100];
        let mut second = first;
        second[70] ^= 1;
        assert!(!seen.contains(&first));
        assert!(seen.insert(&first));
        assert!(seen.contains(&first));
        assert!(!seen.insert(&first));
        assert!(seen.insert(&second), "another MAC is another message");
    }

    #[test]
    fn a_body_without_a_mac_is_not_kept() {
        let seen = SeenMessages::default();
        assert!(!seen.insert(&[1; 31]));
        assert!(!seen.contains(&[1; 31]));
    }

    #[test]
    fn a_cookie_is_refused_for_five_minutes_and_forgotten_later() {
        let start = Instant::now();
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
        let start = Instant::now();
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
    fn a_point_takes_so_many_messages_and_no_more() {
        let seen = SeenMessages::default();
        for number in 0..limits::INTRODUCTIONS_SEEN_MAX as u64 {
            let mut body = [0; 40];
            body[8..16].copy_from_slice(&number.to_le_bytes());
            assert!(!seen.is_full());
            assert!(seen.insert(&body));
        }
        assert!(seen.is_full());
        assert!(!seen.insert(&[9; 40]));
    }

    #[test]
    fn a_flood_of_cookies_stays_bounded() {
        let start = Instant::now();
        let seen = SeenCookies::new(start);
        for number in 0..3 * limits::COOKIES_PER_GENERATION_MAX as u64 {
            let mut cookie = [0; 20];
            cookie[..8].copy_from_slice(&number.to_le_bytes());
            assert!(seen.insert(cookie, start));
        }
        let generations = seen.generations.lock().expect("no test panics with the lock");
        let kept = generations.young.len() + generations.old.len();
        assert!(kept <= 2 * limits::COOKIES_PER_GENERATION_MAX, "{kept}");
    }
}
