//! Reads a torrc and its `%include` files into one list of options, in tor's order.
//!
//! Relative paths start at the working directory, as in tor. Each `TORRC_*` limit applies to all
//! files together, so an include cycle ends with an error. A parameter `place` is the `FILE:LINE`
//! of an `%include` line, with which error messages begin.

use std::ffi::OsString;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use rustbalance_types::bounded_file;

use super::names;
use super::report::{TorrcLine, TorrcRefusal, TorrcReport};
use super::syntax::{self, TorrcEntry};
use crate::importers::escape::{is_printable_text, printable_path};
use crate::limits::{
    TORRC_BYTES_MAX, TORRC_DEPTH_MAX, TORRC_ENTRIES_MAX, TORRC_FILES_MAX, TORRC_OPTIONS_MAX,
    TORRC_PATH_BYTES_MAX,
};

/// The options read so far, and counters for the limits.
#[derive(Default)]
struct TorrcFiles {
    lines: Vec<TorrcLine>,
    /// The `%include` lines that match no file.
    unmatched_includes: Vec<TorrcLine>,
    /// The total size of the files read.
    bytes_read: usize,
    /// The number of files read.
    files_read: usize,
    /// The number of directory entries examined.
    entries_examined: usize,
}

/// One element of a glob pattern.
#[derive(Clone, Copy, PartialEq, Eq)]
enum GlobToken {
    /// `*`
    AnyBytes,
    /// `?`
    AnyByte,
    /// A literal byte.
    Literal(u8),
}

/// Reads the options of a torrc and of its included files.
pub(super) fn read(file: &Path, report: &mut TorrcReport) -> Result<Vec<TorrcLine>, TorrcRefusal> {
    let mut files = TorrcFiles::default();
    files.read(file, 1, &printable_path(file))?;
    for line in &files.unmatched_includes {
        report.warn(line, "it names no file here; import where tor runs, if it does there");
    }
    Ok(files.lines)
}

/// Reads at most `bytes_max + 1` bytes of a regular file, and returns the text and the number of
/// bytes read. The extra byte lets the caller detect a file that is too large. Invalid UTF-8, as in
/// the comments of old files, becomes U+FFFD.
pub(super) fn read_text(file: &Path, bytes_max: usize) -> io::Result<(String, usize)> {
    let mut bytes = Vec::new();
    bounded_file::open_regular(file)?.take(bytes_max as u64 + 1).read_to_end(&mut bytes)?;
    Ok((String::from_utf8_lossy(&bytes).into_owned(), bytes.len()))
}

/// Adds `FILE:LINE` to a parsed entry, and resolves its name to one of tor's options. A `+`
/// (append) or `/` (clear earlier values) before the name is removed.
pub(super) fn to_line(TorrcEntry { line, name, value }: TorrcEntry, file_label: &str) -> TorrcLine {
    let place = format!("{file_label}:{line}");
    let clears = name.starts_with('/');
    let name = name.trim_start_matches(['+', '/']).to_owned();
    TorrcLine { place, option: names::option(&name), name, value, clears }
}

impl TorrcFiles {
    /// Adds the options of `file`. Errors begin with `from`: the position of the `%include` line,
    /// or the path of the top-level torrc.
    fn read(&mut self, file: &Path, depth: usize, from: &str) -> Result<(), TorrcRefusal> {
        let too_many = |limit: usize, unit: &str| {
            let fix = "put the onion services and the options that protect them into one file";
            TorrcRefusal::at(from, format_args!("the torrc has more than {limit} {unit}; {fix}"))
        };
        if depth > TORRC_DEPTH_MAX {
            return Err(too_many(
                TORRC_DEPTH_MAX,
                "levels of %include, as if a file included itself",
            ));
        }
        self.files_read += 1;
        if self.files_read > TORRC_FILES_MAX {
            return Err(too_many(TORRC_FILES_MAX, "files"));
        }
        let (text, bytes) = read_text(file, TORRC_BYTES_MAX - self.bytes_read)
            .map_err(|error| unreadable(from, file, &error))?;
        self.bytes_read += bytes;
        if self.bytes_read > TORRC_BYTES_MAX {
            return Err(too_many(TORRC_BYTES_MAX, "bytes"));
        }
        let file_label = printable_path(file);
        let entries = syntax::entries(&text)
            .map_err(|(line, error)| TorrcRefusal::at(&format!("{file_label}:{line}"), error))?;
        for entry in entries {
            if self.lines.len() + self.unmatched_includes.len() >= TORRC_OPTIONS_MAX {
                return Err(too_many(TORRC_OPTIONS_MAX, "options"));
            }
            let line = to_line(entry, &file_label);
            if line.is("%include") {
                self.include(line, depth + 1)?;
            } else {
                self.lines.push(line);
            }
        }
        Ok(())
    }

    /// Adds the options of the files that an `%include` line names. For a directory, these are the
    /// files directly in it, except hidden ones.
    fn include(&mut self, line: TorrcLine, depth: usize) -> Result<(), TorrcRefusal> {
        let place = &line.place;
        let files_before = self.files_read;
        for path in self.expand(&line.value, place)? {
            if !path.is_dir() {
                self.read(&path, depth, place)?;
                continue;
            }
            for name in self.list_directory(&path, place)? {
                let file = path.join(&name);
                let is_hidden = name.as_encoded_bytes().starts_with(b".");
                if !is_hidden && !file.is_dir() && !is_absent(&file) {
                    self.read(&file, depth, place)?;
                }
            }
        }
        if self.files_read == files_before {
            self.unmatched_includes.push(line);
        }
        Ok(())
    }

