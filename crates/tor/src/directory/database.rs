//! The SQL statements on the Tor directory's cache, which has the format of arti's: a SQLite
//! database, and a folder with a file for each consensus. [`super::cache`] calls them. They block.
//!
//! A microdescriptor is deleted seven days after its date `last_listed`. That date lies far in the
//! future while the consensus lists it, and [`mark_listed`] sets it to the present once that ends.
//! Renewing the date with each consensus would write every row each hour.

use std::collections::{HashMap, HashSet};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use data_encoding::HEXLOWER;
use digest::Digest as _;
use rusqlite::{Connection, ErrorCode, OpenFlags, OptionalExtension as _};
use rustbalance_types::{bounded_file, whole_file};
use tor_llcrypto::d::Sha3_256;
use tor_netdoc::doc::authcert::AuthCert;
use tor_netdoc::doc::microdesc::MdDigest;
use tor_netdoc::doc::netstatus::{Lifetime, ProtoStatuses};

use super::verify;
use crate::limits;

/// The name of the database's file in a cache's folder.
const FILE_NAME: &str = "dir.sqlite3";

/// The folder of the consensuses, in a cache's folder.
const BLOBS: &str = "dir_blobs";

/// The date of a listed microdescriptor. It has the length of the others, so that SQLite overwrites
/// a row in place.
const LISTED: &str = "'9999-01-01 00:00:00.0+00:00'";

/// arti's format of a date, for `strftime`.
const DATE: &str = "'%Y-%m-%d %H:%M:%S.0+00:00'";

/// The row of the newest verified consensus. arti calls one that it has not verified *pending*.
const NEWEST: &str = "FROM Consensuses JOIN ExtDocs USING (digest)
    WHERE pending = 0 ORDER BY valid_after DESC, Consensuses.rowid DESC LIMIT 1";

