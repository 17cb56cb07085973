//! Makes arti adopt an open link that this process has inherited from another one. arti dials the
//! relay as usual, but inside [`replaying`] the link's original handshake is replayed: no socket is
//! opened, the TLS connector returns the inherited link, and arti reads the cells that the relay
//! sent in that handshake.
//!
//! During the replay, arti's wall clock is set back to the time of the original handshake.
//! Otherwise the link's certificate, which C tor issues for two days, could have expired, and arti
//! would take the old timestamp in NETINFO for clock skew.

use std::cell::RefCell;
use std::time::Duration;

use crate::shared::LinkPipe;

/// The data for one replay.
pub(crate) struct Replay {
    /// arti's end of the link; `None` once arti has taken it.
    pub(crate) pipe: Option<LinkPipe>,
    /// The time since the handshake.
    pub(crate) age: Duration,
}

tokio::task_local! {
    /// Set only within [`replaying`].
    static REPLAY: RefCell<Replay>;
}

/// Calls `open` with `replay` active on this thread. `open` must make arti dial the link's relay.
pub(crate) fn replaying<T>(replay: Replay, open: impl FnOnce() -> T) -> T {
    REPLAY.sync_scope(RefCell::new(replay), open)
}

/// Returns the age of the handshake that the calling thread replays; `None` outside a replay.
pub(crate) fn age() -> Option<Duration> {
    REPLAY.try_with(|replay| replay.borrow().age).ok()
}

/// Takes [`Replay::pipe`] from the calling thread's replay. The TLS connector calls this.
pub(crate) fn take_pipe() -> Option<LinkPipe> {
    REPLAY.try_with(|replay| replay.borrow_mut().pipe.take()).ok()?
}
