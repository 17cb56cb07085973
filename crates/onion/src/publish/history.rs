//! The list of the descriptors that this process, and earlier ones with the same state directory,
//! have published. With it the publisher distinguishes its own descriptors from those that another
//! holder of the key has signed. Only the publisher writes and reads the list.
//!
//! A descriptor is remembered by a digest of the text that its signature covers, so bytes that a
//! relay adds around that text do not change the digest. A digest is written to disk before the
//! descriptor's first upload, so a later process knows it too. It is kept for as long as the
//! descriptor's certificates are valid, since an HSDir may serve an old descriptor for that long.
//!
//! Each set of new descriptors appends one line to the file: a JSON map from their digests to the
//! time of publication. (Earlier versions wrote a single map, which reads as a file of one line.) A
//! line that a crash or a full disk has cut off is skipped, and the next append begins a new line.
//! When the file has [`limits::PUBLISHED_FILE_GROWTH`] times as many digests as the list in memory,
//! it is replaced by a compacted file.
//!
//! The file is not kept open. If two processes share the state directory, only one of them
//! publishes, and the other reads the file again before it begins to publish.

use std::collections::BTreeMap;
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};

use digest::Digest as _;
use rustbalance_types::{file_version, no_follow, whole_file};
use tor_llcrypto::d::Sha3_256;

use crate::{FileMask, limits};

/// Identifies one descriptor: the first half of the SHA3-256 digest of the text that its signature
/// covers. Files have it in hexadecimal.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize,
)]
#[serde(into = "String", try_from = "String")]
pub(crate) struct Digest(pub(super) [u8; 16]);

impl Digest {
    /// Returns the digest of the descriptor in `text`. Bytes before or after the signed part are
    /// ignored.
    pub(crate) fn of(text: &str) -> Digest {
        let begin = text.find("hs-descriptor ").unwrap_or(0);
        let end = text.rfind("\nsignature ").unwrap_or(text.len()).max(begin);
        let digest = Sha3_256::digest(&text.as_bytes()[begin..end]);
        Digest(std::array::from_fn(|index| digest[index]))
    }
}

impl From<Digest> for String {
    fn from(digest: Digest) -> String {
        format!("{:032x}", u128::from_be_bytes(digest.0))
    }
}

/// The error for a text that is not a digest.
#[derive(Debug, thiserror::Error)]
#[error("a digest has 32 hexadecimal digits")]
pub(crate) struct NoDigest;

impl TryFrom<String> for Digest {
    type Error = NoDigest;

    fn try_from(text: String) -> Result<Digest, NoDigest> {
        if text.len() != 32 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(NoDigest);
        }
        let bits = u128::from_str_radix(&text, 16).map_err(|_| NoDigest)?;
        Ok(Digest(bits.to_be_bytes()))
    }
}

/// Descriptors, and when they were published, in seconds since the epoch.
type PublishTimes = BTreeMap<Digest, u64>;

/// The list of published descriptors, in memory and in its file.
#[derive(Clone, Debug, Default)]
pub(crate) struct DescriptorHistory {
    path: PathBuf,
    mask: FileMask,
    /// The descriptors that are remembered, by their masked digests.
    known: PublishTimes,
    /// The entries of `known` that are not in the file yet.
    unwritten: PublishTimes,
    /// The number of digests in the file, including expired ones.
    in_file: usize,
    /// Whether the last read found a format version that is newer than this program knows. Such a
    /// file is not written to.
    has_later_format: bool,
    /// Whether the last write has failed. Further failures are then not logged.
    has_write_failed: bool,
}

/// The result of reading the file.
#[derive(Debug, Default)]
struct Content {
    known: PublishTimes,
    /// The number of digests in the file, including repeated ones.
    count: usize,
    /// The number of lines that cannot be parsed.
    damaged_lines: usize,
}

impl DescriptorHistory {
    /// Reads the list from `path`. A missing file counts as an empty list.
    pub(crate) fn load(path: &Path) -> DescriptorHistory {
        let mut history = DescriptorHistory { path: path.to_owned(), ..Default::default() };
        history.reload();
        history
    }

    /// Sets the mask of the file's digests. Call it before the list is used.
    pub(crate) fn masked(self, mask: FileMask) -> DescriptorHistory {
        DescriptorHistory { mask, ..self }
    }