/// Why the cache could not be read or written.
#[derive(Debug, thiserror::Error)]
pub(super) enum DatabaseError {
    #[error(transparent)]
    Sqlite(#[from] rusqlite::Error),
    #[error(transparent)]
    File(#[from] io::Error),
}

/// Verified documents that are not on the disk yet.
#[derive(Default)]
pub(super) struct Unsaved {
    /// The subprotocols that the newest consensus asks for, and its start.
    pub(super) protocols: Option<(SystemTime, Arc<ProtoStatuses>)>,
    pub(super) microdescs: HashMap<MdDigest, String>,
    /// The consensus in use.
    pub(super) consensus: Option<ConsensusFile>,
}

/// What the cache keeps of a verified consensus.
pub(super) struct ConsensusFile {
    pub(super) text: String,
    pub(super) lifetime: Lifetime,
    /// The digests of its microdescriptors.
    pub(super) listed: HashSet<MdDigest>,
    /// The file from which it was read, if it was not downloaded.
    pub(super) cached_as: Option<String>,
}

impl DatabaseError {
    /// Whether the cache's contents may be the cause. Damage takes many forms, even that of a wrong
    /// statement, so only the errors that come from the machine are listed.
    pub(super) fn is_damage(&self) -> bool {
        use ErrorCode::{
            CannotOpen, DatabaseBusy, DatabaseLocked, DiskFull, FileLockingProtocolFailed,
            OutOfMemory, PermissionDenied, ReadOnly, SystemIoFailure,
        };
        let DatabaseError::Sqlite(error) = self else { return false };
        let locks = [DatabaseBusy, DatabaseLocked, FileLockingProtocolFailed];
        let system =
            [CannotOpen, DiskFull, OutOfMemory, PermissionDenied, ReadOnly, SystemIoFailure];
        error.sqlite_error_code().is_none_or(|it| !locks.contains(&it) && !system.contains(&it))
    }
}

impl Unsaved {
    pub(super) fn is_empty(&self) -> bool {
        self.protocols.is_none() && self.microdescs.is_empty() && self.consensus.is_none()
    }
}

/// Returns the subprotocols that the newest consensus asks for, and its start. Writes nothing.
pub(crate) fn protocol_statuses(cache: &Path) -> Option<(SystemTime, Arc<ProtoStatuses>)> {
    let flags = OpenFlags::SQLITE_OPEN_READ_ONLY;
    let database = Connection::open_with_flags(cache.join(FILE_NAME), flags).ok()?;
    let query = "SELECT CAST(strftime('%s', date) AS INTEGER), statuses FROM ProtocolStatus";
    let (seconds, json): (i64, String) =
        database.query_row(query, [], |row| row.try_into()).ok()?;
    let valid_after = SystemTime::UNIX_EPOCH + Duration::from_secs(seconds.try_into().ok()?);
    Some((valid_after, Arc::new(serde_json::from_str(&json).ok()?)))
}

/// Returns the name of the file of the newest verified consensus.
pub(super) fn consensus_name(cache: &Path) -> Result<Option<String>, DatabaseError> {
    let query = format!("SELECT filename {NEWEST}");
    Ok(open(cache)?.query_row(&query, [], |row| row.get(0)).optional()?)
}

pub(super) fn consensus_text(cache: &Path, name: &str) -> io::Result<String> {
    let name = Path::new(name).file_name().ok_or(io::ErrorKind::NotFound)?;
    bounded_file::read_regular_text(&cache.join(BLOBS).join(name), limits::CONSENSUS_BYTES_MAX)
}

pub(super) fn certificates(cache: &Path) -> Result<Vec<String>, DatabaseError> {
    let database = open(cache)?;
    let mut query = database.prepare("SELECT contents FROM Authcerts")?;
    Ok(query.query_map([], |row| row.get(0))?.collect::<Result<_, _>>()?)
}

/// Calls `found` with each text that is stored under one of these `digests`. Each is read by
/// itself, so that another process can write in between.
pub(super) fn microdescs(
    cache: &Path,
    digests: &[MdDigest],
    mut found: impl FnMut(&str),
) -> Result<(), DatabaseError> {
    let database = open(cache)?;
    let mut query = database.prepare("SELECT contents FROM Microdescs WHERE sha256_digest = ?")?;
    for digest in digests {
        let text = query.query_row([HEXLOWER.encode(digest)], |row| row.get::<_, String>(0));
        text.optional()?.inspect(|text| found(text));
    }
    Ok(())
}

/// Writes the microdescriptors and subprotocols of `unsaved`, and the `certificates`.
pub(super) fn add_documents(
    cache: &Path,
    unsaved: &Unsaved,
    certificates: &[(AuthCert, String)],
) -> Result<(), DatabaseError> {
    let mut database = open(cache)?;
    if let Some((valid_after, protocols)) = &unsaved.protocols {
        let transaction = database.transaction()?;
        let json = serde_json::to_string(&**protocols).map_err(io::Error::from)?;
        let insert = format!("INSERT OR REPLACE INTO ProtocolStatus VALUES (0, {}, ?)", date());
        transaction.execute(&insert, (seconds(*valid_after), json))?;
        transaction.execute("DELETE FROM Authcerts", [])?;
        let insert = format!("INSERT INTO Authcerts VALUES (?, ?, {0}, {0}, ?)", date());
        for (certificate, text) in certificates {
            let keys = certificate.key_ids();
            let [identity, signing] =
                [keys.id_fingerprint, keys.sk_fingerprint].map(|it| HEXLOWER.encode(it.as_bytes()));
            let [published, expires] =
                [certificate.published(), certificate.expires()].map(seconds);
            transaction.execute(&insert, (identity, signing, published, expires, text))?;
        }
        transaction.commit()?;
    }
    let insert = format!("INSERT OR REPLACE INTO Microdescs VALUES (?, {LISTED}, ?)");
    for batch in Vec::from_iter(&unsaved.microdescs).chunks(limits::DIRECTORY_ROWS_PER_COMMIT_MAX) {
        let transaction = database.transaction()?;
        for (digest, text) in batch {
            transaction.execute(&insert, (HEXLOWER.encode(*digest), text))?;
        }
        transaction.commit()?;
    }
    Ok(())
}

/// Makes `file` the cache's only consensus, and returns its name.
pub(super) fn replace_consensus(
    cache: &Path,
    file: &ConsensusFile,
) -> Result<String, DatabaseError> {
    if let Some(name) = consensus_name(cache)?.filter(|it| file.cached_as.as_ref() == Some(it)) {
        return Ok(name);
    }
    let digest = format!("sha3-256-{}", HEXLOWER.encode(&Sha3_256::digest(&file.text)));
    let name = format!("con_microdesc_{digest}");
    whole_file::replace(&cache.join(BLOBS).join(&name), file.text.as_bytes())?;
    let signed = HEXLOWER.encode(&verify::diff_digest(&file.text).unwrap_or_default());
    let lifetime = &file.lifetime;
    let [after, fresh, until] =
        [lifetime.valid_after(), lifetime.fresh_until(), lifetime.valid_until()].map(seconds);
    let mut database = open(cache)?;
    let transaction = database.transaction()?;
    transaction.execute_batch("DELETE FROM Consensuses; DELETE FROM ExtDocs")?;
    transaction.execute(
        &format!(
            "INSERT INTO ExtDocs VALUES
             (?, datetime('now'), strftime({DATE}, ?, 'unixepoch', '4 days'), 'con_microdesc', ?)"
        ),
        (&digest, until, &name),
    )?;
    transaction.execute(
        &format!("INSERT INTO Consensuses VALUES ({0}, {0}, {0}, 'microdesc', 0, ?, ?)", date()),
        (after, fresh, until, signed, &digest),
    )?;
    transaction.commit()?;
    remove_other_files(cache, Some(&name))?;
    Ok(name)
}

/// Deletes all consensuses but the newest verified one. arti's directory manager has stored each
/// consensus before it verified it.
pub(super) fn keep_newest_consensus(cache: &Path) -> Result<(), DatabaseError> {
    open(cache)?.execute_batch(&format!(
        "DELETE FROM Consensuses WHERE rowid IS NOT (SELECT Consensuses.rowid {NEWEST});
         DELETE FROM ExtDocs WHERE digest NOT IN (SELECT digest FROM Consensuses);"
    ))?;
    Ok(remove_other_files(cache, consensus_name(cache)?.as_deref())?)
}

/// Keeps the microdescriptors that are `listed`, and lets the others expire, so that a relay which
/// returns within a week needs no download. Returns those of `listed` that the cache lacks.
pub(super) fn mark_listed(
    cache: &Path,
    listed: &HashSet<MdDigest>,
) -> Result<HashSet<MdDigest>, DatabaseError> {
    let mut absent: HashMap<String, MdDigest> =
        listed.iter().map(|digest| (HEXLOWER.encode(digest), *digest)).collect();
    let mut database = open(cache)?;
    let rows: Vec<(String, bool)> = database
        .prepare("SELECT sha256_digest, last_listed > '9000-01-01' FROM Microdescs")?
        .query_map([], |row| row.try_into())?
        .collect::<Result<_, _>>()?;
    let [mark, release] = [LISTED, &format!("strftime({DATE}, 'now')")]
        .map(|date| format!("UPDATE Microdescs SET last_listed = {date} WHERE sha256_digest = ?"));
    let mut changes = Vec::new();
    for (digest, is_marked) in rows {
        let is_listed = absent.remove(&digest).is_some();
        if is_listed != is_marked {
            changes.push((if is_listed { &mark } else { &release }, digest));
        }
    }
    for batch in changes.chunks(limits::DIRECTORY_ROWS_PER_COMMIT_MAX) {
        let transaction = database.transaction()?;
        for (statement, digest) in batch {
            transaction.execute(statement, [digest])?;
        }
        transaction.commit()?;
    }
    database
        .execute("DELETE FROM Microdescs WHERE last_listed < datetime('now', '-7 days')", [])?;
    Ok(absent.into_values().collect())
}

/// Whether SQLite finds the database in the folder `cache` damaged. A missing one is not.
pub(super) fn is_damaged(cache: &Path) -> bool {
    let check = |database: Connection| {
        database.query_row("PRAGMA quick_check(1)", [], |row| row.get::<_, String>(0))
    };
    match open(cache).and_then(check) {
        Ok(verdict) => verdict != "ok",
        Err(error) => matches!(
            error.sqlite_error_code(),
            Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase)
        ),
    }
}

/// Remove the database in the folder `cache`, with its journal and its consensuses.
pub(super) fn remove(cache: &Path) -> io::Result<()> {
    let unless_missing = |result: io::Result<()>| match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    };
    unless_missing(std::fs::remove_dir_all(cache.join(BLOBS)))?;
    // The database goes last, so that the next start repeats a removal that was cut short.
    ["-journal", "-wal", "-shm", ""].into_iter().try_for_each(|suffix| {
        unless_missing(std::fs::remove_file(cache.join(format!("{FILE_NAME}{suffix}"))))
    })
}

/// Open the database that arti has made in the folder `cache`.
fn open(cache: &Path) -> rusqlite::Result<Connection> {
    Connection::open_with_flags(cache.join(FILE_NAME), OpenFlags::SQLITE_OPEN_READ_WRITE)
}

fn remove_other_files(cache: &Path, consensus: Option<&str>) -> io::Result<()> {
    for entry in std::fs::read_dir(cache.join(BLOBS))?.flatten() {
        if consensus.is_none_or(|name| entry.file_name() != name) {
            // A file that stays is never read.
            let _ = std::fs::remove_file(entry.path());
        }
    }
    Ok(())
}

/// Returns the SQL for a date whose parameter is made by [`seconds`].
fn date() -> String {
    format!("strftime({DATE}, ?, 'unixepoch')")
}

fn seconds(time: SystemTime) -> i64 {
    let seconds = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
    i64::try_from(seconds).unwrap_or(i64::MAX)
}
