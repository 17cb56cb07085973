//! The format of a backup: a tar of regular files and directories, named by their paths below `/`.
//!
//! The [`Manifest`] comes first, as the `comment` of a pax global header, which `tar` does not
//! extract. The reader refuses every entry that the manifest does not declare.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Component, Path, PathBuf};

use anyhow::{bail, ensure};
use rustbalance_vault::contents::digest_of;
use serde::{Deserialize, Serialize};
use tar::{EntryType, Header};
use zeroize::Zeroizing;

use super::addresses::{self, ListedAddress};
use crate::importers::escape::{printable, printable_path};
use crate::limits::{ARCHIVE_BYTES_MAX, BACKUP_ENTRIES_MAX, BACKUP_FILE_BYTES_MAX};

/// The version of the manifest that this release writes and reads.
pub(super) const VERSION: u64 = 1;

/// The text between the length of the pax record and the manifest's JSON.
const RECORD_START: &str = " comment=rustbalance backup ";

/// The name of the first header.
const MANIFEST_NAME: &str = "pax_global_header";

/// The number of bytes by which [`is_archive`] judges: a header, and the start of its record.
pub(super) const START_BYTES: u64 = 512 + 64;

/// A backup, in memory.
pub(super) struct Archive {
    pub(super) manifest: Manifest,
    /// By their paths, so that a directory comes before its files.
    pub(super) entries: BTreeMap<PathBuf, SavedFile>,
}

/// The description of a backup.
#[derive(Serialize, Deserialize)]
pub(super) struct Manifest {
    pub(super) version: u64,
    /// The time of the backup, in RFC 3339.
    pub(super) time: String,
    /// The [`digest`] of the entries. A tar has checksums only of its headers, and one that was cut
    /// between two entries looks whole.
    pub(super) digest: String,
    pub(super) units: Vec<SavedUnit>,
    /// The directories that belong to no single process.
    pub(super) shared: Vec<PathBuf>,
    /// The directories above the entries. They are no entries, or `tar` would change `/var`.
    pub(super) parents: Vec<SavedFile>,
    /// A line for each thing that the backup has left out.
    pub(super) left_out: Vec<String>,
    /// A line for each thing that the backup should have, but lacks.
    pub(super) problems: Vec<String>,
}

/// One process in a backup.
#[derive(Serialize, Deserialize)]
pub(super) struct SavedUnit {
    pub(super) config: PathBuf,
    pub(super) state_dir: PathBuf,
    /// Its files and directories, including those two.
    pub(super) paths: Vec<PathBuf>,
    pub(super) addresses: Vec<ListedAddress>,
}

/// A file or a directory.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct SavedFile {
    /// Absolute, and without `..`.
    pub(super) path: PathBuf,
    pub(super) mode: u32,
    pub(super) uid: u32,
    pub(super) gid: u32,
    /// The names of the owner and the group; empty if the number has none.
    pub(super) user: String,
    pub(super) group: String,
    pub(super) modified_unix_s: u64,
    /// `None` for a directory.
    #[serde(skip)]
    pub(super) contents: Option<Zeroizing<Vec<u8>>>,
}

impl Archive {
    /// Reads and checks a whole archive. Returns `None` if it does not begin with a manifest.
    pub(super) fn read(input: impl Read) -> anyhow::Result<Option<Archive>> {
        let mut tar = tar::Archive::new(input.take(ARCHIVE_BYTES_MAX));
        let mut members = tar.entries()?;
        let Some(mut first) = members.next().transpose()? else { bail!("it is empty") };
        if !first.header().entry_type().is_pax_global_extensions() {
            return Ok(None);
        }
        let record = read_contents(&mut first)?;
        let Some((_, json)) = str::from_utf8(&record)?.split_once(RECORD_START) else {
            return Ok(None);
        };
        let json: serde_json::Value = serde_json::from_str(json)?;
        ensure!(json["version"] == VERSION, "a later RustBalance has written it; use that one");
        let manifest: Manifest = serde_json::from_value(json)?;
        manifest.check()?;
        let mut entries = BTreeMap::new();
        for member in members.take(BACKUP_ENTRIES_MAX) {
            let entry = read_entry(&mut member?)?;
            let is_declared = manifest.paths().any(|path| entry.path.starts_with(path));
            ensure!(
                is_declared && is_normal(&entry.path),
                "{} is outside the paths that the archive declares",
                printable_path(&entry.path)
            );
            entries.insert(entry.path.clone(), entry);
        }
        ensure!(digest(&entries) == manifest.digest, "it was cut short, or changed");
        Ok(Some(Archive { manifest, entries }))
    }

    /// Writes the archive, and flushes `output`.
    pub(super) fn write(&self, output: impl Write) -> io::Result<()> {
        let mut tar = tar::Builder::new(output);
        let record = pax_record(&serde_json::to_string(&self.manifest)?);
        let mut header = Header::new_ustar();
        header.set_entry_type(EntryType::XGlobalHeader);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_size(record.len() as u64);
        tar.append_data(&mut header, MANIFEST_NAME, record.as_bytes())?;
        for entry in self.entries.values() {
            let is_file = entry.contents.is_some();
            let mut header = Header::new_gnu();
            header.set_entry_type(if is_file { EntryType::Regular } else { EntryType::Directory });
            header.set_mode(entry.mode);
            header.set_uid(entry.uid.into());
            header.set_gid(entry.gid.into());
            header.set_username(&entry.user)?;
            header.set_groupname(&entry.group)?;
            header.set_mtime(entry.modified_unix_s);
            header.set_size(entry.bytes().len() as u64);
            let name = entry.path.strip_prefix("/").map_err(io::Error::other)?;
            tar.append_data(&mut header, name, entry.bytes())?;
        }
        tar.into_inner()?.flush()
    }
}

