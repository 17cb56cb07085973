//! The SQL statements that RustBalance runs on arti's directory cache: a SQLite database, and a
//! folder with a file for each consensus. [`super::cache`] calls them.
//!
//! arti deletes a microdescriptor seven days after its date `last_listed`, and does not advance
//! that date while the directory is complete (tor-dirmgr 0.47, `state.rs`). So [`mark_listed`] sets
//! the date of each listed microdescriptor far into the future, and back to the present once the
//! consensus stops listing it. Renewing the date with each consensus would be worse: it would write
//! every row each hour, and a week without a network would empty the cache.
//!
//! Everything here blocks. Call it on the thread that runs arti's directory manager: the manager's
//! task ends if it finds the database locked by another writer.

use std::collections::HashSet;
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::path::Path;

use rusqlite::{Connection, ErrorCode, OpenFlags, OptionalExtension as _};
use rustbalance_types::{bounded_file, whole_file};

use crate::limits;

/// The name of the database's file in a cache's folder.
pub(super) const FILE_NAME: &str = "dir.sqlite3";

/// The folder of the consensuses, in a cache's folder.
const BLOBS: &str = "dir_blobs";

/// Both dates have the length of arti's own, so that SQLite overwrites a row in place.
const MARK_LISTED: &str =
    "UPDATE Microdescs SET last_listed = '9999-01-01 00:00:00.0+00:00' WHERE sha256_digest = ?";
const MARK_UNLISTED: &str = "UPDATE Microdescs \
    SET last_listed = strftime('%Y-%m-%d %H:%M:%S.0+00:00', 'now') WHERE sha256_digest = ?";
const DELETE: &str = "DELETE FROM Microdescs WHERE sha256_digest = ?";

