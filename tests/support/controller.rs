//! A controller for tor's control protocol that shows a server's bytes as they are.

use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use kit::{Answer, eventually};

/// The login with the password of [`hashed_password`].
pub const LOGIN: &str = "AUTHENTICATE \"pw\"";

/// Longest wait for a port or a reply.
const SECONDS_MAX: u64 = 60;

trait Connection: Read + Write {}
impl<T: Read + Write> Connection for T {}

/// A connection to a control port.
pub struct Controller(BufReader<Box<dyn Connection>>);

/// Returns the installed tor's hash of the password of [`LOGIN`].
pub fn hashed_password() -> String {
    Answer::of(Command::new("tor").args(["--quiet", "--hash-password", "pw"])).ok().trim().into()
}

/// Returns the login with the cookie in this file.
pub fn cookie_login(file: &Path) -> String {
    let cookie = std::fs::read(file).expect("the server has written its cookie");
    format!("AUTHENTICATE {}", data_encoding::HEXLOWER.encode(&cookie))
}

impl Controller {
    /// Connects to `IP:PORT` or `unix:PATH`, once something listens there.
    pub fn connect(address: &str) -> Controller {
        let patience = Some(Duration::from_secs(SECONDS_MAX));
        let connect = || -> std::io::Result<Box<dyn Connection>> {
            if let Some(path) = address.strip_prefix("unix:") {
                let stream = UnixStream::connect(path)?;
                return stream.set_read_timeout(patience).map(|()| Box::new(stream) as _);
            }
            let stream = TcpStream::connect(address)?;
            stream.set_read_timeout(patience).map(|()| Box::new(stream) as _)
        };
        let stream = eventually("the control port opens", SECONDS_MAX, || connect().ok());
        Controller(BufReader::new(stream))
    }

    /// Connects, and logs in with this command.
    pub fn logged_in(address: &str, login: &str) -> Controller {
        let mut controller = Controller::connect(address);
        assert_eq!(controller.ask(login), "250 OK\r\n");
        controller
    }

    /// Sends these bytes at once.
    pub fn send(&mut self, text: &str) {
        self.0.get_mut().write_all(text.as_bytes()).expect("the connection is open");
    }

    /// Sends a command, and returns its reply.
    pub fn ask(&mut self, command: &str) -> String {
        self.send(&format!("{command}\r\n"));
        self.reply()
    }

    /// Returns the next reply or event.
    pub fn reply(&mut self) -> String {
        let mut reply = String::new();
        loop {
            let start = reply.len();
            let count = self.0.read_line(&mut reply).expect("the server answers");
            assert!(count > 0, "the server has closed after {reply:?}");
            if reply.as_bytes().get(start + 3) == Some(&b' ') {
                return reply;
            }
        }
    }

    /// Adds a service with these arguments. Returns its address without `.onion`.
    pub fn add(&mut self, arguments: &str) -> String {
        let reply = self.ask(&format!("ADD_ONION {arguments}"));
        let service = reply.lines().find_map(|line| line.strip_prefix("250-ServiceID="));
        service.unwrap_or_else(|| panic!("{reply}")).to_owned()
    }

    /// Returns all that the server sends until it closes the connection.
    pub fn rest(mut self) -> String {
        let mut rest = String::new();
        if let Err(error) = self.0.read_to_string(&mut rest) {
            // A server that closes with unread commands resets the connection.
            assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset, "after {rest:?}");
        }
        rest
    }
}
