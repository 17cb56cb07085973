//! Helpers for the files of Unix sockets, such as the admin socket. They check whether a process
//! listens on a path, and bind a socket that only our own user may connect to. Our socket's file is
//! removed afterwards, unless another process has replaced it.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use nix::sys::stat::{Mode, fchmod};
use socket2::{Domain, SockAddr, Socket, Type};

/// The file of a socket that this process has bound. The file is removed when this is dropped.
#[derive(Debug)]
pub struct SocketFile {
    path: PathBuf,
    /// The file's device and inode, to detect that another process has put its own socket at
    /// `path`.
    identity: Option<(u64, u64)>,
}

impl SocketFile {
    /// Bind a socket at `path` that only our own user may connect to. The caller makes it listen.
    ///
    /// # Errors
    /// The error of `socket(2)` or `bind(2)`.
    pub fn bind(path: &Path) -> io::Result<(Socket, SocketFile)> {
        let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
        // Linux gives the file the mode that the socket has at bind(2), so other users never have
        // access.
        fchmod(&socket, Mode::S_IRUSR | Mode::S_IWUSR)?;
        socket.bind(&SockAddr::unix(path)?)?;
        Ok((socket, SocketFile { path: path.to_owned(), identity: identity(path) }))
    }

    /// Rename the file to `path`, replacing any file there.
    ///
    /// # Errors
    /// The error of `rename(2)`. The socket's file is then removed.
    pub fn move_to(mut self, path: &Path) -> io::Result<SocketFile> {
        std::fs::rename(&self.path, path)?;
        path.clone_into(&mut self.path);
        Ok(self)
    }

    /// Whether our file is still at its path, and has been neither removed nor replaced.
    pub fn is_there(&self) -> bool {
        self.identity.is_some() && identity(&self.path) == self.identity
    }

