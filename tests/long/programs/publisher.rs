//! A program that publishes an onion service, and the C tor client that visits that service.

use std::os::unix::process::ExitStatusExt as _;

use anyhow::{Result, anyhow, ensure};
use kit::{Program, Signal, wait_until};

use super::{Application, SECONDS_MAX};

/// A program that has added its service.
pub(super) struct Publisher<V> {
    pub(super) process: Program,
    /// Visits the service once, on a new circuit, and checks its answer.
    pub(super) visit: V,
}

impl<V: Fn() -> Result<()>> Application for Publisher<V> {
    fn check(&self, _server: u32) -> Result<()> {
        let mut last = String::new();
        let visited = wait_until("a client is served", SECONDS_MAX, || {
            (self.visit)().map_err(|error| last = format!("{error:#}")).ok()
        });
        visited.map_err(|error| anyhow!("{error}: {last}\n{}", self.process.log()))
    }

    fn quit(self) -> Result<()> {
        self.process.signal(Signal::SIGINT);
        let status = self.process.wait(SECONDS_MAX);
        // Tahoe-LAFS shuts down, and then sends the signal to itself.
        let is_orderly = status.success() || status.signal() == Some(Signal::SIGINT as i32);
        ensure!(is_orderly, "{status}\n{}", self.process.log());
        Ok(())
    }
}

/// Waits for a line of a program's output with `text`, and returns the word that follows it.
pub(super) fn word_after(program: &Program, text: &str) -> String {
    let word = wait_until(text, SECONDS_MAX, || {
        let log = program.log();
        assert_eq!(program.ended(), None, "{log}");
        Some(log.split_once(text)?.1.split([' ', ',', '\n']).next()?.to_owned())
    });
    word.unwrap_or_else(|error| panic!("{error}\n{}", program.log()))
}
