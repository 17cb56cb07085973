//! Adapts a command's output to its reader. A log gets no onion address, and a person gets no
//! character that controls the terminal. A script that reads standard output gets the exact bytes.

use std::borrow::Cow;
use std::io::{self, IsTerminal as _};

use rustbalance_types::redact::scrub;
use rustbalance_types::text::escape_lines;

/// Standard output or standard error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StandardStream {
    Output,
    Error,
}

impl StandardStream {
    /// Returns the bytes to write in place of `bytes`.
    pub(crate) fn filter(self, bytes: &[u8]) -> Cow<'_, [u8]> {
        let is_log = self.is_log();
        if self == StandardStream::Output && !is_log && !io::stdout().is_terminal() {
            return Cow::Borrowed(bytes);
        }
        let text = String::from_utf8_lossy(bytes);
        let text = if is_log { scrub(&text) } else { Cow::Borrowed(&*text) };
        Cow::Owned(escape_lines(&text).into_bytes())
    }

    /// Whether systemd or a package manager stores this stream.
    pub(crate) fn is_log(self) -> bool {
        let is_set = |variable: &str| std::env::var_os(variable).is_some();
        // apt copies even a terminal into its log. systemd gives `MAINPID` to a unit's further
        // commands, such as `ExecReload=`, whose errors may go to a file.
        let is_dpkg =
            is_set("DPKG_MAINTSCRIPT_NAME") && self.file() == StandardStream::Error.file();
        let is_unit = is_set("MAINPID") && self == StandardStream::Error;
        self.is_journal() || is_dpkg || is_unit && !io::stderr().is_terminal()
    }

    /// Whether the stream is connected to the journal (`$JOURNAL_STREAM` in systemd.exec(5)).
    pub(crate) fn is_journal(self) -> bool {
        std::env::var("JOURNAL_STREAM").is_ok_and(|journal| self.file() == Some(journal))
    }

    /// Returns the stream's file as `DEVICE:INODE`.
    fn file(self) -> Option<String> {
        let status = match self {
            StandardStream::Output => nix::sys::stat::fstat(io::stdout()),
            StandardStream::Error => nix::sys::stat::fstat(io::stderr()),
        };
        status.ok().map(|status| format!("{}:{}", status.st_dev, status.st_ino))
    }
}

/// Keeps onion addresses in the messages of panics out of logs.
pub(crate) fn redact_panics() {
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| match scrub(&panic.to_string()) {
        Cow::Owned(redacted) => eprintln!("rustbalance: {redacted}"),
        Cow::Borrowed(_) => default_hook(panic),
    }));
}
