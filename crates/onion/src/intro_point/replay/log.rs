//! The replay log of one introduction point: a *tag* (short digest) for each INTRODUCE2 that the
//! point has served. The point's file begins with an encrypted record of the point's keys, and the
//! tags follow that record.
//!
//! Tags are appended without fsync. Two processes that serve the same point append to the same
//! file, and the kernel orders their appends. After each append, a process reads what the other
//! process has appended before it. If the same tag is there already, the other process serves the
//! message. Everything here blocks, and no data core calls it.

use std::collections::HashSet;
use std::fs::File;
use std::io::{self, Seek as _, Write as _};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustbalance_vault::point_record::ENCRYPTED_BYTES;

use crate::limits::{INTRODUCTIONS_SEEN_MAX, LOAD_FACTOR_MAX};

const TAG_BYTES: usize = 16;

/// A longer log counts as damaged. The bound is twice the largest replay cache, because two
/// processes may have appended each tag.
const LOG_BYTES_MAX: u64 = (2 * INTRODUCTIONS_SEEN_MAX * TAG_BYTES) as u64 * LOAD_FACTOR_MAX as u64;

// No tag spans two pages, so a reader never sees a partial tag.
const _: () = assert!(ENCRYPTED_BYTES.is_multiple_of(TAG_BYTES));

/// Identifies a message: 12 bytes of a digest, and a checksum of 4 bytes.
pub(super) type MessageTag = [u8; TAG_BYTES];

/// Returns the first 12 bytes of `digest`, followed by their checksum.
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
    /// The tags before this file offset are already in memory.
    read_offset: u64,
    /// Whether this process holds the state directory. Written by the control core.
    is_owner: Arc<AtomicBool>,
}

impl ReplayLog {
    pub(crate) fn new(file: File, is_owner: &Arc<AtomicBool>) -> ReplayLog {
        ReplayLog { file, read_offset: ENCRYPTED_BYTES as u64, is_owner: Arc::clone(is_owner) }
    }

    /// Appends `new` to the file. Tags that another process has appended since the last read are
    /// added to `seen`.
    pub(super) fn append(
        &mut self,
        new: &[MessageTag],
        seen: &mut HashSet<MessageTag>,
    ) -> io::Result<()> {
        self.file.write_all(new.as_flattened())?;
        let end = self.file.stream_position()?;
        self.read_up_to(end.saturating_sub(size_of_val(new) as u64), seen)?;
        self.read_offset = end;
        Ok(())
    }

    /// Adds the unread tags of the file to `seen`.
    pub(super) fn read(&mut self, seen: &mut HashSet<MessageTag>) -> io::Result<()> {
        self.read_up_to(self.file.metadata()?.len(), seen)
    }

    /// Adds the unread tags to `seen`, and then empties the file, so that no other process takes
    /// the point over with an incomplete log. Returns whether the file was emptied; only the
    /// process that holds the state directory may empty it.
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
        let length = end.checked_sub(self.read_offset).filter(|length| *length <= LOG_BYTES_MAX);
        let mut bytes = vec![0; length.ok_or_else(damaged)? as usize];
        self.file.read_exact_at(&mut bytes, self.read_offset)?;
        let (tags, rest) = bytes.as_chunks::<TAG_BYTES>();
        if !rest.is_empty() || tags.iter().any(|tag| tag_of(tag) != *tag) {
            return Err(damaged());
        }
        seen.extend(tags);
        self.read_offset = end;
        Ok(())
    }
}