    /// Remove the file, if it is still ours.
    pub fn remove(&self) {
        if self.is_there() {
            // If the removal fails, the next start replaces the file.
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        self.remove();
    }
}

/// Returns the device and inode of the file at `path`.
fn identity(path: &Path) -> Option<(u64, u64)> {
    std::fs::symlink_metadata(path).ok().map(|found| (found.dev(), found.ino()))
}

/// Whether the file at `path` is a socket; `None` if there is no file.
///
/// # Errors
/// The error of `lstat(2)`.
pub fn is_socket(path: &Path) -> io::Result<Option<bool>> {
    match std::fs::symlink_metadata(path) {
        Ok(found) => Ok(Some(found.file_type().is_socket())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// The kernel's list of unix sockets in this network namespace. Read through `self`, because a
/// sandbox may hide the rest of `/proc`.
const SOCKET_LIST: &str = "/proc/self/net/unix";
/// The flag that marks a listening socket in that list (`__SO_ACCEPTCON`).
const LISTENING_FLAG: u32 = 0x1_0000;

/// Whether a process listens on the socket at `path`, according to the kernel's list of sockets.
/// This does not connect, so it triggers no systemd socket activation. Returns `false` without
/// `/proc`, and for a process in another network namespace; [`is_in_use`] detects such a process.
pub fn is_listened_on(path: &Path) -> bool {
    let Ok(sockets) = File::open(SOCKET_LIST) else { return false };
    // The list has the path that the process gave to bind(2).
    let names =
        [Some(path.to_owned()), std::path::absolute(path).ok(), std::fs::canonicalize(path).ok()];
    let mut lines = BufReader::new(sockets).split(b'\n').map_while(Result::ok);
    lines.any(|line| {
        let bound = listening_path(&line);
        bound.is_some_and(|bound| names.iter().flatten().any(|name| is_now_at(bound, name)))
    })
}

/// Returns the path in a line of the kernel's list, if that socket is listening. A line looks like
/// this:
///
/// ```text
/// 0000000000000000: 00000002 00000000 00010000 0001 01 18437 /run/app.sock
/// ```
fn listening_path(line: &[u8]) -> Option<&Path> {
    let mut rest = line;
    let mut flags = 0;
    // Seven fields precede the path; the fourth has the flags.
    for field in 0..7 {
        rest = rest.trim_ascii_start();
        let (value, after) = rest.split_at(rest.iter().position(|byte| *byte == b' ')?);
        if field == 3 {
            flags = u32::from_str_radix(std::str::from_utf8(value).ok()?, 16).ok()?;
        }
        rest = after;
    }
    let path = rest.strip_prefix(b" ")?;
    (flags & LISTENING_FLAG != 0).then(|| Path::new(OsStr::from_bytes(path)))
}

/// Whether the socket that was bound to the path `bound` is now at the path `name`. It may have
/// been bound as `NAME.PID` and then renamed to `NAME`, as with [`SocketFile::move_to`]. HAProxy
/// does the same with `NAME.PID.tmp`.
fn is_now_at(bound: &Path, name: &Path) -> bool {
    let suffix = bound.as_os_str().as_bytes().strip_prefix(name.as_os_str().as_bytes());
    let has_pid_suffix = suffix
        .and_then(|suffix| suffix.strip_prefix(b"."))
        .map(|pid| pid.strip_suffix(b".tmp").unwrap_or(pid))
        .is_some_and(|pid| !pid.is_empty() && pid.iter().all(u8::is_ascii_digit));
    bound == name || has_pid_suffix && !bound.exists()
}

/// Whether a process listens on the socket at `path`, found out by connecting without blocking. If
/// the socket uses systemd's socket activation, this starts its service.
///
/// # Errors
/// Any error of `connect(2)` that leaves the question open.
pub fn is_in_use(path: &Path) -> io::Result<bool> {
    let socket = Socket::new(Domain::UNIX, Type::STREAM.nonblocking(), None)?;
    match socket.connect(&SockAddr::unix(path)?) {
        Ok(()) => Ok(true),
        // The listen backlog is full, so a process is listening.
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::{SocketFile, is_in_use, is_listened_on, is_socket};

    #[test]
    fn a_listener_is_seen_without_a_connection_also_after_it_was_moved() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let [path, beside] = ["a socket", "a socket.4711"].map(|name| directory.path().join(name));
        let (socket, file) = SocketFile::bind(&beside).expect("the path is free");
        assert!(!is_listened_on(&beside), "it is only bound");
        socket.listen(8).expect("it is bound");
        assert!(is_listened_on(&beside));
        assert!(!is_listened_on(&path), "another socket has a name like it");
        let _file = file.move_to(&path).expect("one directory");
        assert!(is_listened_on(&path));
        socket.set_nonblocking(true).expect("it is open");
        let waiting = socket.accept().map(drop).expect_err("nothing has connected");
        assert_eq!(waiting.kind(), std::io::ErrorKind::WouldBlock);
        drop(socket);
        assert!(!is_listened_on(&path), "its process has closed it");
    }

    #[test]
    fn a_socket_is_private_moves_and_goes_away_unless_another_has_taken_its_place() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let [here, there] = ["here", "there"].map(|name| directory.path().join(name));
        let (socket, file) = SocketFile::bind(&here).expect("the path is free");
        let mode = std::fs::metadata(&here).expect("it is there").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert!(!is_in_use(&here).expect("nobody listens"));
        socket.listen(0).expect("it is bound");
        let file = file.move_to(&there).expect("one directory");
        assert_eq!(is_socket(&here).ok(), Some(None));
        assert!(is_in_use(&there).expect("somebody listens"));
        // Until its queue is full, and then as well.
        for _ in 0..5 {
            assert!(is_in_use(&there).expect("somebody listens"));
        }
        let (_socket, other) = SocketFile::bind(&here).expect("the path is free");
        let other = other.move_to(&there).expect("one directory");
        drop(file);
        assert_eq!(is_socket(&there).ok(), Some(Some(true)));
        drop(other);
        assert_eq!(is_socket(&there).ok(), Some(None));
        std::fs::write(&here, "").expect("it is writable");
        assert_eq!(is_socket(&here).ok(), Some(Some(false)));
    }
}