    /// Expands a glob pattern to a sorted list of paths.
    fn expand(&mut self, pattern: &str, place: &str) -> Result<Vec<PathBuf>, TorrcRefusal> {
        let refused = |problem| Err(TorrcRefusal::at(place, format_args!("%include: {problem}")));
        if pattern.is_empty() || pattern.len() > TORRC_PATH_BYTES_MAX || !is_printable_text(pattern)
        {
            return refused("the path is empty, too long, or no printable UTF-8; correct it");
        }
        if !pattern.contains(['*', '?']) {
            return Ok(vec![PathBuf::from(pattern)]);
        }
        if pattern.contains('[') {
            return refused("brackets beside wildcards are not read; write only * and ?");
        }
        // The directories before the first wildcard are not listed, so they need not be readable.
        let first_special = pattern.find(['*', '?', '\\']).unwrap_or_default();
        let (start, rest) =
            pattern.split_at(pattern[..first_special].rfind('/').map_or(0, |at| at + 1));
        let mut paths = vec![PathBuf::from(start)];
        for part in rest.split('/').filter(|part| !part.is_empty()) {
            let tokens = parse_glob(part);
            let mut matches = Vec::new();
            for path in &paths {
                let names = match part {
                    "." | ".." => vec![OsString::from(part)],
                    _ => self.list_directory(path, place)?,
                };
                self.count_entry(place)?;
                let is_match = |name: &OsString| is_match(&tokens, name.as_encoded_bytes());
                matches.extend(names.into_iter().filter(is_match).map(|name| path.join(name)));
            }
            paths = matches;
        }
        paths.retain(|path| !is_absent(path) && (path.is_dir() || !pattern.ends_with('/')));
        paths.sort_by(|left, right| left.as_os_str().cmp(right.as_os_str()));
        Ok(paths)
    }

    /// Returns the sorted names in a directory; an empty list if the path is not a directory.
    fn list_directory(
        &mut self,
        directory: &Path,
        place: &str,
    ) -> Result<Vec<OsString>, TorrcRefusal> {
        let entries = match Path::new(".").join(directory).read_dir() {
            Ok(entries) => entries,
            Err(error) if is_not_found(&error) => return Ok(Vec::new()),
            Err(error) => return Err(unreadable(place, directory, &error)),
        };
        let mut names = Vec::new();
        for entry in entries {
            self.count_entry(place)?;
            names.push(entry.map_err(|error| unreadable(place, directory, &error))?.file_name());
        }
        names.sort();
        Ok(names)
    }

    /// Counts one examined directory entry, and fails above [`TORRC_ENTRIES_MAX`].
    fn count_entry(&mut self, place: &str) -> Result<(), TorrcRefusal> {
        self.entries_examined += 1;
        if self.entries_examined <= TORRC_ENTRIES_MAX {
            return Ok(());
        }
        let reason = format!("%include looks at more than {TORRC_ENTRIES_MAX} directory entries");
        Err(TorrcRefusal::at(place, format_args!("{reason}; name the files")))
    }
}

/// Returns the error for a file or directory that cannot be read.
fn unreadable(place: &str, path: &Path, error: &io::Error) -> TorrcRefusal {
    let fix = "correct the path, or import as a user who may read it";
    TorrcRefusal::at(place, format_args!("cannot read {}: {error}; {fix}", printable_path(path)))
}

/// Whether `error` means that the path does not exist.
fn is_not_found(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

/// Whether `path` does not exist, or is a dangling symbolic link.
fn is_absent(path: &Path) -> bool {
    path.metadata().is_err_and(|error| is_not_found(&error))
}

/// Parses one path component of a pattern. A backslash escapes the next byte.
fn parse_glob(component: &str) -> Vec<GlobToken> {
    let mut tokens = Vec::new();
    let mut bytes = component.bytes();
    while let Some(byte) = bytes.next() {
        match byte {
            b'*' if tokens.last() == Some(&GlobToken::AnyBytes) => {}
            b'*' => tokens.push(GlobToken::AnyBytes),
            b'?' => tokens.push(GlobToken::AnyByte),
            b'\\' => tokens.push(GlobToken::Literal(bytes.next().unwrap_or(byte))),
            byte => tokens.push(GlobToken::Literal(byte)),
        }
    }
    tokens
}

/// Whether `name` matches `pattern`. No wildcard matches a leading dot. The search backtracks only
/// to the last `*`, so it takes at most 255 x 255 steps for the longest file name.
fn is_match(pattern: &[GlobToken], name: &[u8]) -> bool {
    if name.starts_with(b".") && pattern.first() != Some(&GlobToken::Literal(b'.')) {
        return false;
    }
    let mut pattern_at = 0;
    let mut name_at = 0;
    // Where to resume after a mismatch: the position in the pattern after the last `*`, and the
    // position in the name after the bytes that this `*` matches so far.
    let mut retry = None;
    while let Some(byte) = name.get(name_at) {
        match (pattern.get(pattern_at), retry) {
            (Some(GlobToken::AnyBytes), _) => {
                pattern_at += 1;
                retry = Some((pattern_at, name_at));
            }
            (Some(token), _) if [GlobToken::AnyByte, GlobToken::Literal(*byte)].contains(token) => {
                pattern_at += 1;
                name_at += 1;
            }
            (_, Some((after_star, star_end))) => {
                // Mismatch: let the last `*` match one more byte.
                pattern_at = after_star;
                name_at = star_end + 1;
                retry = Some((pattern_at, name_at));
            }
            (_, None) => return false,
        }
    }
    pattern[pattern_at..].iter().all(|token| *token == GlobToken::AnyBytes)
}
