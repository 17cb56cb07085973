//! The replay cache of one introduction point. It is dropped with the point's keys, because a
//! message that is replayed to a point with other keys does not decrypt.
//!
//! A data core records a message in memory only. The thread `disk` appends the message's *tag* to
//! the point's replay log, and the rendezvous waits for that:
//!
//! ```text
//!   data core: insert --> unwritten tags --> disk: append, read the other process's tags
//!                 '-----> TagWrite <-------------' may this process serve the message?
//! ```
//!
//! So a crash forgets no message that was served, and if two processes share the point, only one of
//! them serves each message. The exception is a disk that stalls. Once a tag has waited for
//! [`limits::TAG_WRITE_MS_MAX`], the point's clients are served without waiting, until
//! [`limits::TAGS_UNWRITTEN_MAX`] tags are unwritten. A crash during the stall forgets those tags.

use std::collections::HashSet;
use std::io;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use digest::Digest as _;
use futures::channel::oneshot;
use rustbalance_runtime::{self as runtime, blocking};
use rustbalance_types::sync::Mutex;
use tokio::sync::watch;
use tor_llcrypto::d::Sha3_256;

use super::log::{self, MessageTag, ReplayLog};
use crate::limits;

/// Length of the MAC that ends an INTRODUCE2 (rend-spec-v3, section 3.2.1).
const MAC_BYTES: usize = 32;

pub(crate) type MessageMac = [u8; MAC_BYTES];

/// A tag (salted digest of the MAC) for each INTRODUCE2 that a point has served.
///
/// The MAC covers the whole message, under a key that only the client and the service know. So two
/// valid messages have the same MAC only if they are the same message.
#[derive(Default)]
pub(crate) struct SeenMessages {
    /// Salts the tags, so that the log on disk does not reveal which messages a relay has
    /// forwarded.
    salt: [u8; 32],
    cache: Arc<TagCache>,
}

/// Why a message was not recorded, and must not be served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TagRefusal {
    /// The message was seen before, or the point can no longer detect a replay.
    Replay,
    /// [`limits::TAGS_UNWRITTEN_MAX`] tags wait for the disk.
    DiskStalled,
}

/// Lets a rendezvous wait until its message's tag is in the replay log. Holds the receiver of the
/// result, and the deadline of the wait. The default value waits for nothing.
#[derive(Debug, Default)]
pub(crate) struct TagWrite(Option<Box<(oneshot::Receiver<bool>, Instant)>>);

/// The state that the data cores share with the thread `disk`.
#[derive(Default)]
struct TagCache {
    /// Data cores take this lock, so it is never held during I/O.
    seen: Mutex<SeenTags>,
    /// The log on disk, which has all tags but the unwritten ones. Locked before `seen`, and never
    /// by a data core.
    log: Mutex<Option<ReplayLog>>,
    /// Whether no further message is accepted.
    is_full: watch::Sender<bool>,
    /// The cache holds this many times [`limits::INTRODUCTIONS_SEEN_MAX`] tags; 0 counts as 1.
    load_factor: u32,
}

#[derive(Default)]
struct SeenTags {
    /// The tags of all served messages: at most about as many as the cache holds.
    tags: HashSet<MessageTag>,
    /// Whether the point has a log, for which new tags are queued.
    has_log: bool,
    /// The tags that wait for the disk, the oldest first. Only a thread that has locked the log
    /// removes an entry.
    unwritten: Vec<UnwrittenTag>,
    /// Alive while a job for the thread `disk` has not begun. That job writes all unwritten tags.
    queued_job: Weak<()>,
}

struct UnwrittenTag {
    tag: MessageTag,
    queued_at: Instant,
    /// Reports to the [`TagWrite`] whether this process may serve the message.
    may_serve: oneshot::Sender<bool>,
}

impl SeenMessages {
    pub(crate) fn new(salt: [u8; 32], load_factor: u32) -> SeenMessages {
        SeenMessages { salt, cache: Arc::new(TagCache { load_factor, ..TagCache::default() }) }
    }

    pub(crate) fn load_factor(&self) -> u32 {
        self.cache.load_factor
    }

