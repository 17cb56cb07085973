//! The bounds that this crate uses, each with its unit in its name.
//!
//! A change here compiles the whole workspace again, so a bound that only the crate `rustbalance`
//! uses stands in that crate's `limits`, which also exports these.

mod engine;
mod guards;
mod io;
mod look_ups;
mod sharing;

pub(crate) use self::engine::*;
pub(crate) use self::guards::*;
pub use self::io::*;
pub use self::look_ups::*;
pub use self::sharing::*;

/// Services in one configuration.
pub const SERVICES_MAX: usize = 64;

/// In-process instances, each on a data core of its own: more than any machine has CPUs.
pub const INSTANCES_MAX: u16 = 256;

/// Bytes and files that a disk has to have left for a start: counters, keys, and a little.
pub const STATE_BYTES_MIN: u64 = 1 << 20;
/// See [`STATE_BYTES_MIN`].
pub const STATE_FILES_MIN: u64 = 16;

/// A listener that has no descriptor left looks again after this long.
pub const LISTEN_RETRY_MS: u64 = 100;

/// Threads for blocking work: of the process, and of each driver of tokio's.
pub const BLOCKING_THREADS_MAX: usize = 4;

/// Tasks a core polls before it looks at sockets and timers again. tokio's default is 61; a smaller
/// value costs system calls, a larger one lets a busy reactor starve sockets.
pub const RUNNER_BATCH_TASKS: u32 = 61;

/// Read-ahead of a link's socket. rustls asks for 4 KiB at a time; 32 KiB are two full TLS records.
pub const LINK_READ_AHEAD_BYTES: usize = 32 * 1024;

/// How long a relay's DESTROY is kept from arti, which loses the link when it comes together with
/// our own end of the circuit (`runtime::rtcompat::late_destroy`): far longer than a core takes to
/// handle such an end, and too short for a client to notice.
pub const DESTROY_HELD_MS: u64 = 50;

/// DESTROYs of one link that are held at a time. When there are more, arti gets the oldest at once.
pub const DESTROYS_HELD_MAX: usize = 4096;

/// One cause is warned of once in this time; what was left out is counted.
pub const REPEAT_SECONDS: u64 = 60;

/// Causes of which that is remembered: a line's text each.
pub const REPEAT_CAUSES_MAX: usize = 256;

/// How often the control core looks how late each core runs what it is given.
pub const LAG_LOOK_MS: u64 = 1000;

/// How often a Tor stack with which no service publishes looks for new links. A look is quick.
pub const LINKS_LOOK_SECONDS: u64 = 5;

/// Circuits that a guard refuses within [`REFUSED_WINDOW_MS`] before fewer are asked for. A busy
/// relay refuses one now and then.
pub const REFUSED_MAX: usize = 3;

/// See [`REFUSED_MAX`].
pub const REFUSED_WINDOW_MS: u64 = 10_000;

/// Between two circuits that are asked for once a guard refuses them: the rate that the public
/// network's guards allow (`DoSCircuitCreationRate=2`).
pub const REFUSED_PAUSE_MS_MIN: u64 = 500;

/// The same after many refusals.
pub const REFUSED_PAUSE_MS_MAX: u64 = 4_000;

/// After this time without a refusal circuits are asked for without pauses again.
pub const REFUSED_SLOW_SECONDS: u64 = 60;

/// A client gets no turn to ask for a circuit once its introduction is this old. On the public
/// network a C tor client leaves its rendezvous point after about 4 s, and the circuit takes 1 s.
pub const REFUSED_WAIT_MS_MAX: u64 = 3_000;

/// Wait for INTRO_ESTABLISHED, besides the circuit timeouts.
pub const POINT_ESTABLISH_MS_MAX: u64 = 30_000;

/// Uploads that run at the same time.
pub const UPLOADS_AT_ONCE_MAX: usize = 16;

/// One attempt to upload one descriptor to one HSDir.
pub const UPLOAD_ATTEMPT_MS_MAX: u64 = 30_000;

/// Wait for a link that is already open, to learn what its relay said about our clock.
pub const CLOCK_SKEW_ASK_MS_MAX: u64 = 5_000;

/// With a clock that is proven to be ahead by this much the process publishes nothing: a revision
/// counter from the future would block the next publisher.
pub const CLOCK_SKEW_PUBLISH_MS_MAX: u64 = 300_000;

/// Relays whose median proves a skew: with this many, one relay that lies changes nothing.
pub const CLOCK_RELAYS_MIN: usize = 3;

/// Events that a log book keeps; a new one takes the place of the oldest.
pub const EVENTS_MAX: usize = 1000;

/// Bytes of one event's text; the rest is cut off.
pub const EVENT_TEXT_BYTES_MAX: usize = 2048;

/// From this part of the memory budget on, or of `RENDEZVOUS_OPEN_MAX` on one core,
/// circuits without a stream are closed: the room above is for new clients.
pub const SHORT_PERCENT: u64 = 75;

/// What arti's quota counts for a circuit or a stream whose queues are empty, at most: 16 KiB for
/// each end of a queue (`MAX_CACHE` in tor-memquota). A stream has two queues; a circuit has two,
/// and an end of its link's.
pub const QUEUE_ADVANCES_BYTES_MAX: u64 = 5 * 16 * 1024;

/// The same for a new one, in whose two queues only one end has an advance.
pub const QUEUE_ADVANCES_BYTES_NEW: u64 = 2 * 16 * 1024;

const _: () = assert!(REFUSED_PAUSE_MS_MIN < REFUSED_PAUSE_MS_MAX);
const _: () = assert!(REFUSED_PAUSE_MS_MIN < REFUSED_WAIT_MS_MAX);
