//! Stores the ports of the links to guards in `links.json`, on the control core.
//!
//! After a power cut the guards still hold the old TCP connections. The next process connects to
//! each guard from the same local port as before, which resets the old connection: see
//! `rustbalance_link::half_open`. A process that stops in good order removes the file, because a
//! reused port lets a guard recognise this machine.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rustbalance_link::half_open::LinkEnds;
use rustbalance_link::limits::HALF_OPEN_SECONDS_MAX;
use rustbalance_link::registry::{self, UnansweredLinks};
use rustbalance_runtime::{self as runtime, blocking};
use rustbalance_types::clock;
use rustbalance_types::{bounded_file, file_version};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

/// How often the links are compared with the file.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often the file is written although no link has changed. Its age then tells the next process
/// whether a guard can still hold the links.
const REFRESH_INTERVAL: Duration = Duration::from_secs(HALF_OPEN_SECONDS_MAX / 6);
/// The size limit for reading `/proc/net/tcp`. It is enough for about 400,000 connections.
const CONNECTIONS_BYTES_MAX: usize = 64 << 20;

#[derive(Deserialize, Serialize)]
struct StoredLinks {
    written_at: SystemTime,
    /// The fields of each [`LinkEnds`]: peer, port and the hash of our address.
    links: Vec<(SocketAddr, u16, u8)>,
}

fn path(state_dir: &Path) -> PathBuf {
    state_dir.join("links.json")
}

/// Registers the previous process's links that may still be half-open. Call before the first dial.
/// A file that cannot be read is ignored.
pub(crate) fn load(state_dir: &Path) {
    let Ok(text) = file_version::read(&path(state_dir)) else { return };
    let mut links = recent_links(&text, clock::wall());
    for list in ["/proc/self/net/tcp", "/proc/self/net/tcp6"] {
        if let Ok(list) = bounded_file::read_text(Path::new(list), CONNECTIONS_BYTES_MAX) {
            links.retain(|link| !has_closed_in_order(&list, link));
        }
    }
    links.into_iter().for_each(registry::add_half_open);
}

/// Keeps the file up to date while this process owns the state directory. Never returns.
pub(crate) async fn keep(state_dir: &Path, owns_state_dir: watch::Receiver<bool>) {
    let mut stored = Vec::new();
    let mut stored_at = clock::now();
    loop {
        runtime::sleep_aligned(POLL_INTERVAL).await;
        let links = registry::guard_link_ends(UnansweredLinks::AndOthers);
        if *owns_state_dir.borrow()
            && (links != stored || clock::since(stored_at) >= REFRESH_INTERVAL)
        {
            stored.clone_from(&links);
            stored_at = clock::now();
            let state_dir = state_dir.to_owned();
            let _ = blocking::spawn(move || store(&state_dir, &links)).await;
        }
    }
}

/// Rewrites the file when the process ends. Keeps only the links whose guard does not answer,
/// because such a guard will not see the connection close.
pub(crate) fn store_at_end(state_dir: &Path) {
    store(state_dir, &registry::guard_link_ends(UnansweredLinks::Only));
}

fn store(state_dir: &Path, links: &[LinkEnds]) {
    let stored = if links.is_empty() {
        file_version::remove(&path(state_dir))
    } else {
        file_version::replace(&path(state_dir), &encode(links, clock::wall()))
    };
    if let Err(error) = stored {
        tracing::debug!("cannot store the ports of the links: {error}");
    }
}

fn encode(links: &[LinkEnds], now: SystemTime) -> Vec<u8> {
    let links = links.iter().map(|link| (link.peer, link.port, link.source_hash)).collect();
    serde_json::to_vec(&StoredLinks { written_at: now, links }).unwrap_or_default()
}

/// Returns the links of a file, unless the guards have given them up by now.
fn recent_links(text: &[u8], now: SystemTime) -> Vec<LinkEnds> {
    let Ok(stored) = serde_json::from_slice::<StoredLinks>(text) else { return Vec::new() };
    let age = now.duration_since(stored.written_at).unwrap_or_default();
    let links = stored.links.into_iter().filter(|_| age.as_secs() < HALF_OPEN_SECONDS_MAX);
    links.map(|(peer, port, source_hash)| LinkEnds { peer, port, source_hash }).collect()
}

/// Whether the peer has acknowledged our kernel's FIN, as it does when only the process has died.
/// `list` has the format of `/proc/net/tcp`, where 05 is FIN_WAIT2 and 06 is TIME_WAIT.
fn has_closed_in_order(list: &str, link: &LinkEnds) -> bool {
    let local_port = format!(":{:04X}", link.port);
    let peer_port = format!(":{:04X}", link.peer.port());
    list.lines().any(|line| {
        let mut fields = line.split_whitespace().skip(1);
        fields.next().is_some_and(|local| local.ends_with(&local_port))
            && fields.next().is_some_and(|peer| peer.ends_with(&peer_port))
            && matches!(fields.next(), Some("05" | "06"))
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustbalance_types::clock;

    use super::{HALF_OPEN_SECONDS_MAX, LinkEnds, encode, has_closed_in_order, recent_links};

    fn link() -> LinkEnds {
        LinkEnds { peer: ([192, 0, 2, 1], 443).into(), port: 0xA001, source_hash: 7 }
    }

    #[test]
    fn stored_links_are_used_while_a_guard_may_hold_them() {
        let now = clock::wall();
        let text = encode(&[link()], now);
        let after = |seconds| recent_links(&text, now + Duration::from_secs(seconds));
        assert_eq!(after(HALF_OPEN_SECONDS_MAX - 1), [link()]);
        assert_eq!(after(HALF_OPEN_SECONDS_MAX), []);
        assert_eq!(recent_links(&text[..20], now), []);
    }

    #[test]
    fn a_link_has_closed_in_order_once_its_fin_is_acknowledged() {
        let list = |state| format!("  sl  local\n   0: 0100007F:A001 010200C0:01BB {state} 0:0\n");
        let closed =
            ["01", "04", "05", "06"].map(|state| has_closed_in_order(&list(state), &link()));
        assert_eq!(closed, [false, false, true, true]);
        assert!(!has_closed_in_order(&list("06"), &LinkEnds { port: 0xA002, ..link() }));
    }
}
