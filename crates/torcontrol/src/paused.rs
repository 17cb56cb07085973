//! The state of a connection that one process has paused, and that another process continues. The
//! crate `node` carries these bytes, with the connection's socket, from the one process to the
//! other.
//!
//! ```text
//!   {"method":"cookie","events":["HS_DESC"],"services":["....onion"],"unread_bytes":4} LF
//!   the unanswered bytes from the controller | the unsent bytes for the controller
//! ```
//!
//! The bytes after the first line can contain secret keys. They are kept out of the JSON, because
//! the JSON parser would make copies that are not wiped.

use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::login::LoginMethod;

/// The state of a logged-in connection that is not carrying out a command.
#[derive(Serialize, Deserialize)]
pub(crate) struct PausedSession {
    pub(crate) method: LoginMethod,
    /// The names of the events that the controller wants.
    pub(crate) events: Vec<String>,
    /// The addresses of the services that end with the connection.
    pub(crate) services: Vec<String>,
}

/// The first line of the encoded state.
#[derive(Serialize, Deserialize)]
struct Head {
    #[serde(flatten)]
    session: PausedSession,
    unread_bytes: usize,
}

impl PausedSession {
    pub(crate) fn encode(self, unread: &[u8], unsent: &[u8]) -> Zeroizing<Vec<u8>> {
        let head = Head { session: self, unread_bytes: unread.len() };
        let head = serde_json::to_vec(&head).expect("the head has only texts and numbers");
        Zeroizing::new([&head, &b"\n"[..], unread, unsent].concat())
    }

    /// Returns the session, the unread bytes and the unsent bytes.
    pub(crate) fn decode(bytes: &[u8]) -> Option<(PausedSession, &[u8], &[u8])> {
        let (head, rest) = bytes.split_at(bytes.iter().position(|byte| *byte == b'\n')? + 1);
        let Head { session, unread_bytes } = serde_json::from_slice(head).ok()?;
        let (unread, unsent) = rest.split_at_checked(unread_bytes)?;
        Some((session, unread, unsent))
    }
}
