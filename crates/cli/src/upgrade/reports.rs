//! The new process of an upgrade reports to `rustbalance upgrade`, in lines of JSON.
//!
//! The command listens on an abstract unix socket whose name has the old process's id. The old
//! process is the new one's parent, so the new process finds the socket even if it cannot read its
//! configuration. Abstract sockets have no permissions: each side checks the other's user. The new
//! process never waits for the command, and drops a report that the socket has no room for.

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

/// One line. The two sides may be of different versions: the command skips unknown lines.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum UpgradeReport {
    Progress(String),
    TookOver,
    Failed(String),
}

/// The new process's side. Does nothing if no command listens.
#[derive(Default)]
pub(crate) struct ReportSender {
    stream: Option<UnixStream>,
    last_text: String,
}

impl ReportSender {
    pub(crate) fn connect() -> ReportSender {
        let open = || -> nix::Result<Option<UnixStream>> {
            let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
            let fd = socket(AddressFamily::Unix, SockType::Stream, flags, None)?;
            let address = UnixAddr::new_abstract(name(ProcessId::own_parent()).as_bytes())?;
            connect(fd.as_raw_fd(), &address)?;
            let uid = getsockopt(&fd, PeerCredentials)?.uid();
            Ok([0, nix::unistd::geteuid().as_raw()].contains(&uid).then(|| fd.into()))
        };
        ReportSender { stream: open().ok().flatten(), last_text: String::new() }
    }

    pub(crate) fn progress(&mut self, progress: &Progress) {
        if crate::systemd::has_started(progress) {
            self.send(&UpgradeReport::TookOver);
            self.stream = None;
        } else if !progress.text.is_empty() && progress.text != self.last_text {
            self.last_text.clone_from(&progress.text);
            self.send(&UpgradeReport::Progress(scrub(&progress.text).into_owned()));
        }
    }

    pub(crate) fn failed(&mut self, reason: &str) {
        // Redact the reason, because apt keeps the command's output in its log.
        self.send(&UpgradeReport::Failed(scrub(reason).into_owned()));
    }

    fn send(&mut self, report: &UpgradeReport) {
        let (Some(stream), Ok(line)) = (&mut self.stream, serde_json::to_string(report)) else {
            return;
        };
        if stream.write_all((line + "\n").as_bytes()).is_err() {
            // The command, if it still runs, falls back to `/proc` and the admin socket.
            self.stream = None;
        }
    }
}

/// The command's side.
pub(super) struct ReportReceiver {
    /// `None` if another process has bound the name, and once the new process has connected.
    listener: Option<UnixListener>,
    /// The user of both processes.
    uid: Option<u32>,
    stream: Option<BufReader<io::Take<UnixStream>>>,
    /// The part of a line that has arrived.
    line: Vec<u8>,
}

impl ReportReceiver {
    /// Listens for the successor of `old`. Any user can bind the socket's name first; the upgrade
    /// then proceeds without reports.
    pub(super) fn listen(old: ProcessId) -> ReportReceiver {
        let bind = || {
            let listener = UnixListener::bind_addr(&SocketAddr::from_abstract_name(name(old))?)?;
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

/// Returns the name of the abstract socket.
fn name(old: ProcessId) -> String {
    format!("rustbalance/upgrade/{old}")
}