/// Why the cache could not be read or written.
#[derive(Debug, thiserror::Error)]
pub(super) enum DatabaseError {
    #[error(transparent)]
    Sqlite(#[from] rusqlite::Error),
    #[error(transparent)]
    Consensus(#[from] io::Error),
}

/// The treatment of a microdescriptor that the consensus has stopped listing.
#[derive(Clone, Copy, Debug)]
pub(super) enum Unlisted {
    /// arti deletes the microdescriptor after seven days, so a relay that returns sooner needs no
    /// download.
    Expire,
    /// The microdescriptor is deleted at once.
    Delete,
}

/// Keep arti from deleting the microdescriptors with the digests `listed` (in hexadecimal), and
/// release all others. Returns the digests of `listed` that the cache lacks.
pub(super) fn mark_listed(
    cache: &Path,
    mut listed: HashSet<String>,
    unlisted: Unlisted,
) -> Result<HashSet<String>, DatabaseError> {
    let mut database = open(cache)?;
    let rows: Vec<(String, bool)> = database
        .prepare("SELECT sha256_digest, last_listed > '9000-01-01' FROM Microdescs")?
        .query_map([], |row| row.try_into())?
        .collect::<Result<_, _>>()?;
    let release = match unlisted {
        Unlisted::Expire => MARK_UNLISTED,
        Unlisted::Delete => DELETE,
    };
    let mut changes = Vec::new();
    for (digest, is_marked) in rows {
        let is_listed = listed.remove(&digest);
        if is_listed != is_marked {
            changes.push((if is_listed { MARK_LISTED } else { release }, digest));
        }
    }
    for batch in changes.chunks(limits::DIRECTORY_ROWS_PER_COMMIT_MAX) {
        let transaction = database.transaction()?;
        for (statement, digest) in batch {
            transaction.execute(statement, [digest])?;
        }
        transaction.commit()?;
    }
    Ok(listed)
}

/// Delete the rows of all consensuses before the newest usable one. arti would keep them for two
/// days, and reads none of them. It removes their files with the next consensus.
pub(super) fn forget_old_consensuses(cache: &Path) -> Result<(), DatabaseError> {
    open(cache)?.execute(
        "DELETE FROM Consensuses
         WHERE valid_until < (SELECT max(valid_until) FROM Consensuses WHERE pending = 0)",
        [],
    )?;
    Ok(())
}

/// Returns the arguments of the line `params` in the newest usable consensus, which arti has
/// verified. They are empty if there is no such line.
pub(super) fn consensus_params(cache: &Path) -> Result<String, DatabaseError> {
    let name: String = open(cache)?.query_row(
        "SELECT filename FROM Consensuses JOIN ExtDocs USING (digest)
         WHERE pending = 0 ORDER BY valid_until DESC LIMIT 1",
        [],
        |row| row.get(0),
    )?;
    let name = Path::new(&name).file_name().unwrap_or_default();
    let file = bounded_file::open_regular(&cache.join(BLOBS).join(name))?;
    for line in BufReader::new(file.take(limits::CONSENSUS_PREAMBLE_BYTES_MAX)).lines() {
        let line = line?;
        match line.split_once(' ') {
            Some(("params", params)) => return Ok(params.to_owned()),
            // The preamble has ended. Text behind the signatures would not be signed.
            Some(("dir-source", _)) => break,
            _ => {}
        }
    }
    Ok(String::new())
}

/// Returns arti's record of the subprotocols that the newest consensus asks for: the start of that
/// consensus in seconds since the epoch, and JSON. Writes nothing.
pub(crate) fn protocol_statuses(cache: &Path) -> Option<(u64, String)> {
    let flags = OpenFlags::SQLITE_OPEN_READ_ONLY;
    let database = Connection::open_with_flags(cache.join(FILE_NAME), flags).ok()?;
    let query = "SELECT CAST(strftime('%s', date) AS INTEGER), statuses FROM ProtocolStatus";
    let (seconds, json): (i64, String) =
        database.query_row(query, [], |row| row.try_into()).ok()?;
    Some((seconds.try_into().ok()?, json))
}

/// Add the microdescriptors, the authorities' certificates and the newest usable consensus of the
/// cache `from` to the cache `to`. arti verifies each document when it loads it.
pub(super) fn copy(from: &Path, to: &Path) -> Result<(), DatabaseError> {
    let mut database = open(to)?;
    database.execute("ATTACH ? AS source", [from.join(FILE_NAME).to_string_lossy()])?;
    let transaction = database.transaction()?;
    // `WHERE true` tells SQLite's parser that `ON` begins no join.
    transaction.execute_batch(
        "INSERT INTO main.Microdescs SELECT * FROM source.Microdescs WHERE true
         ON CONFLICT DO UPDATE SET last_listed = max(last_listed, excluded.last_listed);
         INSERT OR IGNORE INTO main.Authcerts SELECT * FROM source.Authcerts;",
    )?;
    let newest = transaction.query_row(
        "SELECT digest, filename FROM source.Consensuses JOIN source.ExtDocs USING (digest)
         WHERE pending = 0 AND valid_until >
             (SELECT coalesce(max(valid_until), '') FROM main.Consensuses WHERE pending = 0)
         ORDER BY valid_until DESC LIMIT 1",
        [],
        |row| <(String, String)>::try_from(row),
    );
    if let Some((digest, name)) = newest.optional()? {
        let name = Path::new(&name).file_name().unwrap_or_default();
        let text = bounded_file::read(&from.join(BLOBS).join(name), limits::CONSENSUS_BYTES_MAX)?;
        whole_file::replace(&to.join(BLOBS).join(name), &text)?;
        for statement in [
            "INSERT OR REPLACE INTO main.ExtDocs SELECT * FROM source.ExtDocs WHERE digest = ?",
            "INSERT INTO main.Consensuses SELECT * FROM source.Consensuses WHERE digest = ?",
        ] {
            transaction.execute(statement, [&digest])?;
        }
    }
    Ok(transaction.commit()?)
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

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use rustbalance_link::CoreRuntime;
    use tempfile::TempDir;
    use tor_dirmgr::{DirMgrConfig, DirMgrStore};

    use super::{
        BLOBS, Unlisted, consensus_params, copy, forget_old_consensuses, mark_listed, open,
    };

    /// A cache with arti's tables, and with these microdescriptors of the year 2020.
    fn cache(digests: &[&str]) -> TempDir {
        let dir = tempfile::tempdir().expect("a temporary directory can be made");
        let config = DirMgrConfig {
            cache_dir: dir.path().to_owned(),
            cache_trust: fs_mistrust::Mistrust::new_dangerously_trust_everyone(),
            network: Default::default(),
            schedule: Default::default(),
            tolerance: Default::default(),
            override_net_params: Default::default(),
            extensions: Default::default(),
        };
        DirMgrStore::new(&config, CoreRuntime, false).expect("arti makes its tables");
        for digest in digests {
            run(&dir, &format!("INSERT INTO Microdescs VALUES ('{digest}', '2020-01-01', 'text')"));
        }
        dir
    }

    fn run(cache: &TempDir, statements: &str) {
        let database = open(cache.path()).expect("arti has made it");
        database.execute_batch(statements).expect("these are arti's tables");
    }

    /// Returns the sorted values of a query with one column, joined by spaces.
    fn values(cache: &TempDir, query: &str) -> String {
        let database = open(cache.path()).expect("arti has made it");
        let mut statement = database.prepare(query).expect("these are arti's tables");
        let rows = statement.query_map([], |row| row.get(0)).expect("it has no parameter");
        let mut values: Vec<String> = rows.map(|row| row.expect("it is text")).collect();
        values.sort();
        values.join(" ")
    }

    /// Returns the microdescriptors that arti's expiry would leave, `days` from now.
    fn kept_after(cache: &TempDir, days: i32) -> String {
        let oldest = format!("datetime('now', '{} days')", days - 7);
        values(
            cache,
            &format!("SELECT sha256_digest FROM Microdescs WHERE last_listed >= {oldest}"),
        )
    }

    fn add_consensus(cache: &TempDir, name: &str, day: u32, is_pending: bool) {
        std::fs::write(cache.path().join(BLOBS).join(name), name).expect("it is writable");
        let date = format!("'2020-01-{day:02}'");
        let rows = format!(
            "INSERT INTO ExtDocs VALUES ('{name}', {date}, {date}, 'con_microdesc', '{name}');
             INSERT INTO Consensuses
             VALUES ({date}, {date}, {date}, 'microdesc', {is_pending}, '', '{name}')"
        );
        run(cache, &rows);
    }

    fn set(digests: &[&str]) -> HashSet<String> {
        digests.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_microdescriptor_stays_while_it_is_listed_and_for_a_week_afterwards() {
        let cache = cache(&["a", "b", "never"]);
        let mark = |listed, unlisted| {
            mark_listed(cache.path(), set(listed), unlisted).expect("it is writable")
        };
        assert_eq!(mark(&["a", "b", "lost"], Unlisted::Expire), set(&["lost"]));
        assert_eq!(kept_after(&cache, 130), "a b");
        assert_eq!(mark(&["a"], Unlisted::Expire), set(&[]));
        assert_eq!(kept_after(&cache, 6), "a b");
        assert_eq!(kept_after(&cache, 8), "a");
        mark(&["b"], Unlisted::Delete);
        assert_eq!(kept_after(&cache, 0), "b");
    }

    #[test]
    fn only_the_newest_usable_consensus_and_later_ones_are_kept() {
        let cache = cache(&[]);
        add_consensus(&cache, "old", 1, false);
        add_consensus(&cache, "usable", 2, false);
        add_consensus(&cache, "pending", 3, true);
        forget_old_consensuses(cache.path()).expect("it is writable");
        assert_eq!(values(&cache, "SELECT digest FROM Consensuses"), "pending usable");
    }

    #[test]
    fn parameters_come_from_the_preamble_of_the_newest_verified_consensus() {
        let cache = cache(&[]);
        let params = || consensus_params(cache.path()).ok();
        assert_eq!(params(), None);
        add_consensus(&cache, "dir-source a\nparams unsigned=1", 1, false);
        assert_eq!(params().as_deref(), Some(""));
        add_consensus(&cache, "known-flags Fast\nparams a=1 b=2\ndir-source a", 2, false);
        add_consensus(&cache, "params unverified=1", 3, true);
        assert_eq!(params().as_deref(), Some("a=1 b=2"));
    }

    #[test]
    fn a_copy_adds_what_is_missing_and_keeps_the_later_date() {
        let from = cache(&["both", "new"]);
        let to = cache(&["both", "own"]);
        mark_listed(from.path(), set(&["both", "new"]), Unlisted::Expire).expect("it is writable");
        add_consensus(&from, "old", 1, false);
        add_consensus(&from, "usable", 2, false);
        add_consensus(&from, "pending", 3, true);
        for _ in 0..2 {
            copy(from.path(), to.path()).expect("it is writable");
            assert_eq!(values(&to, "SELECT sha256_digest FROM Microdescs"), "both new own");
            assert_eq!(kept_after(&to, 130), "both new");
            assert_eq!(values(&to, "SELECT digest FROM Consensuses"), "usable");
        }
        let text = std::fs::read(to.path().join(BLOBS).join("usable")).expect("it was copied");
        assert_eq!(text, b"usable");
    }
}
