//! RustBalance in OnionBalance's place.

use std::os::unix::net::UnixStream;
use std::path::Path;

use kit::{Config, Lab, Place, Process, Value};
use rustbalance_lab::Frontend;

/// Starts a process with OnionBalance's file; only the private network is not in there.
pub fn drop_in(lab: &Lab, frontend: &Frontend, place: &Place) -> Process {
    let config = Config::bare().argument("--onionbalance").argument(frontend.config.display());
    config.env("ONIONBALANCE_TOR_CONTROL_SOCKET", "/run/tor/control").launch(lab, place)
}

/// Returns the answer on a status socket, ours or OnionBalance's; `None` while there is none.
pub fn told(socket: &Path) -> Option<Value> {
    serde_json::from_reader(UnixStream::connect(socket).ok()?).ok()
}
