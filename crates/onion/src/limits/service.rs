//! Limits of a service's introduction points, rendezvous, descriptors and authorized clients.

use super::{
    CLOCK_SKEW_PUBLISH_MS_MAX, DESCRIPTOR_LIFETIME_MINUTES, DOCUMENTS_PER_PERIOD_MAX,
    INTRO_POINTS_MAX, INTRO_POINTS_PER_INSTANCE_DEFAULT, PERIODS_LIVE_MAX,
    PUBLISH_ROUND_INTERVAL_SECONDS, REFUSED_WAIT_MS_MAX,
};

/// Introduction points in a descriptor by default: 16 fit below 30 kB, above which the vanguards
/// add-on of C tor clients closes the circuit that fetches the descriptor.
pub const INTRO_POINTS_DEFAULT: u8 = 16;
const _: () = assert!(INTRO_POINTS_PER_INSTANCE_DEFAULT <= INTRO_POINTS_DEFAULT);

/// Above this size the vanguards add-on of C tor clients closes the circuit that fetches a
/// descriptor.
pub(crate) const DESCRIPTOR_BYTES_GOOD_MAX: usize = 30_000;

/// An introduction point is replaced after it has served a random number of INTRODUCE2. This is the
/// lower end of that range (C tor: `INTRO_POINT_MIN_LIFETIME_INTRODUCTIONS`).
pub(crate) const INTRODUCTIONS_PER_POINT_MIN: u32 = 16_384;
/// The upper end of the range that begins at [`INTRODUCTIONS_PER_POINT_MIN`].
pub(crate) const INTRODUCTIONS_PER_POINT_MAX: u32 = 32_768;

/// The largest factor by which the limits of a holder and of its points grow. With points on every
/// instance, clients spread over six descriptors at most, and the holders fill over half of one.
pub(crate) const LOAD_FACTOR_MAX: u32 = 2 * DOCUMENTS_PER_PERIOD_MAX as u32;

/// Once a point has served this percentage of its limit of introductions, its introduction rate is
/// measured, to predict when it will reach the limit.
pub(crate) const WEAR_WATCHED_PERCENT: u32 = 70;

/// The interval over which a point's introduction rate is measured.
pub(crate) const WEAR_POLL_SECONDS: u64 = 2;

/// A point that would reach its limit within this time is replaced early, which leaves time for two
/// rounds.
pub(crate) const WEAR_AHEAD_SECONDS: u64 = 2 * PUBLISH_ROUND_INTERVAL_SECONDS;

/// The shortest time between two early replacements in a service. Six replacements then fit into
/// the usual interval between two rounds.
pub(crate) const WEAR_GAP_SECONDS: u64 = 10;

/// From this percentage of the memory budget on, new clients are refused if no circuit without a
/// stream is left to close.
pub const MEMORY_REFUSE_PERCENT: u64 = 90;

/// The most INTRODUCE2 messages in one point's replay cache: 2 MB with the hash table. This is
/// twice the point's limit of introductions, because a replaced point keeps serving while it
/// lingers, and a reserve. With a full cache the point could not detect a replay, and accepts
/// nothing. Both limits are multiplied by the load factor of the point's holder.
pub(crate) const INTRODUCTIONS_SEEN_MAX: usize =
    2 * INTRODUCTIONS_PER_POINT_MAX as usize / (SEEN_RESERVE_DIVISOR - 1) * SEEN_RESERVE_DIVISOR;

/// A lingering point is closed once only this part of its replay cache is free. It serves the
/// clients that come until then, whereas a full point would leave them without an answer.
pub(crate) const SEEN_RESERVE_DIVISOR: usize = 9;

/// A rendezvous waits for its message's tag to reach the replay log. Once a point's oldest
/// unwritten tag has waited for this long, the disk counts as stalled, and the point's clients no
/// longer wait.
pub(crate) const TAG_WRITE_MS_MAX: u64 = 250;

/// The most tags of one point that wait for a stalled disk, and so the most messages of one point
/// that a crash can forget. At the limit the point refuses new clients.
pub(crate) const TAGS_UNWRITTEN_MAX: usize = 4096;

