//! A program that publishes an onion service, and the C tor client that visits that service.

use std::os::unix::process::ExitStatusExt as _;
use std::process::{Child, Command};

use nix::sys::signal::{Signal, kill};
use rustbalance_lab::{Client, Log, wait_until};
use support::upgrading::process;

use super::{Program, SECONDS_MAX, Setting};

/// A program's process. Killed when dropped.
pub(super) struct Process {
    child: Child,
    log: Log,
}

/// A program that has added its service.
pub(super) struct Publisher<V> {
    pub(super) process: Process,
    /// Visits the service once, on a new circuit, and checks its answer.
    pub(super) visit: V,
}

impl Process {
    pub(super) fn start(setting: &Setting<'_>, command: &mut Command) -> Process {
        let started = setting.lab.spawn_logged(command);
        let (child, log) = started.expect("`scripts/setup --long` installs the program");
        Process { child, log }
    }

    /// Waits for a line of the output with `text`, and returns the word that follows it.
    pub(super) fn word_after(&mut self, text: &str) -> String {
        wait_until(text, SECONDS_MAX, || {
            let log = self.log.text();
            let ended = self.child.try_wait().expect("it is our child");
            assert!(ended.is_none(), "the program has ended: {ended:?}\n{log}");
            Some(log.split_once(text)?.1.split([' ', ',', '\n']).next()?.to_owned())
        })
        .unwrap_or_else(|error| panic!("{error}\n{}", self.log.text()))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl<V: Fn() -> anyhow::Result<()>> Program for Publisher<V> {
    fn check(&self, _server: u64) -> Result<(), String> {
        let mut last = String::new();
        let visited = wait_until("a client is served", SECONDS_MAX, || {
            (self.visit)().map_err(|error| last = format!("{error:#}")).ok()
        });
        visited.map_err(|error| format!("{error}: {last}\n{}", self.process.log.text()))
    }

    fn quit(mut self) -> Result<(), String> {
        let Process { child, log } = &mut self.process;
        kill(process(child.id().into()), Signal::SIGINT).expect("it is our child");
        match wait_until("it ends", SECONDS_MAX, || child.try_wait().expect("it is our child")) {
            // Tahoe-LAFS shuts down, and then sends the signal to itself.
            Ok(status) if status.success() || status.signal() == Some(Signal::SIGINT as i32) => {
                Ok(())
            }
            other => Err(format!("{other:?}\n{}", log.text())),
        }
    }
}

/// Starts a client that knows no descriptor yet.
pub(super) fn visitor(setting: &Setting<'_>, torrc: &str) -> Client {
    setting.lab.client_with("visitor", torrc).expect("a client starts")
}