    /// Whether this message was accepted before. Checked before the costly decryption.
    pub(crate) fn contains(&self, encrypted_body: &[u8]) -> bool {
        self.tag(encrypted_body).is_some_and(|tag| self.cache.seen.lock().tags.contains(&tag))
    }

    /// Records a message when the service begins its rendezvous, and queues its tag for the log.
    /// Does not block.
    pub(crate) fn insert(
        &self,
        encrypted_body: &[u8],
        now: Instant,
    ) -> Result<TagWrite, TagRefusal> {
        let tag = self.tag(encrypted_body).ok_or(TagRefusal::Replay)?;
        let mut seen = self.cache.seen.lock();
        if self.is_full() || seen.tags.contains(&tag) {
            return Err(TagRefusal::Replay);
        }
        if seen.unwritten.len() >= limits::TAGS_UNWRITTEN_MAX {
            return Err(TagRefusal::DiskStalled);
        }
        seen.tags.insert(tag);
        self.cache.close_if_full(&seen);
        if !seen.has_log {
            return Ok(TagWrite::default());
        }
        let (may_serve, receiver) = oneshot::channel();
        seen.unwritten.push(UnwrittenTag { tag, queued_at: now, may_serve });
        let deadline =
            seen.unwritten[0].queued_at + Duration::from_millis(limits::TAG_WRITE_MS_MAX);
        if seen.queued_job.strong_count() == 0 {
            let cache = Arc::clone(&self.cache);
            let queued = Arc::new(());
            seen.queued_job = Arc::downgrade(&queued);
            drop(seen);
            drop(blocking::on_disk(move || {
                drop(queued);
                cache.write_unwritten(&mut cache.log.lock());
            }));
        }
        Ok(TagWrite((now < deadline).then(|| Box::new((receiver, deadline)))))
    }

    /// Records a message, and blocks until its tag is written. Returns whether it may be served.
    #[cfg(test)]
    pub(crate) fn accepts(&self, encrypted_body: &[u8]) -> bool {
        self.insert(encrypted_body, rustbalance_types::clock::now()).is_ok_and(TagWrite::block)
    }

    pub(crate) fn count(&self) -> usize {
        self.cache.seen.lock().tags.len()
    }

    /// Whether no further message can be recorded. The point then accepts nothing more.
    pub(crate) fn is_full(&self) -> bool {
        *self.cache.is_full.borrow()
    }

    /// Whether the cache is full, or has begun to use its reserve.
    pub(crate) fn is_nearly_full(&self) -> bool {
        let capacity = self.cache.capacity();
        self.is_full() || self.count() >= capacity - capacity / limits::SEEN_RESERVE_DIVISOR
    }

    /// Wait until [`Self::is_full`].
    pub(crate) async fn full(&self) {
        // Cannot fail: `self` holds the sender.
        let _ = self.cache.is_full.subscribe().wait_for(|is_full| *is_full).await;
    }

    /// Reads `log`, appends the tags that are only in memory, and uses `log` from now on. Blocks.
    pub(crate) fn attach(&self, mut log: ReplayLog) -> io::Result<()> {
        let mut current = self.cache.log.lock();
        let mut logged = HashSet::new();
        log.read(&mut logged)?;
        let missing: Vec<MessageTag> = {
            let mut seen = self.cache.seen.lock();
            seen.has_log = true;
            let queued: HashSet<_> = seen.unwritten.iter().map(|entry| entry.tag).collect();
            seen.tags.difference(&logged).filter(|tag| !queued.contains(*tag)).copied().collect()
        };
        let appended = if missing.is_empty() { Ok(()) } else { log.append(&missing, &mut logged) };
        if appended.is_ok() {
            *current = Some(log);
            self.cache.add_logged(logged);
        }
        self.cache.seen.lock().has_log = current.is_some();
        appended
    }

    pub(crate) fn has_log(&self) -> bool {
        self.cache.seen.lock().has_log
    }