/// The most lingering points of one instance. Only a flood replaces points fast enough to reach
/// this limit. Each further point then closes the oldest.
pub(crate) const POINTS_LINGERING_MAX: usize = 40;

/// Lingering points of one instance that are re-established after a restart or a panic; older
/// points end. Each outage adds a lingering point, so this bounds the circuits of a process that
/// crashes repeatedly.
pub(crate) const POINTS_LINGERING_AFTER_OUTAGE_MAX: usize = 6;

/// How often the files in which points are stored are brought up to date, so that a failed write is
/// retried.
pub(crate) const POINT_FILES_POLL_SECONDS: u64 = 30;

/// How often lingering points are checked, and closed if they are no longer useful.
pub(crate) const POINTS_LINGERING_POLL_MS: u64 = 5_000;

/// A point that is lost after being up for this long is established again at once. An earlier loss
/// counts as a failed attempt at the point's relay, unless the cause was that the connection to the
/// guard closed.
pub const POINT_STEADY_SECONDS: u64 = 300;

/// Attempts with the same keys at the same relay before another relay is chosen. C tor's
/// `MAX_INTRO_POINT_CIRCUIT_RETRIES`.
pub const POINT_RETRIES_SAME_RELAY: u32 = 3;

/// The first wait between attempts to establish an introduction point.
pub(crate) const POINT_BACKOFF_MS_MIN: u64 = 500;
/// The longest wait between attempts to establish an introduction point.
pub(crate) const POINT_BACKOFF_MS_MAX: u64 = 60_000;

/// When the service shuts down, its points close this far apart, because a relay may delay a
/// DESTROY cell that closely follows another. This gap is longer than a relay needs to write one
/// cell.
pub(crate) const POINT_CLOSE_GAP_MS: u64 = 30;

/// An instance's lingering points that no client can use any more close within about this time.
/// They must close soon, because a client fetches a new descriptor only when all points of its
/// cached descriptor have closed.
pub(crate) const POINTS_USELESS_CLOSE_MS_MAX: u64 = 3_000;

/// A flood defence closes old points only once a descriptor with the new points counts as accepted.
/// For this long after a round begins, all HSDirs that clients ask must have accepted the
/// descriptor. Afterwards, half of those HSDirs are enough.
pub(crate) const ACCEPTED_BY_ALL_SECONDS_MAX: u64 = 5;
/// The same while another node stops. That node serves until then, and a client that gets the old
/// descriptor afterwards is lost.
pub(crate) const ACCEPTED_BY_ALL_IN_STOP_SECONDS_MAX: u64 = 15;

/// The most rendezvous requests that wait for one core; a further request is refused.
pub(crate) const RENDEZVOUS_WAITING_MAX: usize = 512;

/// The most rendezvous circuits that one core builds at the same time: 42 kB each, so 22 MB. If a
/// client's rendezvous point never answers, that client counts against this limit, and uses two
/// circuits, for up to `RENDEZVOUS_BUILD_MS_MAX`. While newer clients wait, it is dropped after
/// `RENDEZVOUS_SLOT_MS`.
pub(crate) const RENDEZVOUS_BUILDING_MAX: usize = 512;

/// A client's *home* is the core that serves the clients of its circuit's guard. A
/// core has a limit of circuits being built, and a limit of open circuits. The home is preferred to
/// other cores only while it uses less than `limit / HOME_SHARE_DIVISOR` of each.
pub(crate) const HOME_SHARE_DIVISOR: usize = 8;

/// With several Tor stacks, a home that has this many circuits is no longer preferred to the other
/// cores of its stack. Below that, a few clients stay on the cores of their links and wake no
/// other.
pub(crate) const HOME_CIRCUITS_OF_STACKS_MAX: u64 = 4;

/// The part of a client's work that falls to the core which owns the link, whichever core serves
/// the client: TLS, the socket, and sorting cells. That part is about an eighth of the work for a
/// handshake, and a quarter of the work for a transferred byte.
pub(crate) const LINK_WORK_SHARE: f64 = 1.0 / 6.0;

