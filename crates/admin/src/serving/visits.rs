//! Brings the old process's counts of visits to the new process of an upgrade. Clients keep their
//! circuits to the old process for a while, and only the new process shows a status.
//!
//! ```text
//!   new process                       old process
//!   {"command":"visits"}        ->
//!                               <-    its counts of the last minutes, again and again
//!                               <-    (the connection ends with the process)
//! ```
//!
//! Each line replaces the one before. Nothing depends on this connection but the status, so either
//! side just gives up at an error.

use std::io::{self, Write as _};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use serde::de::DeserializeOwned;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWrite, BufReader};

use super::client::connect;
use super::upgrade::{Succession, write_line};
use crate::limits;

/// In the old process: answers `{"command":"visits"}`, until the connection ends.
pub(super) async fn serve(
    mut write: impl AsyncWrite + Unpin,
    old: &dyn Succession,
) -> io::Result<()> {
    loop {
        write_line(&mut write, &old.recent_visits()).await?;
        tokio::time::sleep(Duration::from_millis(limits::VISITS_INTERVAL_MS)).await;
    }
}

/// The new process's end of the connection.
#[derive(Debug)]
pub struct OldVisits(UnixStream);

impl OldVisits {
    /// Asks the old process, whose admin socket is at `path`, for its counts. Blocks.
    ///
    /// # Errors
    /// The connection's error.
    pub fn ask(path: &Path) -> io::Result<OldVisits> {
        let mut stream = connect(path, Duration::from_secs(limits::ADMIN_SECONDS_MAX))?;
        stream.write_all(b"{\"command\":\"visits\"}\n")?;
        stream.set_nonblocking(true)?;
        Ok(OldVisits(stream))
    }

    /// Calls `note` with each line of counts, until the old process ends.
    ///
    /// # Errors
    /// The connection's error, or a line that is not a `T`.
    pub async fn follow<T: DeserializeOwned>(self, mut note: impl FnMut(T)) -> io::Result<()> {
        let mut read = BufReader::new(tokio::net::UnixStream::from_std(self.0)?);
        loop {
            let mut line = String::new();
            if (&mut read).take(limits::VISITS_BYTES_MAX).read_line(&mut line).await? == 0 {
                return Ok(());
            }
            note(serde_json::from_str(&line)?);
        }
    }
}
