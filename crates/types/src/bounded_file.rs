//! Reads files with a size limit and without blocking indefinitely. A path that by mistake names a
//! huge file, a device or a pipe then neither exhausts memory nor hangs the process.

use std::fs::{File, OpenOptions};
use std::io::{self, Read as _};
use std::os::unix::fs::{FileTypeExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::time::Duration;

/// The pause before an empty pipe is read again.
const PIPE_PAUSE: Duration = Duration::from_millis(10);
/// A read of a pipe fails after this many pauses: ten seconds in all.
const PIPE_PAUSES_MAX: u32 = 1000;

/// Open a regular file, a pipe or `/dev/null` for reading, without waiting for a pipe's writer. A
/// directory is opened too, but reading it fails.
///
/// # Errors
/// The system's error, or `InvalidInput` for any other type of file.
pub fn open(path: &Path) -> io::Result<File> {
    // Check the type first: merely opening a device can have side effects.
    let kind = path.metadata()?.file_type();
    if !(kind.is_file() || kind.is_fifo() || kind.is_dir() || path == Path::new("/dev/null")) {
        return Err(not_regular());
    }
    OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK | libc::O_NOCTTY).open(path)
}

/// Open a regular file, or a link to one. A pipe is refused, because reading it could block.
///
/// # Errors
/// The system's error, or `InvalidInput` for any other type of file.
pub fn open_regular(path: &Path) -> io::Result<File> {
    // Check the type first: opening a pipe would wake its writer.
    if path.metadata()?.is_file() { require_regular(open(path)?) } else { Err(not_regular()) }
}

/// Read all bytes of an open regular file.
///
/// # Errors
/// As [`open_regular`]; `FileTooLarge` if the file has more than `bytes_max` bytes.
pub fn read_regular(file: File, bytes_max: u64) -> io::Result<Vec<u8>> {
    // Ignore the size in the metadata: it is wrong for files in /proc and /sys.
    let mut bytes = Vec::new();
    require_regular(file)?.take(bytes_max + 1).read_to_end(&mut bytes)?;
    check_size(bytes, bytes_max)
}

/// Open a file, and [`read_regular`] it as text.
///
/// # Errors
/// As [`read_regular`]; `InvalidData` if it is not UTF-8.
pub fn read_regular_text(path: &Path, bytes_max: u64) -> io::Result<String> {
    into_text(read_regular(open(path)?, bytes_max)?)
}

/// Read all bytes of any file that [`open`] accepts. A pipe must have a writer, which must close it
/// within ten seconds.
///
/// # Errors
/// As [`open`]; `FileTooLarge` if the file has more than `bytes_max` bytes.
pub fn read(path: &Path, bytes_max: usize) -> io::Result<Vec<u8>> {
    let file = open(path)?;
    let is_pipe = file.metadata()?.file_type().is_fifo();
    let mut file = file.take(bytes_max as u64 + 1);
    let mut bytes = Vec::new();
    let mut pauses = 0;
    while let Err(error) = file.read_to_end(&mut bytes) {
        if error.kind() != io::ErrorKind::WouldBlock {
            return Err(error);
        }
        pauses += 1;
        if pauses > PIPE_PAUSES_MAX {
            return Err(io::Error::new(io::ErrorKind::TimedOut, "the pipe's writer has not ended"));
        }
        std::thread::sleep(PIPE_PAUSE);
    }
    if is_pipe && bytes.is_empty() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "it is a pipe without a writer"));
    }
    check_size(bytes, bytes_max as u64)
}

/// [`read`], as text.
///
/// # Errors
/// As [`read`]; `InvalidData` if it is not UTF-8.
pub fn read_text(path: &Path, bytes_max: usize) -> io::Result<String> {
    into_text(read(path, bytes_max)?)
}

fn require_regular(file: File) -> io::Result<File> {
    file.metadata()?.is_file().then_some(file).ok_or_else(not_regular)
}

fn not_regular() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, "it is not a regular file")
}

fn check_size(bytes: Vec<u8>, bytes_max: u64) -> io::Result<Vec<u8>> {
    if bytes.len() as u64 > bytes_max {
        let text = format!("it has more than {bytes_max} bytes");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, text));
    }
    Ok(bytes)
}

fn into_text(bytes: Vec<u8>) -> io::Result<String> {
    let text = String::from_utf8(bytes);
    text.map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "it is not UTF-8"))
}

#[cfg(test)]
mod tests {
    use std::io::{ErrorKind, Write as _};
    use std::os::fd::AsRawFd as _;
    use std::path::Path;

    use super::read;

    #[test]
    fn a_pipe_is_read_whole_and_a_large_file_is_not() {
        let (reader, mut writer) = std::io::pipe().expect("there are descriptors");
        // More than a pipe holds.
        let writing = std::thread::spawn(move || writer.write_all(&vec![7; 300_000]));
        let path = format!("/proc/self/fd/{}", reader.as_raw_fd());
        assert_eq!(read(Path::new(&path), 300_000).expect("it ends").len(), 300_000);
        writing.join().expect("no panic").expect("it was read");
        let kind = |path, most| read(Path::new(path), most).map_err(|error| error.kind());
        assert_eq!(kind("/proc/self/status", 4), Err(ErrorKind::FileTooLarge));
        assert_eq!(kind("/dev/zero", 4), Err(ErrorKind::InvalidInput));
        assert_eq!(kind("/dev/null", 4), Ok(Vec::new()));
    }
}
