//! The monitor nyx in a terminal of tmux. It has no service: the test presses its keys and reads
//! its screen.

use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Result, anyhow};
use kit::{Program, eventually, wait_until};

use super::{Application, SECONDS_MAX, Setting, prove};
use crate::common::run;

/// A text on each page after the first, in the order of the pages.
const PAGES: [&str; 4] =
    ["Connections", "Tor Configuration (", "Tor Configuration File", "Control Interpreter:"];

/// The title of the log, on the first page.
const LOG: &str = "Events (";

/// nyx, which ends with its terminal.
struct Nyx {
    _tmux: Program,
    socket: PathBuf,
}

#[test]
fn nyx_shows_its_pages_and_the_log_through_a_reload_and_an_upgrade() {
    prove(Nyx::start);
}

impl Nyx {
    fn start(setting: &Setting<'_>) -> Nyx {
        let socket = setting.home.path("tmux");
        let mut server = setting.command("tmux");
        server.args(["-D", "-f", "/dev/null", "-S"]).arg(&socket);
        let nyx = Nyx { _tmux: setting.lab.spawn(&mut server), socket };
        eventually("tmux listens", SECONDS_MAX, || UnixStream::connect(&nyx.socket).ok());
        // The screen of a nyx that has failed stays, with its traceback.
        nyx.tmux(&["set-option", "-g", "remain-on-exit", "on"]);
        let command = format!("nyx --interface {}", setting.address());
        nyx.tmux(&["new-session", "-d", "-x", "160", "-y", "60", &command]);
        nyx
    }

    fn tmux(&self, arguments: &[&str]) -> String {
        run(Command::new("tmux").args(["-N", "-S"]).arg(&self.socket).args(arguments))
    }

    /// Presses keys, and waits until `is_shown` holds for the screen.
    fn press_until(&self, keys: &[&str], is_shown: impl Fn(&str) -> bool) -> Result<()> {
        self.tmux(&[&["send-keys"], keys].concat());
        let screen = || self.tmux(&["capture-pane", "-p"]);
        wait_until("nyx shows the result", SECONDS_MAX, || is_shown(&screen()).then_some(()))
            .map_err(|error| anyhow!("{keys:?}: {error}\n{}", screen()))
    }

    /// Presses keys, and waits until the screen has `text`.
    fn press(&self, keys: &[&str], text: &str) -> Result<()> {
        self.press_until(keys, |screen| screen.contains(text))
    }
}

impl Application for Nyx {
    fn check(&self, server: u32) -> Result<()> {
        self.press(&[], LOG)?;
        PAGES.iter().try_for_each(|title| self.press(&["Right"], title))?;

        // The answers of earlier checks stay on the interpreter's page.
        let answer = format!("250-process/pid={server}\n");
        let earlier = self.tmux(&["capture-pane", "-p"]).matches(&answer).count();
        let is_answered = |screen: &str| screen.matches(&answer).count() > earlier;
        self.press(&["Enter"], "a blank line to stop")?;
        self.press_until(&["GETINFO process/pid", "Enter"], is_answered)?;
        self.press(&["Enter"], "Control Interpreter:")?;
        self.press(&["Right"], LOG)?;

        // `c` clears the log, and `x` asks for a reload, which the server logs.
        let has_line =
            |screen: &str| screen.contains("signal (hup)") || screen.contains("reload: ");
        self.press_until(&["c", "c"], |screen| !has_line(screen))?;
        self.press_until(&["x", "x"], has_line)
    }

    /// Closes the terminal. After `q`, nyx can hang in a deadlock of stem, also with C tor.
    fn quit(self) -> Result<()> {
        drop(self);
        Ok(())
    }
}
