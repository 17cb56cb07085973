//! Reads a file up to a bound, so that a wrong path costs neither memory nor time.

use std::fs::{File, OpenOptions};
use std::io::{self, Read as _};
use std::os::unix::fs::{FileTypeExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::time::Duration;

/// How long a read waits for more from a pipe.
const PIPE_PAUSE: Duration = Duration::from_millis(10);
/// How often it does: ten seconds in all.
const PIPE_PAUSES_MAX: u32 = 1000;

/// Open a regular file, a pipe or `/dev/null` for reading, without waiting for a writer.
///
/// # Errors
/// What the system said, or that the file is of another kind.
pub fn open(path: &Path) -> io::Result<File> {
    // Before it is opened, which may act on a device.
    let kind = path.metadata()?.file_type();
    if !(kind.is_file() || kind.is_fifo() || kind.is_dir() || path == Path::new("/dev/null")) {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "it is no regular file"));
    }
    OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK | libc::O_NOCTTY).open(path)
}

/// The bytes of a file that [`open`] takes. A pipe needs a writer that ends within ten seconds.
///
/// # Errors
/// As [`open`]; `FileTooLarge` beyond `bytes_max`.
pub fn read(path: &Path, bytes_max: usize) -> io::Result<Vec<u8>> {
    let file = open(path)?;
    let is_pipe = file.metadata()?.file_type().is_fifo();
    let (mut file, mut bytes, mut pauses) = (file.take(bytes_max as u64 + 1), Vec::new(), 0);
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
    if bytes.len() > bytes_max {
        let text = format!("it has more than {bytes_max} bytes");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, text));
    }
    if is_pipe && bytes.is_empty() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "it is a pipe without a writer"));
    }
    Ok(bytes)
}

/// [`read`], as text.
///
/// # Errors
/// As [`read`]; `InvalidData` if it is not UTF-8.
pub fn read_text(path: &Path, bytes_max: usize) -> io::Result<String> {
    let text = String::from_utf8(read(path, bytes_max)?);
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