    /// Runs `write`, which writes the point's keys to the point's file. Returns an error instead if
    /// the log has failed: the file was emptied then, and `write` would make it valid again without
    /// its tags. Blocks.
    pub(crate) fn with_intact_log(&self, write: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let mut log = self.cache.log.lock();
        let log = log.as_mut().ok_or_else(|| io::Error::other("a replay log has failed"))?;
        let mut logged = HashSet::new();
        log.read(&mut logged)?;
        self.cache.add_logged(logged);
        write()
    }

    /// Stops accepting messages, and returns the complete log. Blocks.
    pub(crate) fn close(&self) -> Option<ReplayLog> {
        let mut log = self.cache.log.lock();
        // No tag is missed: `insert` checks this flag and queues its tag while it holds `seen`, and
        // `write_unwritten` locks `seen` after the flag is set.
        self.cache.is_full.send_replace(true);
        self.cache.write_unwritten(&mut log);
        self.cache.seen.lock().has_log = false;
        log.take()
    }

    /// Returns the tag of an encrypted body; `None` for a body without a whole MAC.
    fn tag(&self, encrypted_body: &[u8]) -> Option<MessageTag> {
        let mac = encrypted_body.last_chunk::<MAC_BYTES>()?;
        Some(log::tag_of(&Sha3_256::new().chain_update(self.salt).chain_update(mac).finalize()))
    }
}

/// Closes the log on the thread `disk`: closing an erased file writes to the disk, and a data core,
/// which may drop a point's keys, must not wait for that.
impl Drop for SeenMessages {
    fn drop(&mut self) {
        if self.has_log() {
            let cache = Arc::clone(&self.cache);
            drop(blocking::on_disk(move || drop(cache.log.lock().take())));
        }
    }
}

impl TagWrite {
    /// Waits until the tag is in the log, or until the disk counts as stalled. Returns `false` if
    /// another process serves the message, or if the point can no longer detect a replay.
    pub(crate) async fn allows_serving(&mut self) -> bool {
        let Some(write) = self.0.take() else { return true };
        let (may_serve, deadline) = *write;
        let wait_max = deadline.saturating_duration_since(runtime::time::cached_now());
        !matches!(runtime::timeout(wait_max, may_serve).await, Ok(Ok(false)))
    }

    /// As [`Self::allows_serving`], but blocks without a time limit.
    #[cfg(test)]
    fn block(self) -> bool {
        self.0.is_none_or(|write| futures::executor::block_on(write.0) != Ok(false))
    }
}

impl TagCache {
    /// Appends the unwritten tags to `log`, and lets their rendezvous begin.
    ///
    /// If the log cannot be written, the point's file is emptied, so that no other process takes
    /// the point over, and the cache continues in memory only. If the file cannot be emptied
    /// either, the point accepts no further message.
    fn write_unwritten(&self, log: &mut Option<ReplayLog>) {
        let tags: Vec<MessageTag> =
            self.seen.lock().unwritten.iter().map(|entry| entry.tag).collect();
        if tags.is_empty() {
            return;
        }
        let mut logged = HashSet::new();
        let failed_log = log.take_if(|log| log.append(&tags, &mut logged).is_err());
        let may_continue = failed_log.is_none_or(|log| log.invalidate(&mut logged));
        let mut seen = self.seen.lock();
        seen.has_log = log.is_some();
        if !may_continue {
            self.is_full.send_replace(true);
        }
        let ended_count = if may_continue { tags.len() } else { seen.unwritten.len() };
        let ended: Vec<_> = seen.unwritten.drain(..ended_count).collect();
        drop(seen);
        for entry in ended {
            // The rendezvous may have stopped waiting.
            let _ = entry.may_serve.send(may_continue && !logged.contains(&entry.tag));
        }
        self.add_logged(logged);
    }

    /// Adds tags that were read from the log. An unwritten tag among them is from another process,
    /// which serves that message. The caller has locked the log.
    fn add_logged(&self, logged: HashSet<MessageTag>) {
        let mut seen = self.seen.lock();
        for entry in seen.unwritten.extract_if(.., |entry| logged.contains(&entry.tag)) {
            // The rendezvous may have stopped waiting.
            let _ = entry.may_serve.send(false);
        }
        seen.tags.extend(logged);
        self.close_if_full(&seen);
    }

