//! Makes arti adopt a link that is already open, after an upgrade. Inside [`replaying`], a dial
//! opens no socket, the TLS connector returns the inherited link, and the relay's recorded cells
//! answer arti's handshake.
//!
//! During the replay, arti's wall clock is set back to the time of the original handshake.
//! Otherwise the link's certificate, which C tor issues for two days, could have expired, and arti
//! would take the old timestamp in NETINFO for clock skew.

use std::cell::RefCell;
use std::time::Duration;

use crate::shared::LinkPipe;

/// The data for one replay.
pub(crate) struct Replay {
    /// arti's end of the link and the TLS certificate, until arti has taken them.
    pub(crate) stream: Option<(LinkPipe, Vec<u8>)>,
    /// The time since the handshake.
    pub(crate) age: Duration,
}

thread_local! {
    static REPLAY: RefCell<Option<Replay>> = const { RefCell::new(None) };
}

/// Calls `open` with `replay` active on this thread. `open` must make arti dial the link's relay.
pub(crate) fn replaying<T>(replay: Replay, open: impl FnOnce() -> T) -> T {
    /// Ends the replay after a panic too.
    struct Replaying;
    impl Drop for Replaying {
        fn drop(&mut self) {
            drop(REPLAY.take());
        }
    }
    REPLAY.set(Some(replay));
    let _replaying = Replaying;
    open()
}

/// Returns the age of the handshake that the calling thread replays.
pub(crate) fn age() -> Option<Duration> {
    REPLAY.try_with(|replay| Some(replay.borrow().as_ref()?.age)).ok()?
}

/// Takes [`Replay::stream`].
pub(crate) fn take_stream() -> Option<(LinkPipe, Vec<u8>)> {
    REPLAY.with_borrow_mut(|replay| replay.as_mut()?.stream.take())
}