impl Manifest {
    /// Returns the files and directories in which all entries lie.
    pub(super) fn paths(&self) -> impl Iterator<Item = &PathBuf> {
        self.units.iter().flat_map(|unit| &unit.paths).chain(&self.shared)
    }

    /// Returns the addresses of all processes.
    pub(super) fn addresses(&self) -> impl Iterator<Item = &ListedAddress> {
        self.units.iter().flat_map(|unit| &unit.addresses)
    }

    /// Formats the addresses, and what was left out.
    pub(super) fn describe(&self) -> String {
        let mut text = addresses::table(self.addresses());
        text.extend(self.left_out.iter().map(|line| format!("left out: {}\n", printable(line))));
        text
    }

    fn check(&self) -> anyhow::Result<()> {
        let is_above = |parent: &SavedFile| self.paths().any(|path| path.starts_with(&parent.path));
        let declares_state = |unit: &SavedUnit| unit.paths.contains(&unit.state_dir);
        ensure!(
            !self.units.is_empty()
                && self.units.iter().all(declares_state)
                && self.paths().all(|path| is_normal(path))
                && self.parents.iter().all(is_above),
            "its manifest is damaged"
        );
        Ok(())
    }
}

impl SavedFile {
    /// Returns the contents of a file; a directory has none.
    pub(super) fn bytes(&self) -> &[u8] {
        self.contents.as_deref().map(Vec::as_slice).unwrap_or_default()
    }
}

/// Returns the digest of the paths and the contents of `entries`.
pub(super) fn digest(entries: &BTreeMap<PathBuf, SavedFile>) -> String {
    let parts = entries.iter().map(|(path, entry)| [path.as_os_str().as_bytes(), entry.bytes()]);
    digest_of(parts.flatten())
}

/// Whether a file that begins with `bytes` is a backup.
pub(super) fn is_archive(bytes: &[u8]) -> bool {
    let record = bytes.get(512..).unwrap_or_default();
    let digits = record.iter().take_while(|byte| byte.is_ascii_digit()).count();
    bytes.starts_with(MANIFEST_NAME.as_bytes())
        && record.get(digits..).is_some_and(|rest| rest.starts_with(RECORD_START.as_bytes()))
}

/// Makes `path` absolute, and resolves its `..` without a look at the disk. That is right for an
/// archive, which has a directory in place of each link to one.
pub(super) fn normalize(path: &Path) -> PathBuf {
    let mut normal = PathBuf::new();
    for component in std::path::absolute(path).as_deref().unwrap_or(path).components() {
        if component == Component::ParentDir {
            normal.pop();
        } else {
            normal.push(component);
        }
    }
    normal
}

/// Whether `path` is absolute, has no `..`, and is not `/`.
fn is_normal(path: &Path) -> bool {
    path.file_name().is_some() && normalize(path) == path
}

/// Returns the record with the manifest. Its length counts its own digits (POSIX, `pax`).
fn pax_record(json: &str) -> String {
    let rest = format!("{RECORD_START}{json}\n");
    let with_digits = |length: usize| rest.len() + length.to_string().len();
    format!("{}{rest}", with_digits(with_digits(rest.len())))
}

fn read_entry(member: &mut tar::Entry<'_, impl Read>) -> anyhow::Result<SavedFile> {
    let path: PathBuf = Path::new("/").join(member.path()?).components().collect();
    let header = member.header().clone();
    let contents = match header.entry_type() {
        EntryType::Regular => Some(read_contents(member)?),
        EntryType::Directory => None,
        _ => bail!("{} is neither a regular file nor a directory", printable_path(&path)),
    };
    Ok(SavedFile {
        path,
        mode: header.mode()?,
        uid: header.uid()?.try_into()?,
        gid: header.gid()?.try_into()?,
        user: header.username()?.unwrap_or_default().to_owned(),
        group: header.groupname()?.unwrap_or_default().to_owned(),
        modified_unix_s: header.mtime()?,
        contents,
    })
}

fn read_contents(member: &mut tar::Entry<'_, impl Read>) -> anyhow::Result<Zeroizing<Vec<u8>>> {
    let size = member.size();
    ensure!(size <= BACKUP_FILE_BYTES_MAX, "a file has more than {BACKUP_FILE_BYTES_MAX} bytes");
    let mut bytes = Zeroizing::new(Vec::with_capacity(usize::try_from(size)?));
    ensure!(member.read_to_end(&mut bytes)? as u64 == size, "it was cut short");
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::pax_record;

    #[test]
    fn a_pax_record_states_its_own_length() {
        for length in 0..1100 {
            let record = pax_record(&"x".repeat(length));
            assert!(record.starts_with(&format!("{} comment=", record.len())), "{record}");
        }
    }
}
