//! What this process, and earlier ones with the same state directory, have published: so the
//! publisher can tell its own descriptors from those that another holder of the key has signed.
//!
//! A descriptor is remembered by a digest of what its signature covers, so bytes that a relay adds
//! around it do not change the digest. The digests are on disk before the first upload, beside the
//! revision counters: a restarted process, and one that takes over, know what their predecessors
//! published. A digest is kept for as long as the descriptor's certificates are valid, since an
//! HSDir may serve an old descriptor for that long. Only the publisher writes and reads the list.
//!
//! The file has a line for each round: a JSON map of the round's digests, with the time. A round
//! appends one line; a line that a crash or a full disk has cut off is skipped, and the next append
//! begins on a line of its own. When the file has [`limits::PUBLISHED_FILE_GROWTH`] times as many
//! digests as are kept, the publisher writes a new file beside the old one and renames it over the
//! old one. The file is not kept open: of the two processes of an upgrade one publishes, and the
//! other reads the file again before it publishes. (Earlier versions wrote one map, which is a file
//! of one line.)

use std::collections::BTreeMap;
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};

use digest::Digest as _;
use rustbalance_types::{file_version, no_follow, whole_file};
use tor_llcrypto::d::Sha3_256;

use crate::limits;

/// Why the list of what was published is incomplete; descriptors are published all the same.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PublishedError {
    #[error("cannot {action} the list of published descriptors {path}: {source}")]
    Io {
        action: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

/// Names one descriptor: half of a digest of what its signature covers; in files, in hexadecimal.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize,
)]
#[serde(into = "String", try_from = "String")]
pub(crate) struct Digest(pub(super) [u8; 16]);

impl Digest {
    /// The digest of a document, as HSDirs keep it.
    pub(crate) fn of(text: &str) -> Digest {
        let begin = text.find("hs-descriptor ").unwrap_or(0);
        let end = text.rfind("\nsignature ").unwrap_or(text.len()).max(begin);
        let digest = Sha3_256::digest(&text.as_bytes()[begin..end]);
        Digest(std::array::from_fn(|index| digest[index]))
    }
}

impl From<Digest> for String {
    fn from(digest: Digest) -> String {
        digest.0.iter().map(|byte| format!("{byte:02x}")).collect()
    }
}

#[derive(Debug, thiserror::Error)]
#[error("a digest has 32 hexadecimal digits")]
pub(crate) struct NoDigest;

impl TryFrom<String> for Digest {
    type Error = NoDigest;

    fn try_from(text: String) -> Result<Digest, NoDigest> {
        let mut bytes = [0; 16];
        if text.len() != 2 * bytes.len() || !text.bytes().all(|one| one.is_ascii_hexdigit()) {
            return Err(NoDigest);
        }
        for (index, byte) in bytes.iter_mut().enumerate() {
            let pair = text.get(2 * index..2 * index + 2).ok_or(NoDigest)?;
            *byte = u8::from_str_radix(pair, 16).map_err(|_| NoDigest)?;
        }
        Ok(Digest(bytes))
    }
}

/// Descriptors, and when they were published, in seconds since the epoch.
type PublishTimes = BTreeMap<Digest, u64>;

#[derive(Clone, Debug)]
pub(crate) struct Published {
    path: PathBuf,
    /// Those that are remembered.
    known: PublishTimes,
    /// Of them, those that could not be written to the file yet.
    unwritten: PublishTimes,
    /// Digests in the file, expired ones included.
    in_file: usize,
    /// Whether the file had a later version when it was read last: then it is not written.
    is_later: bool,
}

#[derive(Debug, Default)]
struct Content {
    known: PublishTimes,
    /// How many they are, repeated ones included.
    count: usize,
    /// Lines that cannot be read.
    torn: usize,
}

impl Published {
    /// Read the list; a file that is not there is an empty one.
    pub(crate) fn load(path: &Path) -> Published {
        let mut published = Published {
            path: path.to_owned(),
            known: PublishTimes::new(),
            unwritten: PublishTimes::new(),
            in_file: 0,
            is_later: false,
        };
        published.reload();
        published
    }

    /// Read the list again: another process may have published.
    pub(crate) fn reload(&mut self) {
        let read = read(&self.path);
        self.is_later = read.as_ref().is_err_and(file_version::is_later);
        match read {
            Ok(Content { known, count, torn }) => {
                self.known.extend(known);
                self.in_file = count;
                if torn > 0 {
                    let path = self.path.display();
                    tracing::warn!(
                        "{torn} lines of the list of published descriptors {path} are damaged (by \
                         a crash or a full disk) and are skipped"
                    );
                }
            }
            Err(source) => self.warn("read", source),
        }
    }

    /// Remember descriptors that are about to be uploaded. They are on disk when this returns; if
    /// not, the log says why, and they are written with the next ones.
    pub(crate) fn record(&mut self, digests: impl Iterator<Item = Digest>, now_seconds: u64) {
        self.unwritten.extend(digests.map(|digest| (digest, now_seconds)));
        self.known.extend(&self.unwritten);
        self.forget(now_seconds);
        self.unwritten.retain(|digest, _| self.known.contains_key(digest));
        if self.is_later {
            return;
        }
        let grown = self.in_file + self.unwritten.len();
        let worth = self.known.len().max(limits::PUBLISHED_REWRITTEN_MIN);
        let written = match grown > worth * limits::PUBLISHED_FILE_GROWTH {
            true => self.rewrite(),
            false => self.append(),
        };
        match written {
            Ok(()) => self.unwritten.clear(),
            Err(source) => self.warn("write", source),
        }
    }

    pub(crate) fn contains(&self, digest: &Digest) -> bool {
        self.known.contains_key(digest)
    }

    /// Forget expired digests, and the oldest ones above the bound.
    fn forget(&mut self, now_seconds: u64) {
        let oldest = now_seconds.saturating_sub(limits::DESCRIPTOR_CERT_LIFETIME_SECONDS);
        self.known.retain(|_, at| *at >= oldest);
        let beyond = self.known.len().saturating_sub(limits::PUBLISHED_KEPT_MAX);
        if beyond > 0 {
            let mut by_age: Vec<(u64, Digest)> =
                self.known.iter().map(|(digest, at)| (*at, *digest)).collect();
            by_age.sort_unstable();
            for (_, digest) in by_age.iter().take(beyond) {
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
            // A line that a crash has cut off, or that an earlier version has written, has no
            // newline.
            let mut last = [0];
            file.seek(SeekFrom::Start(length - 1))?;
            file.read_exact(&mut last)?;
            line.extend((last != *b"\n").then_some(b'\n'));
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

    /// Warn that the list of what was published may be incomplete.
    fn warn(&self, action: &'static str, source: io::Error) {
        let error = PublishedError::Io { action, path: self.path.clone(), source };
        tracing::warn!("{error}");
    }
}

/// Whether all of the file can be read.
pub(crate) fn check(path: &Path) -> io::Result<()> {
    match read(path)?.torn {
        0 => Ok(()),
        torn => Err(io::Error::other(format!("{torn} damaged lines are skipped"))),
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
            Err(_) => content.torn += 1,
        }
    }
    Ok(content)
}

#[cfg(test)]
mod tests;