    fn capacity(&self) -> usize {
        limits::INTRODUCTIONS_SEEN_MAX * self.load_factor.max(1) as usize
    }

    fn close_if_full(&self, seen: &SeenTags) {
        if seen.tags.len() >= self.capacity() {
            self.is_full.send_replace(true);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::path::Path;
    use std::sync::Arc;
    use std::time::Duration;

    use rustbalance_runtime::blocking;
    use rustbalance_types::clock;
    use rustbalance_types::no_follow;
    use rustbalance_vault::point_record::ENCRYPTED_BYTES;

    use super::{ReplayLog, SeenMessages, TagRefusal};
    use crate::limits;

    fn message(number: usize) -> Vec<u8> {
        (number as u64).to_le_bytes().repeat(5)
    }

    /// The cache of one process, with the log in `file`.
    fn with_log(file: &Path) -> SeenMessages {
        let file = no_follow::options().read(true).append(true).open(file).expect("it exists");
        let seen = SeenMessages::default();
        seen.attach(ReplayLog::new(file, &Arc::default())).expect("the log is whole");
        seen
    }

    fn empty_log() -> tempfile::NamedTempFile {
        let mut file = tempfile::NamedTempFile::new().expect("a temporary file");
        file.write_all(&[0; ENCRYPTED_BYTES]).expect("there is room");
        file
    }

    #[test]
    fn a_message_is_accepted_once() {
        let seen = SeenMessages::default();
        let first = [7_u8; 100];
        let mut second = first;
        second[70] ^= 1;
        assert!(!seen.contains(&first));
        assert!(seen.accepts(&first));
        assert!(seen.contains(&first));
        assert!(!seen.accepts(&first));
        assert!(seen.accepts(&second), "another MAC is another message");
    }

    #[test]
    fn a_body_without_a_mac_is_not_kept() {
        let seen = SeenMessages::default();
        assert!(!seen.accepts(&[1; 31]));
        assert!(!seen.contains(&[1; 31]));
    }

    #[test]
    fn a_point_takes_so_many_messages_and_no_more() {
        let seen = SeenMessages::default();
        for number in 0..limits::INTRODUCTIONS_SEEN_MAX {
            assert!(!seen.is_full());
            assert!(seen.accepts(&message(number)));
        }
        assert!(seen.is_full());
        assert!(!seen.accepts(&[9; 40]));
    }

    #[test]
    fn in_a_stall_clients_wait_briefly_are_bounded_and_reach_the_log_afterwards() {
        let file = empty_log();
        let seen = with_log(file.path());
        let stall = seen.cache.log.lock();
        let begun = clock::now();
        let late = begun + Duration::from_millis(limits::TAG_WRITE_MS_MAX);
        let first = seen.insert(&message(0), begun).expect("the message is new");
        assert_eq!(first.0.map(|write| write.1), Some(late));
        for number in 1..limits::TAGS_UNWRITTEN_MAX {
            assert!(seen.insert(&message(number), late).expect("there is room").0.is_none());
        }
        let further = message(limits::TAGS_UNWRITTEN_MAX);
        assert_eq!(seen.insert(&message(1), late).err(), Some(TagRefusal::Replay));
        assert_eq!(seen.insert(&further, late).err(), Some(TagRefusal::DiskStalled));
        drop(stall);
        blocking::wait_for_disk();
        assert!(seen.accepts(&further));
        assert_eq!(with_log(file.path()).count(), limits::TAGS_UNWRITTEN_MAX + 1);
    }

    #[test]
    fn a_message_that_another_process_has_logged_is_left_to_that_process() {
        let file = empty_log();
        let [old, new] = [(); 2].map(|()| with_log(file.path()));
        assert!(old.accepts(&message(1)));
        let stall = new.cache.log.lock();
        let now = clock::now();
        let writes = [0, 1, 2].map(|number| new.insert(&message(number), now).expect("new here"));
        drop(stall);
        assert_eq!(writes.map(super::TagWrite::block), [true, false, true]);
    }
}
