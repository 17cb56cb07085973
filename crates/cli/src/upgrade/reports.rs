//! Carries progress reports, as lines of JSON, from the new process of an upgrade to the command
//! `rustbalance upgrade`.
//!
//! The command listens on an abstract unix socket whose name contains the old process's ID. The old
//! process is the parent of the new process. So the new process can derive the socket's name even
//! if it cannot read its configuration.
//!
//! Abstract sockets have no permissions, so each side checks the user ID of its peer. The new
//! process never waits for the command: it stops reporting if the socket's buffer is full.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};

use nix::sys::socket::sockopt::PeerCredentials;
use nix::sys::socket::{AddressFamily, SockFlag, SockType, UnixAddr, connect, getsockopt, socket};
use rustbalance_node::Progress;
use rustbalance_types::redact::scrub;
use serde::{Deserialize, Serialize};

use crate::limits::UPGRADE_REPORTS_BYTES_MAX;
use crate::procfs::ProcessId;

/// One report, sent as one line. The command and the new process may be of different versions, so
/// the command skips lines that it cannot parse.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum UpgradeReport {
    Progress(String),
    TookOver,
    Failed(String),
}

/// Sends the new process's reports. Does nothing if no `rustbalance upgrade` listens.
#[derive(Default)]
pub(crate) struct ReportSender {
    stream: Option<UnixStream>,
    /// The last progress text that was sent. The same text is not sent twice in a row.
    last_text: String,
}

impl ReportSender {
    /// Connects to the command, if the command runs as root or as the user of this process, and
    /// reports which program this is.
    pub(crate) fn connect() -> ReportSender {
        let open = || -> nix::Result<Option<UnixStream>> {
            let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
            let fd = socket(AddressFamily::Unix, SockType::Stream, flags, None)?;
            let name = socket_name(ProcessId::own_parent());
            let address = UnixAddr::new_abstract(name.as_bytes())?;
            connect(fd.as_raw_fd(), &address)?;
            let uid = getsockopt(&fd, PeerCredentials)?.uid();
            Ok([0, nix::unistd::geteuid().as_raw()].contains(&uid).then(|| fd.into()))
        };
        let mut sender = ReportSender { stream: open().ok().flatten(), last_text: String::new() };
        // An operator who has installed the program at another path sees the mistake here.
        let path = std::env::current_exe().unwrap_or_default();
        let program = format!("version {} from {}", env!("CARGO_PKG_VERSION"), path.display());
        sender.send(&UpgradeReport::Progress(program));
        sender
    }

    /// Reports the progress of this process's start. `TookOver` is the last report.
    pub(crate) fn progress(&mut self, progress: &Progress) {
        if crate::systemd::has_started(progress) {
            self.send(&UpgradeReport::TookOver);
            self.stream = None;
        } else if !progress.text.is_empty() {
            self.step(&progress.text);
        }
    }

    /// Reports what this process is doing, unless that was the last report.
    pub(super) fn step(&mut self, text: &str) {
        if text != self.last_text {
            text.clone_into(&mut self.last_text);
            self.send(&UpgradeReport::Progress(scrub(text).into_owned()));
        }
    }

    /// Reports why this process has failed.
    pub(crate) fn failed(&mut self, reason: &str) {
        // Redact the reason: when apt runs `rustbalance upgrade`, it logs the command's output.
        self.send(&UpgradeReport::Failed(scrub(reason).into_owned()));
    }

    fn send(&mut self, report: &UpgradeReport) {
        let (Some(stream), Ok(line)) = (&mut self.stream, serde_json::to_string(report)) else {
            return;
        };
        if stream.write_all((line + "\n").as_bytes()).is_err() {
            // Without reports, the command follows the upgrade in `/proc` and on the admin socket.
            self.stream = None;
        }
    }
}

/// Receives the reports in `rustbalance upgrade`. Never blocks.
pub(super) struct ReportReceiver {
    /// `None` if the socket's name was taken, or if the new process has already connected.
    listener: Option<UnixListener>,
    /// The old process's user ID. The new process must have the same user ID.
    uid: Option<u32>,
    stream: Option<BufReader<io::Take<UnixStream>>>,
    /// The bytes received so far of an incomplete line.
    line: Vec<u8>,
}

impl ReportReceiver {
    /// Listens for the process that will replace the process `old`. Any user can bind the socket's
    /// name first; the upgrade then proceeds without reports.
    pub(super) fn listen(old: ProcessId) -> ReportReceiver {
        let bind = || {
            let address = SocketAddr::from_abstract_name(socket_name(old))?;
            let listener = UnixListener::bind_addr(&address)?;
            listener.set_nonblocking(true).map(|()| listener)
        };
        ReportReceiver { listener: bind().ok(), uid: old.uid(), stream: None, line: Vec::new() }
    }

    /// Returns the new process, if it has connected since the last call.
    pub(super) fn accept(&mut self) -> Option<ProcessId> {
        let (stream, _) = self.listener.as_ref()?.accept().ok()?;
        let peer = getsockopt(&stream, PeerCredentials).ok()?;
        if Some(peer.uid()) != self.uid {
            return None;
        }
        stream.set_nonblocking(true).ok()?;
        self.listener = None;
        self.stream = Some(BufReader::new(stream.take(UPGRADE_REPORTS_BYTES_MAX)));
        Some(ProcessId(peer.pid()))
    }

    pub(super) fn is_connected(&self) -> bool {
        self.stream.is_some()
    }

    /// Returns the next report that has arrived.
    pub(super) fn receive(&mut self) -> Option<UpgradeReport> {
        loop {
            match self.stream.as_mut()?.read_until(b'\n', &mut self.line) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return None,
                Ok(0) | Err(_) => self.stream = None,
                Ok(_) => {
                    if let Ok(report) = serde_json::from_slice(&std::mem::take(&mut self.line)) {
                        return Some(report);
                    }
                }
            }
        }
    }
}

/// Returns the name of the abstract socket for an upgrade of the process `old`.
fn socket_name(old: ProcessId) -> String {
    format!("rustbalance/upgrade/{old}")
}
