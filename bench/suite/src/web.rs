//! An nginx with files of random bytes, and requests that check them.

use std::io::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};
use kit::{Client, Lab};
use rustbalance_lab::Nginx;
use rustbalance_lab::client::{Stream, random_file};

use crate::site::WEB;

/// A running nginx, which ends with its lab.
pub(crate) struct WebServer {
    pub nginx: Nginx,
    /// The directory that it serves.
    pub root: PathBuf,
}

/// A file of a [`WebServer`].
pub(crate) struct Body {
    /// Its path in a request.
    pub path: String,
    pub sha256: String,
}

impl WebServer {
    pub(crate) fn start(lab: &Lab) -> Result<WebServer> {
        let root = lab.dir().join("www");
        std::fs::create_dir_all(&root)?;
        Ok(WebServer { nginx: lab.nginx(&root)?, root })
    }

    /// Returns its socket as a backend, which every network namespace reaches.
    pub(crate) fn unix_backend(&self) -> String {
        format!("unix:{}", self.nginx.socket.display())
    }

    /// Adds a file of so many random bytes.
    pub(crate) fn body(&self, bytes: usize) -> Result<Body> {
        let name = kit::fresh_user();
        Ok(Body { sha256: random_file(&self.root, &name, bytes)?, path: format!("/{name}") })
    }
}

impl Body {
    /// Fetches it on the circuit of `user`, checks it, and returns the time that this took.
    pub(crate) fn fetch(&self, client: &Client, onion: &str, user: &str) -> Result<Duration> {
        let answer = client.fetch(onion, WEB, &self.path, user)?;
        ensure!(answer.sha256() == self.sha256, "{} bytes arrived damaged", answer.body.len());
        Ok(answer.elapsed)
    }
}

/// Asks for `path` on the circuit of `user`, and returns the stream on which the answer comes.
pub(crate) fn request(client: &Client, onion: &str, user: &str, path: &str) -> Result<Stream> {
    let mut stream = client.stream(onion, WEB, user)?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
    Ok(stream)
}
