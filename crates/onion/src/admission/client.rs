//! Defines a client whose introduction is decrypted but whose rendezvous has not begun, and the
//! reasons to refuse a client. Without proof of work, the module `accept` begins the rendezvous at
//! once. With it, the module `pow` begins the rendezvous after the client has waited in its queue.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Instant;

use rustbalance_types::counters::InstanceCounters;
use rustbalance_types::repeats::Repeats;

use crate::intro_point::PointKeys;
use crate::intro_point::replay::{MessageMac, TagRefusal};
use crate::rendezvous::dispatch::{Destination, Dispatcher};
use crate::rendezvous_request::RendezvousRequest;
use crate::rendezvous_request::point::RendezvousPoint;

/// Refused introductions are logged under the `accept` module, even if they are refused when they
/// leave the proof-of-work queue.
const LOG_TARGET: &str = "rustbalance_onion::admission::accept";

/// Rate-limits the warning about a stalled disk.
static DISK_WARNINGS: Repeats = Repeats::new();

/// Why an INTRODUCE2 was not served. All of these are counted. Only a panic and a stalled disk are
/// logged above debug level, since any client can cause the other errors at will.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(crate) enum IntroductionError {
    #[error("replayed INTRODUCE2")]
    Replay,
    #[error("rendezvous cookie seen before")]
    CookieSeen,
    /// The message does not decrypt under any current subcredential, or its contents are malformed.
    #[error("INTRODUCE2 does not decrypt")]
    Invalid,
    #[error("INTRODUCE2 with a wrong proof of work")]
    WrongSolution,
    /// The client asks for a key type or a capability that we did not advertise.
    #[error("INTRODUCE2 asks for what we did not advertise")]
    Unsupported,
    #[error("unusable rendezvous point")]
    BadTarget,
    #[error("no usable directory")]
    NoDirectory,
    #[error("memory is short: no new client is served")]
    NoMemory,
    #[error("no core can take another client")]
    Overloaded,
    #[error("too many replay tags wait for the disk")]
    DiskStalled,
    #[error("the introduction's code panicked")]
    Panicked,
}

/// A function that refuses a rendezvous point to which no circuit can be built.
pub(crate) type PointCheck<'a> =
    &'a (dyn Fn(&RendezvousPoint) -> Result<(), IntroductionError> + Sync);

/// A client whose INTRODUCE2 has decrypted, and whose rendezvous has not begun.
pub(crate) struct DecryptedClient {
    /// The number of the instance through whose point the message came.
    pub(crate) instance: usize,
    pub(crate) request: RendezvousRequest,
    /// The keys and the replay cache of the introduction point that the message came through.
    pub(super) keys: Arc<PointKeys>,
    /// The message's MAC, which identifies it in the replay cache.
    pub(super) mac: MessageMac,
}

/// Calls `accept`, and turns its panic into an error.
pub(super) fn catch_panic<T>(
    accept: impl FnOnce() -> Result<T, IntroductionError>,
) -> Result<T, IntroductionError> {
    // Catching a panic is safe: it leaves no shared state half changed, since that state is behind
    // locks that outlive the call.
    std::panic::catch_unwind(AssertUnwindSafe(accept)).unwrap_or(Err(IntroductionError::Panicked))
}

/// Logs `error`, and increments its counter.
pub(super) fn count_error(error: &IntroductionError, counters: &InstanceCounters) {
    use IntroductionError as E;
    tracing::debug!(target: LOG_TARGET, "introduction: {error}");
    match error {
        E::Replay | E::CookieSeen => counters.note_replay_refused(),
        // `Overload::refuses` has already counted this refusal.
        E::NoMemory => {}
        E::Overloaded => counters.note_queue_full(),
        E::DiskStalled => {
            counters.note_queue_full();
            if let Some(more) = DISK_WARNINGS.allow() {
                tracing::warn!(target: LOG_TARGET, "new clients are refused: {error}{more}");
            }
        }
        E::NoDirectory => counters.note_introduction_no_directory(),
        E::Panicked => {
            counters.note_introduction_panicked();
            tracing::error!(
                target: LOG_TARGET,
                "internal error: handling an introduction panicked; other clients are not affected"
            );
        }
        E::Invalid | E::WrongSolution | E::Unsupported | E::BadTarget => {
            counters.note_introduction_invalid()
        }
    }
}

impl DecryptedClient {
    /// Records the message and its rendezvous cookie against replays, and hands the request to a
    /// core or another node. Returns whether a core or a node has taken the request.
    ///
    /// # Errors
    /// The message or the cookie was seen before, the rendezvous point is unusable, or the disk has
    /// stalled for too many messages.
    pub(crate) fn begin_rendezvous(
        self,
        dispatcher: &Dispatcher,
        destination: Destination,
        point_check: PointCheck<'_>,
        now: Instant,
    ) -> Result<bool, IntroductionError> {
        let DecryptedClient { instance, mut request, keys, mac } = self;
        point_check(&request.point)?;
        let cookie = request.cookie.into();
        if !dispatcher.cookies.insert(cookie, now) {
            return Err(IntroductionError::CookieSeen);
        }
        request.tag_write = keys.replay_cache.insert(&mac, now).map_err(|refusal| {
            dispatcher.cookies.forget(&cookie);
            match refusal {
                TagRefusal::Replay => IntroductionError::Replay,
                TagRefusal::DiskStalled => IntroductionError::DiskStalled,
            }
        })?;
        keys.count_introduction();
        let has_memory = !dispatcher.overload.is_refusing();
        let is_taken = dispatcher.place(instance, request, destination, has_memory);
        if !is_taken {
            dispatcher.cookies.forget(&cookie);
        }
        Ok(is_taken)
    }
}