/// Introductions that a core decrypts together, before it yields to other tasks: as many as the
/// widest SIMD registers process at once. If a backlog is longer than this, other cores help to
/// decrypt it.
pub(crate) const INTRODUCTIONS_BATCH: usize = 8;

/// The most open rendezvous circuits on one core with arti's circuit engine: at `CIRCUIT_BYTES`
/// each, about 880 MB. RustBalance's own engine may have more, if they fit into the core's share of
/// the memory.
pub(crate) const RENDEZVOUS_OPEN_MAX: u64 = 8192;

/// A request older than this is not served any more: the client has given up.
pub(crate) const RENDEZVOUS_WAIT_MS_MAX: u64 = 30_000;

/// The timeout of one attempt to reach a rendezvous point: longer than a circuit takes to build on
/// the public network.
pub(crate) const RENDEZVOUS_ATTEMPT_MS_MAX: u64 = 15_000;

/// The timeout of all attempts at one rendezvous together. The client's own wait is longer, because
/// it began before the first attempt.
pub(crate) const RENDEZVOUS_BUILD_MS_MAX: u64 = 30_000;

/// After a client's circuit has closed, the bytes that it sent before are still delivered to
/// backends until they have taken none for this long. A slow backend takes them in large steps.
pub(crate) const RENDEZVOUS_LINGER_SECONDS: u64 = 3600;

/// A graceful shutdown (drain) waits this long for the first stream of a client whose rendezvous
/// was just built: two round trips through twelve relays, and a margin.
pub(crate) const RENDEZVOUS_FIRST_STREAM_SECONDS: u64 = 5;

/// A rendezvous circuit without a stream is closed after this long. That is ample: a C tor client
/// reuses a circuit for at most 10 minutes after its last stream began.
pub(crate) const RENDEZVOUS_IDLE_SECONDS: u64 = 3600;

/// Streams that one client circuit may have open, unless configured.
pub const STREAMS_PER_CIRCUIT_DEFAULT: u32 = 1024;

/// A rendezvous cookie that was used once is refused for at least this long.
pub(crate) const COOKIE_MEMORY_SECONDS: u64 = 300;

/// Used cookies are kept in two sets, a young and an old generation. This bounds each set: 20 bytes
/// for each cookie, about 3 MB with the hash table.
pub(crate) const COOKIES_PER_GENERATION_MAX: usize = 65_536;

/// A descriptor is published again after a random time of at least this, as in C tor. Each period
/// draws its own time.
pub(crate) const REPUBLISH_SECONDS_MIN: u64 = 60 * 60;
/// The upper end of the range that begins at [`REPUBLISH_SECONDS_MIN`].
pub(crate) const REPUBLISH_SECONDS_MAX: u64 = 120 * 60;

/// The republish times of two periods are at least this far apart, so that an observer of HSDirs of
/// both periods does not see both descriptors arrive together.
pub(crate) const REPUBLISH_APART_SECONDS: u64 = 120;

/// The first descriptor is uploaded when every instance has a point, or after this long.
pub(crate) const FIRST_PUBLISH_WAIT_MS: u64 = 5_000;

/// Changes are collected for this long before a round of uploads begins.
pub(crate) const PUBLISH_DEBOUNCE_MS: u64 = 1_000;

/// How many rounds may follow each other with no other pause than [`PUBLISH_DEBOUNCE_MS`].
pub const PUBLISH_ROUNDS_BURST: u32 = 4;

/// How many rounds may follow each other quickly because an instance or a node was lost. They are
/// counted separately from [`PUBLISH_ROUNDS_BURST`], so that dead points leave the descriptor soon
/// even after a series of other changes.
pub const LOSS_ROUNDS_BURST: u32 = 3;

/// The interval between such rounds once [`LOSS_ROUNDS_BURST`] is used up.
pub(crate) const LOSS_ROUND_INTERVAL_SECONDS: u64 = 30;

