//! Lets arti open a link that is open already. Within [`replaying`], a dial connects to nothing,
//! TLS yields the inherited link, and the relay's recorded cells answer arti's handshake.
//!
//! The wall clock shows the time of the first handshake meanwhile. A link outlives its certificate,
//! which C tor issues for two days, and the age of a NETINFO is no skew of the clock.

use std::cell::RefCell;
use std::time::Duration;

use crate::shared::LinkPipe;

/// An inherited link, as arti gets it.
pub(crate) struct Replay {
    /// arti's end of the link and the TLS certificate, until arti has taken them.
    pub(crate) stream: Option<(LinkPipe, Vec<u8>)>,
    /// The time since the handshake.
    pub(crate) age: Duration,
}

thread_local! {
    static REPLAY: RefCell<Option<Replay>> = const { RefCell::new(None) };
}

/// Call `open`, in which arti dials the link's relay.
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
