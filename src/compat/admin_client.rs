//! The deprecated function `admin::client::request`, kept for programs that were written against an
//! earlier release. It sends one command to the admin socket and returns the answer.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use rustbalance_admin::client::{AskError, explain};
use rustbalance_admin::limits;
use serde_json::{Value, json};

/// Send the line `{"command": command}`, and read the answer, which is one line of JSON. No single
/// read or write waits longer than `timeout`.
///
/// # Errors
/// [`AskError`].
#[deprecated = "use `status`, `descriptors` or `verify`"]
pub fn request(path: &Path, command: &str, timeout: Duration) -> Result<Value, AskError> {
    let exchange = || {
        let mut stream = UnixStream::connect(path)?;
        stream.set_read_timeout(Some(timeout))?;
        stream.set_write_timeout(Some(timeout))?;
        stream.write_all(format!("{}\n", json!({ "command": command })).as_bytes())?;
        let mut line = String::new();
        let bounded = stream.take(limits::ADMIN_ANSWER_BYTES_MAX as u64);
        match BufReader::new(bounded).read_line(&mut line)? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(line),
        }
    };
    let line = exchange().map_err(|source| explain(path, timeout, source))?;
    let answer: Value = serde_json::from_str(&line)
        .map_err(|source| AskError::Answer { path: path.to_owned(), source })?;
    match answer.get("error").and_then(Value::as_str) {
        Some(text) => Err(AskError::Refused { path: path.to_owned(), text: text.to_owned() }),
        None => Ok(answer),
    }
}