    /// Read the list again: another process may have published.
    pub(crate) fn reload(&mut self) {
        let read = read(&self.path);
        self.has_later_format = read.as_ref().is_err_and(file_version::is_later);
        match read {
            Ok(Content { known, count, damaged_lines }) => {
                self.known.extend(known);
                self.in_file = count;
                if damaged_lines > 0 {
                    let path = self.path.display();
                    tracing::warn!(
                        "{damaged_lines} lines of the list of published descriptors {path} are \
                         damaged (by a crash or a full disk) and are skipped"
                    );
                }
            }
            Err(source) => self.warn("read", &source),
        }
    }

    /// Remembers descriptors that are about to be uploaded, and writes their digests to disk. If
    /// the write fails, the next call tries again. A run of failures logs one warning.
    pub(crate) fn record(&mut self, digests: impl Iterator<Item = Digest>, now_seconds: u64) {
        self.unwritten
            .extend(digests.map(|digest| (Digest(self.mask.bytes(digest.0)), now_seconds)));
        self.known.extend(&self.unwritten);
        self.forget_old(now_seconds);
        self.unwritten.retain(|digest, _| self.known.contains_key(digest));
        if self.has_later_format {
            return;
        }
        let digests_after_append = self.in_file + self.unwritten.len();
        let compacted_digests = self.known.len().max(limits::PUBLISHED_REWRITTEN_MIN);
        let is_too_long = digests_after_append > compacted_digests * limits::PUBLISHED_FILE_GROWTH;
        let written = if is_too_long { self.rewrite() } else { self.append() };
        let had_failed = std::mem::replace(&mut self.has_write_failed, written.is_err());
        match written {
            Ok(()) => self.unwritten.clear(),
            Err(_) if had_failed => {}
            Err(source) => self.warn("write", &source),
        }
    }

    pub(crate) fn contains(&self, digest: &Digest) -> bool {
        self.known.contains_key(&Digest(self.mask.bytes(digest.0)))
    }

    /// Forgets expired digests, and then the oldest ones until the list is within its size limit.
    fn forget_old(&mut self, now_seconds: u64) {
        let oldest = now_seconds.saturating_sub(limits::DESCRIPTOR_CERT_LIFETIME_SECONDS);
        self.known.retain(|_, at| *at >= oldest);
        let excess = self.known.len().saturating_sub(limits::PUBLISHED_KEPT_MAX);
        if excess > 0 {
            let mut by_age: Vec<(u64, Digest)> =
                self.known.iter().map(|(digest, at)| (*at, *digest)).collect();
            by_age.sort_unstable();
            for (_, digest) in by_age.iter().take(excess) {
                self.known.remove(digest);
            }
        }
    }

    fn append(&mut self) -> io::Result<()> {
        if self.unwritten.is_empty() {
            return Ok(());
        }
        let mut file =
            no_follow::options().read(true).append(true).create(true).open(&self.path)?;
        let mut line = Vec::new();
        let length = file.metadata()?.len();
        if length > 0 {
            // Add a newline if the last line lacks one: a crash has cut it off, or an earlier
            // version wrote it.
            let mut last = [0];
            file.seek(SeekFrom::Start(length - 1))?;
            file.read_exact(&mut last)?;
            if last != *b"\n" {
                line.push(b'\n');
            }
        }
        serde_json::to_writer(&mut line, &self.unwritten)?;
        line.push(b'\n');
        file.write_all(&line)?;
        file.sync_all()?;
        if length == 0 {
            whole_file::sync_name(&self.path)?;
        }
        self.in_file += self.unwritten.len();
        Ok(())
    }

    fn rewrite(&mut self) -> io::Result<()> {
        let mut text = serde_json::to_vec(&self.known)?;
        text.push(b'\n');
        whole_file::replace(&self.path, &text)?;
        self.in_file = self.known.len();
        Ok(())
    }

    /// Warns that the list may be incomplete, because `action` on its file has failed.
    fn warn(&self, action: &str, source: &io::Error) {
        let path = self.path.display();
        tracing::warn!("cannot {action} the list of published descriptors {path}: {source}");
    }
}

/// Returns an error if the file at `path` cannot be read, or has damaged lines.
pub(crate) fn check(path: &Path) -> io::Result<()> {
    match read(path)?.damaged_lines {
        0 => Ok(()),
        count => Err(io::Error::other(format!("{count} damaged lines are skipped"))),
    }
}

fn read(path: &Path) -> io::Result<Content> {
    let bytes = match file_version::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Content::default()),
        read => read?,
    };
    let mut content = Content::default();
    for line in bytes.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
        match serde_json::from_slice::<PublishTimes>(line) {
            Ok(known) => {
                content.count += known.len();
                content.known.extend(known);
            }
            Err(_) => content.damaged_lines += 1,
        }
    }
    Ok(content)
}

#[cfg(test)]
mod tests;