/// The room for results of uploads in the publisher's queue. The publisher handles each result
/// within milliseconds. The room is enough for all rounds that may begin within a minute, and a
/// margin, because an upload whose result was dropped would count as running for ever.
pub const UPLOADS_ENDED_MAX: usize = 1024;

/// How often the publisher checks the clock skew and the connections to relays, whose changes cause
/// no event.
pub(crate) const PUBLISHER_POLL_SECONDS: u64 = 5;

/// The first wait between attempts to upload to one HSDir.
pub const UPLOAD_BACKOFF_MS_MIN: u64 = 1_000;
/// The longest wait between attempts to upload to one HSDir.
pub(crate) const UPLOAD_BACKOFF_MS_MAX: u64 = 300_000;

/// The first wait before a new round after an HSDir has refused a descriptor. If the HSDir holds a
/// higher revision counter, the new round uses a counter above that.
pub(crate) const REFUSED_WAIT_SECONDS_MIN: u64 = 5;
/// The longest wait before a new round after an HSDir has refused a descriptor.
pub(crate) const REFUSED_WAIT_SECONDS_MAX: u64 = 3600;

/// A warning is logged when our clock's skew is at least this large.
pub const CLOCK_SKEW_WARN_MS: u64 = 60_000;

/// The most names of authorized clients that a service remembers, including removed clients. Beyond
/// this the oldest removal is forgotten, and a node that has missed that removal could bring the
/// client back.
pub(crate) const CLIENT_ENTRIES_MAX: usize = 1024;

/// After an authorized client is removed, the introduction points that it knows stay open for this
/// long, for the other clients.
pub(crate) const CLIENT_GRACE_SECONDS: u64 = 12;

/// A node that has no `[service.clients]` section still encrypts descriptors for the authorized
/// clients of other nodes. It does so for this long after it last received their list.
pub(crate) const OTHERS_CLIENTS_SECONDS: u64 = 3600;

const _: () = assert!(POINTS_LINGERING_AFTER_OUTAGE_MAX <= POINTS_LINGERING_MAX);
const _: () = assert!(INTRO_POINTS_DEFAULT <= INTRO_POINTS_MAX);
const _: () = assert!(INTRODUCTIONS_PER_POINT_MIN < INTRODUCTIONS_PER_POINT_MAX);
const _: () = assert!(REPUBLISH_SECONDS_MAX < DESCRIPTOR_LIFETIME_MINUTES as u64 * 60);
const _: () = assert!(REFUSED_WAIT_MS_MAX < RENDEZVOUS_BUILD_MS_MAX);
const _: () = assert!(REPUBLISH_SECONDS_MIN < REPUBLISH_SECONDS_MAX);
// The range of republish times is so wide that most random times in it are far enough from the
// times of all other periods.
const _: () = assert!(
    REPUBLISH_APART_SECONDS * 2 * PERIODS_LIVE_MAX as u64 * 2
        < REPUBLISH_SECONDS_MAX - REPUBLISH_SECONDS_MIN
);
const _: () = assert!(PUBLISH_ROUND_INTERVAL_SECONDS < REPUBLISH_SECONDS_MIN);
const _: () = assert!(PUBLISHER_POLL_SECONDS < PUBLISH_ROUND_INTERVAL_SECONDS);
const _: () = assert!(CLOCK_SKEW_WARN_MS < CLOCK_SKEW_PUBLISH_MS_MAX);
const _: () = assert!(RENDEZVOUS_BUILDING_MAX as u64 <= RENDEZVOUS_OPEN_MAX);
const _: () = assert!(RENDEZVOUS_ATTEMPT_MS_MAX < RENDEZVOUS_BUILD_MS_MAX);
const _: () = assert!(TAGS_UNWRITTEN_MAX < INTRODUCTIONS_SEEN_MAX);
const _: () = assert!(INTRODUCTIONS_SEEN_MAX > INTRODUCTIONS_PER_POINT_MAX as usize);
// Two uploads to one HSDir must be a second apart, because the revision counter counts seconds.
const _: () = assert!(PUBLISH_DEBOUNCE_MS >= 1_000 && UPLOAD_BACKOFF_MS_MIN >= 1_000);
