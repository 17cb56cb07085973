//! A client for the control port of a C tor daemon (control-spec, version 1).
//!
//! [`crate::daemon`] uses it. The client authenticates with the daemon's cookie file. It then sends
//! one command at a time, and reads the reply. tor may also send asynchronous events (code 650).
//! The client notes the events about introduction circuits, and ignores all other events.
//!
//! The size of a reply and the wait for it are limited. After a reply that cannot be parsed, the
//! connection is unusable. Errors quote the daemon only if it refuses a command: then they contain
//! the code and the text of its reply.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustbalance_types::bounded_file;
use rustbalance_types::text::escape_control;
use tokio::io::{AsyncBufRead, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use zeroize::Zeroizing;

use crate::limits;
use crate::lines::LineReader;

/// The length of the control port's authentication cookie.
const COOKIE_BYTES: usize = 32;

/// The length of the prefix of a reply line: the three-digit code and one separator.
const LINE_PREFIX_BYTES: usize = 4;

/// An authenticated connection to a daemon's control port.
#[derive(Debug)]
pub(crate) struct Control {
    stream: ControlStream<BufReader<UnixStream>>,
}

/// The control protocol on any byte stream. It has no timeouts; [`Control`] adds one for commands.
#[derive(Debug)]
pub(crate) struct ControlStream<S> {
    /// The lines that tor sends; commands go to the same socket.
    lines: LineReader<S>,
    /// Whether an event about an introduction circuit has arrived, and `wait_for_intro_event` has
    /// not yet returned for it.
    intro_changed: bool,
}

/// Why connecting to the control port, or using the connection, has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ControlError {
    /// An operation on the control socket failed.
    #[error("cannot {action} the control port {path}: {source}", path = .path.display())]
    Socket {
        /// The failed operation, as a verb.
        action: &'static str,
        /// The socket's path.
        path: PathBuf,
        /// The system's error.
        #[source]
        source: io::Error,
    },
    /// The cookie file cannot be read, or has the wrong length.
    #[error("there is no cookie in {path}", path = .path.display())]
    Cookie {
        /// The cookie file's path.
        path: PathBuf,
    },
    /// tor has closed the connection, or reading or writing has failed.
    #[error("the control port is closed: {0}")]
    Closed(#[from] io::Error),
    /// tor does not answer in time.
    #[error("the control port does not answer")]
    Silent,
    /// A reply that cannot be parsed, or that is too long.
    #[error("the control port sent a malformed reply")]
    Malformed,
    /// tor refuses a command.
    #[error("tor refuses {command}: {} {}", .code.escape_debug(), escape_control(.text))]
    Refused {
        /// The command's first word.
        command: String,
        /// The reply's code.
        code: String,
        /// The reply's text.
        text: String,
    },
}

/// One line of a reply. If its separator is `+`, it includes the block of data that follows.
struct ReplyLine {
    /// The three-digit status code.
    code: String,
    /// Whether it is the reply's last line.
    is_last: bool,
    /// The text after the separator, followed by the lines of the data block, if there is one.
    text: String,
}

impl Control {
    /// Connects to the unix socket `path`, and authenticates with the cookie in the file `cookie`.
    ///
    /// # Errors
    /// [`ControlError`]. A daemon that has just been started may not have created its socket and
    /// its cookie yet, so the caller should retry.
    pub(crate) async fn connect(path: &Path, cookie: &Path) -> Result<Control, ControlError> {
        let failed =
            |source| ControlError::Socket { action: "connect to", path: path.to_owned(), source };
        let socket = UnixStream::connect(path).await.map_err(failed)?;
        let mut control = Control { stream: ControlStream::new(BufReader::new(socket)) };
        let bytes = bounded_file::read(cookie, limits::LINE_FILE_BYTES_MAX).map(Zeroizing::new);
        let bytes = bytes.ok().filter(|bytes| bytes.len() == COOKIE_BYTES);
        let bytes = bytes.ok_or_else(|| ControlError::Cookie { path: cookie.to_owned() })?;
        let mut login = Zeroizing::new(String::from("AUTHENTICATE "));
        for byte in bytes.iter() {
            for digit in [byte >> 4, byte & 15] {
                login.push(char::from_digit(u32::from(digit), 16).unwrap_or('0'));
            }
        }
        control.command(&login).await?;
        Ok(control)
    }

    /// Sends a command, and waits for its reply. Returns one string for each line of the reply,
    /// without the status code. A block of data is part of the string of the line that starts it.
    ///
    /// # Errors
    /// [`ControlError`]. After any error but [`ControlError::Refused`], the connection is unusable.
    pub(crate) async fn command(&mut self, command: &str) -> Result<Vec<String>, ControlError> {
        let timeout = Duration::from_millis(limits::CTOR_ANSWER_MS_MAX);
        let reply = tokio::time::timeout(timeout, self.stream.exchange(command)).await;
        reply.unwrap_or(Err(ControlError::Silent))
    }

    /// Waits until tor reports that an introduction circuit has changed its state. Returns at once
    /// if such an event has arrived during a command. This method is cancel safe.
    ///
    /// # Errors
    /// The connection has closed, or tor has sent a line that is not an event.
    pub(crate) async fn intro_circuit(&mut self) -> Result<(), ControlError> {
        self.stream.wait_for_intro_event().await
    }
}

impl<S: AsyncBufRead + AsyncWrite + Unpin> ControlStream<S> {
    /// Wraps a stream from which nothing has been read yet.
    pub(crate) fn new(stream: S) -> ControlStream<S> {
        let lines = LineReader::new(stream, limits::CTOR_LINE_BYTES_MAX);
        ControlStream { lines, intro_changed: false }
    }

    /// Waits for an event about an introduction circuit; see [`Control::intro_circuit`].
    pub(crate) async fn wait_for_intro_event(&mut self) -> Result<(), ControlError> {
        while !std::mem::take(&mut self.intro_changed) {
            let line = self.read_line().await?;
            if !line.starts_with("650") {
                return Err(ControlError::Malformed);
            }
            self.note_event(&line);
        }
        Ok(())
    }

    /// Sends a command and reads its reply, like [`Control::command`] but without a timeout.
    pub(crate) async fn exchange(&mut self, command: &str) -> Result<Vec<String>, ControlError> {
        let writer = self.lines.reader_mut();
        writer.write_all(command.as_bytes()).await?;
        writer.write_all(b"\r\n").await?;
        writer.flush().await?;
        let mut texts = Vec::new();
        let mut reply_bytes = 0;
        loop {
            let line = self.read_reply_line().await?;
            if line.code == "650" {
                continue;
            }
            if !line.code.starts_with('2') {
                let command = command.split(' ').next().unwrap_or_default().to_owned();
                let text = line.text.chars().take(limits::CTOR_REFUSAL_CHARS_MAX).collect();
                return Err(ControlError::Refused { command, code: line.code, text });
            }
            // Count the prefix too, so that an endless series of empty lines reaches the limit.
            reply_bytes += LINE_PREFIX_BYTES + line.text.len();
            if reply_bytes > limits::CTOR_REPLY_BYTES_MAX {
                return Err(ControlError::Malformed);
            }
            texts.push(line.text);
            if line.is_last {
                return Ok(texts);
            }
        }
    }

    /// Reads and parses one line of a reply or of an event, together with its block of data.
    async fn read_reply_line(&mut self) -> Result<ReplyLine, ControlError> {
        let line = self.read_line().await?;
        self.note_event(&line);
        let (code, rest) = line.split_at_checked(3).ok_or(ControlError::Malformed)?;
        let (separator, text) = rest.split_at_checked(1).ok_or(ControlError::Malformed)?;
        let mut text = text.to_owned();
        if separator == "+" {
            loop {
                let data = self.read_line().await?;
                if data == "." {
                    break;
                }
                text.push('\n');
                // tor doubles a dot at the start of a data line; remove the extra one.
                text.push_str(data.strip_prefix('.').unwrap_or(&data));
                if text.len() > limits::CTOR_REPLY_BYTES_MAX {
                    return Err(ControlError::Malformed);
                }
            }
        }
        Ok(ReplyLine { code: code.to_owned(), is_last: separator == " ", text })
    }

    /// Sets `intro_changed` if `line` is an event about an introduction circuit.
    fn note_event(&mut self, line: &str) {
        if line.starts_with("650 CIRC ") && line.contains("PURPOSE=HS_SERVICE_INTRO") {
            self.intro_changed = true;
        }
    }

    /// Reads one line. The end of the stream is an error.
    async fn read_line(&mut self) -> Result<String, ControlError> {
        let line = self.lines.next().await?;
        line.ok_or_else(|| ControlError::Closed(io::ErrorKind::UnexpectedEof.into()))
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{UnixListener, UnixStream};

    use super::{Control, ControlError};

    /// A stand-in for a daemon.
    struct Stage {
        /// Removed when this is dropped.
        directory: tempfile::TempDir,
        /// The control port.
        listener: UnixListener,
    }

    impl Stage {
        /// A stand-in with a cookie file.
        fn new() -> Stage {
            let directory = tempfile::tempdir().expect("a temporary directory");
            std::fs::write(directory.path().join("cookie"), [0xab; 32]).expect("it is ours");
            let listener = UnixListener::bind(directory.path().join("c")).expect("a short path");
            Stage { directory, listener }
        }

        /// A path in it.
        fn path(&self, name: &str) -> PathBuf {
            self.directory.path().join(name)
        }

        /// Both ends of a conversation after authentication.
        async fn both(&self) -> (Control, UnixStream) {
            let (path, cookie) = (self.path("c"), self.path("cookie"));
            let server = async {
                let (mut socket, _) = self.listener.accept().await.expect("the reader connects");
                let mut login = vec![0; "AUTHENTICATE ".len() + 64 + 2];
                socket.read_exact(&mut login).await.expect("it logs in");
                assert_eq!(login, format!("AUTHENTICATE {}\r\n", "ab".repeat(32)).into_bytes());
                socket.write_all(b"250 OK\r\n").await.expect("it is open");
                socket
            };
            let (control, server) = tokio::join!(Control::connect(&path, &cookie), server);
            (control.expect("it logs in"), server)
        }
    }

    #[tokio::test]
    async fn data_events_and_refusals_are_told_apart() {
        let stage = Stage::new();
        let (mut control, mut server) = stage.both().await;
        let answer =
            b"650 CIRC 7 BUILT $A PURPOSE=HS_SERVICE_INTRO HS_STATE=A\r\n250+a=\r\none\r\n\
                       ..two\r\n.\r\n250-b=c\r\n250 OK\r\n";
        server.write_all(answer).await.expect("it is open");
        assert_eq!(
            control.command("GETINFO a b").await.expect("it answers"),
            ["a=\none\n.two", "b=c", "OK"]
        );
        control.intro_circuit().await.expect("it was told before");
        server.write_all(b"650 CIRC 8 CLOSED PURPOSE=GENERAL\r\n552 no\r\n").await.expect("open");
        let error = control.command("GETINFO secret").await.expect_err("it refuses");
        assert_eq!(error.to_string(), "tor refuses GETINFO: 552 no");
        server.write_all(b"650 CIRC 9 CLOSED PURPOSE=HS_SERVICE_INTRO\r\n").await.expect("open");
        control.intro_circuit().await.expect("it goes on after a refusal");
        drop(server);
        let error = control.intro_circuit().await.expect_err("it is over");
        assert!(matches!(error, ControlError::Closed(_)), "{error}");
    }

    #[tokio::test]
    async fn what_is_no_reply_ends_it_and_endless_data_does_too() {
        let stage = Stage::new();
        for nonsense in ["x\r\n".to_owned(), "250\r\n".to_owned(), "y".repeat(1 << 20)] {
            let (mut control, mut server) = stage.both().await;
            let writing = async {
                // The client may have ended the conversation before the end of this.
                let _ = server.write_all(nonsense.as_bytes()).await;
                std::future::pending().await
            };
            let answer = tokio::select! {
                answer = control.command("GETINFO a") => answer,
                never = writing => never,
            };
            assert!(matches!(answer, Err(ControlError::Malformed | ControlError::Closed(_))));
        }
        let (mut control, mut server) = stage.both().await;
        let endless = async {
            let _ = server.write_all(b"250+a=\r\n").await;
            while server.write_all(b"more and more\r\n").await.is_ok() {}
        };
        tokio::select! {
            answer = control.command("GETINFO a") => {
                assert!(matches!(answer, Err(ControlError::Malformed)), "{answer:?}");
            }
            () = endless => panic!("it is read to its end"),
        }
    }

    #[tokio::test]
    async fn a_cookie_that_is_none_is_an_error() {
        let stage = Stage::new();
        std::fs::write(stage.path("cookie"), "short").expect("it is ours");
        let error = Control::connect(&stage.path("c"), &stage.path("cookie")).await;
        assert!(matches!(error, Err(ControlError::Cookie { .. })), "{error:?}");
    }
}
