//! The replay log of one introduction point: the tags of its messages, which follow the point's
//! record in the point's file.
//!
//! A data core appends a tag before the rendezvous begins, without fsync. The two processes of an
//! upgrade append to one file, and the kernel orders their appends. After an append, each process
//! reads the tags between its previous tag and its new tag, so only the first process to append a
//! tag serves the message.

use std::collections::HashSet;
use std::fs::File;
use std::io::{self, Seek as _, Write as _};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustbalance_vault::point_record::ENCRYPTED_BYTES;

use crate::limits::INTRODUCTIONS_SEEN_MAX;

const TAG_BYTES: usize = 16;

/// A longer log is damaged. Both processes of an upgrade may have appended each tag.
const LOG_BYTES_MAX: u64 = (2 * INTRODUCTIONS_SEEN_MAX * TAG_BYTES) as u64;

// No tag spans two pages, so a reader never sees a partial tag.
const _: () = assert!(ENCRYPTED_BYTES.is_multiple_of(TAG_BYTES));

/// Identifies a message: 12 bytes of a digest, and a checksum of 4 bytes.
pub(super) type MessageTag = [u8; TAG_BYTES];

/// Returns the tag that begins with the first 12 bytes of `digest`.
pub(super) fn tag_of(digest: &[u8]) -> MessageTag {
    std::array::from_fn(|at| match at {
        ..12 => digest[at],
        _ => digest[at - 12] ^ digest[at - 8] ^ digest[at - 4] ^ 0xa5,
    })
}

/// An open replay log.
#[derive(Debug)]
pub(crate) struct ReplayLog {
    /// Opened to read and to append.
    file: File,
    /// The tags before this offset are in memory.
    known_bytes: u64,
    /// Whether this process holds the state directory. Written by the control core.
    is_owner: Arc<AtomicBool>,
}

impl ReplayLog {
    pub(crate) fn new(file: File, is_owner: &Arc<AtomicBool>) -> ReplayLog {
        ReplayLog { file, known_bytes: ENCRYPTED_BYTES as u64, is_owner: Arc::clone(is_owner) }
    }

    /// Appends `new`. Tags that another process has appended in the meantime are added to `seen`.
    pub(super) fn append(
        &mut self,
        new: &[MessageTag],
        seen: &mut HashSet<MessageTag>,
    ) -> io::Result<()> {
        self.file.write_all(new.as_flattened())?;
        let end = self.file.stream_position()?;
        self.read_up_to(end.saturating_sub(size_of_val(new) as u64), seen)?;
        self.known_bytes = end;
        Ok(())
    }

    /// Adds the unread tags of the file to `seen`.
    pub(super) fn read(&mut self, seen: &mut HashSet<MessageTag>) -> io::Result<()> {
        self.read_up_to(self.file.metadata()?.len(), seen)
    }

    /// Empties the file, so that no other process uses the point with a log that lacks a tag.
    /// Returns whether the file was emptied; only the process that holds the state directory may do
    /// so.
    pub(super) fn invalidate(mut self, seen: &mut HashSet<MessageTag>) -> bool {
        // The error is ignored: a damaged log has no tags to add.
        let _ = self.read(seen);
        self.is_owner.load(Ordering::Relaxed) && self.file.set_len(0).is_ok()
    }

    /// Write the file to the disk. Blocks.
    pub(crate) fn sync(self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn read_up_to(&mut self, end: u64, seen: &mut HashSet<MessageTag>) -> io::Result<()> {
        let damaged = || io::Error::other("the replay log is damaged");
        let length = end.checked_sub(self.known_bytes).filter(|length| *length <= LOG_BYTES_MAX);
        let mut bytes = vec![0; length.ok_or_else(damaged)? as usize];
        self.file.read_exact_at(&mut bytes, self.known_bytes)?;
        let (tags, rest) = bytes.as_chunks::<TAG_BYTES>();
        if !rest.is_empty() || tags.iter().any(|tag| tag_of(tag) != *tag) {
            return Err(damaged());
        }
        seen.extend(tags);
        self.known_bytes = end;
        Ok(())
    }
}
