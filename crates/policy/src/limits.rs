//! The limits and defaults of this crate, and the relations between them.
//!
//! The *baseline* is an instance's usual rate of introductions.

pub(crate) use rustbalance_types::limits::*;

// Hydra's detector.

/// The multiple of the baseline rate of introductions above which a flood is suspected.
pub const HYDRA_RATE_FACTOR_DEFAULT: u32 = 8;
/// The highest multiple that can be configured.
pub const HYDRA_RATE_FACTOR_MAX: u32 = 1000;
/// The minimum for the baseline, in introductions per second.
pub const HYDRA_RATE_FLOOR_DEFAULT: u32 = 5;
/// The highest value that can be configured as the baseline's minimum.
pub const HYDRA_RATE_FLOOR_MAX: u32 = 100_000;
/// The half-life of the baseline's moving average.
pub const HYDRA_HALF_LIFE_SECONDS_DEFAULT: u64 = 1800;
/// The shortest half-life. A flood may raise the baseline until the flood is detected, which may
/// take twice `HYDRA_HOLD_SECONDS_MAX`. With this half-life, the baseline rises by at most a
/// fortieth of the threshold before the detection.
pub const HYDRA_HALF_LIFE_SECONDS_MIN: u64 = 300;
/// The longest half-life.
pub const HYDRA_HALF_LIFE_SECONDS_MAX: u64 = 86_400;
/// How long a node remembers the baseline of a peer, which may have died.
pub(crate) const HYDRA_PEER_BASELINE_SECONDS: u64 = HYDRA_HALF_LIFE_SECONDS_DEFAULT;
/// The *hold time*: how long a high rate has to last to count as a flood.
pub const HYDRA_HOLD_SECONDS_DEFAULT: u64 = 5;
/// The longest hold time. A steady flood is detected within twice the hold time.
/// `node::health` waits for twice this maximum before it reacts to an unhealthy instance. So
/// Hydra, which can bring in a standby, reacts to a flood first.
pub const HYDRA_HOLD_SECONDS_MAX: u64 = 5;
/// The divisor for pauses in a flood. The detector measures how long the rate has been high. During
/// a pause, it subtracts the pause's length divided by this number. So bursts are not detected if
/// the pauses are this many times as long as the bursts. Likewise, each second of a flood adds this
/// many seconds to the time for which the instance still counts as flooded afterwards.
pub(crate) const HYDRA_PAUSE_DIVISOR: u32 = 4;
/// A high rate is a flood only if it does *harm*. It counts as harm if this percentage of
/// introductions, or of rendezvous, fails.
pub const HYDRA_HARM_PERCENT_DEFAULT: u8 = 50;
/// The window in which harm is measured. In a longer window, a peak of honest clients would hide a
/// flood that follows the peak.
pub const HYDRA_HARM_SECONDS_MAX: u64 = 30;
/// The minimum number of rendezvous attempts before their failures count as harm. A few may fail by
/// accident.
pub const HYDRA_RENDEZVOUS_FLOOR_DEFAULT: u32 = 50;
/// The highest value that can be configured as that minimum of rendezvous attempts.
pub const HYDRA_RENDEZVOUS_FLOOR_MAX: u32 = 100_000;
/// The CPU load, in percent, at which a core with growing queues counts as harmed.
pub const HYDRA_BUSY_PERCENT_DEFAULT: u8 = 90;
/// A long flood counts as over after this time without harm, even if the rate is still high. The
/// baseline is frozen during a flood, so a high rate may only mean that there are more honest
/// clients now.
pub(crate) const HYDRA_RECOVERY_SECONDS: u64 = 300;
/// The same for the shortest flood. A steady flood shows its harm at least once in each window.
pub(crate) const HYDRA_RECOVERY_SECONDS_MIN: u64 = HYDRA_HARM_SECONDS_MAX;

const _: () = assert!(HYDRA_RECOVERY_SECONDS_MIN <= HYDRA_RECOVERY_SECONDS);

// Hydra's swaps.

/// The minimum average time between two swaps of one service.
pub(crate) const HYDRA_SWAP_SECONDS: u64 = 60;
/// A swapped node keeps its points for this long, in case the flood follows the descriptors. That
/// shows at the successor after an upload, a fetch and the hold time.
pub(crate) const HYDRA_FOLLOW_SECONDS: u64 = 15;
/// A flood of a cluster is over when no published node has been flooded for this long.
pub(crate) const HYDRA_FLOOD_PAUSE_SECONDS: u64 = 60;
/// The number of swaps that may follow each other without a pause.
pub const HYDRA_SWAPS_BURST: u32 = 2;
/// As many swaps of nodes as a draw has nodes may follow each other, but at most this many.
pub const HYDRA_NODE_SWAPS_BURST_MAX: u32 = 3;
/// Swaps of one service in an hour, unless configured.
pub const HYDRA_SWAPS_PER_HOUR_DEFAULT: u32 = 12;
/// The most swaps in an hour that can be configured.
pub const HYDRA_SWAPS_PER_HOUR_MAX: u32 = 48;
/// After a swap, a flooded instance keeps its points open until enough HSDirs have descriptors
/// without these points. For this long, half of the HSDirs that clients ask are needed. Afterwards
/// one HSDir of each time period is enough.
pub const HYDRA_UPLOADS_SECONDS_MAX: u64 = 10;
/// An instance that is replaced without a flood waits for more HSDirs before it closes its points.
/// For this long, all HSDirs that clients ask must have descriptors without these points. Then half
/// of those HSDirs are needed, for another `HYDRA_UPLOADS_SECONDS_MAX`. Afterwards one HSDir of
/// each time period is enough.
pub const HYDRA_ALL_UPLOADS_SECONDS_MAX: u64 = 40;
/// The longest wait for a replaced node's fresh points, counted from the swap that replaced the
/// node. With fresh points, the node is a standby. If there is no other standby, a new swap command
/// waits for that node. The command is refused once this time has passed.
pub const HYDRA_FRESH_POINTS_SECONDS_MAX: u64 = 30;

// Roulette.

/// The shortest epoch. A new epoch can make a client fetch the descriptor again, and C tor's client
/// limits such fetches. It asks each HSDir only once in 15 minutes for one descriptor, unless a
/// request succeeds in between (`REND_HID_SERV_ACCESS_PERIOD`, `hs_common.h`). The client can ask
/// six HSDirs. With epochs of this length, it needs at most three of the six in 15 minutes.
pub const ROULETTE_EPOCH_SECONDS_MIN: u64 = 300;
/// With `draw = "auto"`, half of the nodes are published at a time, but at most this many.
pub(crate) const ROULETTE_AUTO_DRAW_MAX: usize = 3;
/// The longest epoch.
pub const ROULETTE_EPOCH_SECONDS_MAX: u64 = 86_400;
/// The next epoch's nodes should have their introduction points when this percentage of the current
/// epoch has passed. So their points should be up for the remaining 20 % of an epoch's length
/// before they are published. If a node is late, the next epoch is postponed until the node's
/// points have been up for that long.
pub(crate) const ROULETTE_READY_PERCENT: u32 = 80;
/// The longest postponement of an epoch, in percent of its length. Afterwards, the epoch's nodes
/// that are not ready are replaced by other nodes, chosen at random.
pub(crate) const ROULETTE_POSTPONE_PERCENT_MAX: u32 = 50;
/// How long an epoch lasts at Roulette's fastest level, `panic`.
pub(crate) const ROULETTE_PANIC_SECONDS: u64 = ROULETTE_EPOCH_SECONDS_MIN;
/// How long a node's old introduction points answer at the level `panic`, if they are not reused.
pub(crate) const ROULETTE_PANIC_GRACE_SECONDS: u64 = 60;
/// A machine that has left the cluster may return within this time, for example with a new process.
/// During this time, the machine still counts as a member, and keeps its place among the published
/// machines.
pub(crate) const CLUSTER_RETURN_SECONDS: u64 = 30;
/// A standby replaces a published machine that has been unable to serve for this long. When a new
/// process takes a machine over, the machine's reports pause for a shorter time than this.
pub(crate) const CLUSTER_FAILURE_SECONDS: u64 = 5;

// Bounds of a cluster that the configuration and the command line need too.

/// The most members of a cluster; each machine has one.
pub const CLUSTER_MEMBERS_MAX: usize = 64;
/// How long one member uploads the descriptors before the next takes over, unless configured.
pub const CLUSTER_ROTATION_SECONDS_DEFAULT: u64 = 600;
/// How long a member may be cut off from the majority before it starts *rediscovery*, the search
/// for the other machines. Applies unless configured.
pub const CLUSTER_ISLAND_SECONDS_DEFAULT: u64 = 10;
/// A member that was silent for this long is removed, unless configured. It rejoins automatically.
pub const CLUSTER_EVICT_SECONDS_DEFAULT: u64 = 3600;
/// How long rediscovery may find no majority before the machines create the cluster anew, unless
/// configured.
pub const CLUSTER_REFOUND_SECONDS_DEFAULT: u64 = 60;
/// The longest validity of a ticket, the one-time text that admits a machine to a cluster.
pub const CLUSTER_TICKET_SECONDS_MAX: u64 = 3600;
/// The maximum size of a ticket.
pub const CLUSTER_TICKET_BYTES_MAX: usize = 16 << 10;

// An epoch can be postponed long enough for a node whose points come up just as the previous epoch
// ends.
const _: () = assert!(100 - ROULETTE_READY_PERCENT < ROULETTE_POSTPONE_PERCENT_MAX);
// Even if an HSDir is down, one swap a minute is possible.
const _: () =
    assert!(HYDRA_ALL_UPLOADS_SECONDS_MAX + HYDRA_UPLOADS_SECONDS_MAX < HYDRA_SWAP_SECONDS);
const _: () = assert!(HYDRA_SWAP_SECONDS >= PUBLISH_ROUND_INTERVAL_SECONDS);

// The delays of `serving`: how long a fault has to last before the service counts as down.

/// The delay for a fault of the guards. It is longer than opening a new link to a guard takes.
/// Noticing silent guards takes up to 18 s more.
pub(crate) const SERVING_GUARDS_MS: u64 = 5_000;

/// The delay for missing introduction points or descriptors. It is longer than replacing all points
/// takes, and longer than a round of uploads.
pub(crate) const SERVING_POINTS_MS: u64 = 15_000;

/// The delay for a fault of the backends. It is longer than a backend needs to restart.
pub(crate) const SERVING_BACKEND_MS: u64 = 10_000;

/// The delay for a shortage of memory. The circuits that hold the most memory are closed each
/// second. So a shortage that lasts this long comes from a limit that is too low, or from a flood
/// that outruns the closing.
pub(crate) const SERVING_MEMORY_MS: u64 = 20_000;

// The limits of `standing`: when a node leaves its clients to nodes with better backends.

/// How long a port's connections must go on failing after one has timed out. With the default
/// time-out, nothing has then connected for 10 s.
pub(crate) const STANDING_TIMEOUTS_MS: u64 = 5_000;

/// So many requests must wait without an answer. A single one may be a long poll or an upload.
pub(crate) const STANDING_REQUESTS_MIN: u64 = 2;

/// How long those requests must wait while no other is answered.
pub(crate) const STANDING_SILENCE_MS: u64 = 10_000;

/// The shortest rest of silent backends while another node is better.
pub(crate) const STANDING_REST_SECONDS_MIN: u64 = 60;

/// The longest rest, given enough clients.
pub(crate) const STANDING_REST_SECONDS_MAX: u64 = 600;

/// A published node passes so many clients on during a rest. Otherwise each visitor of a quiet
/// service would be a trial.
pub(crate) const STANDING_REST_CLIENTS_MIN: u64 = 20;

const _: () = assert!(STANDING_REST_SECONDS_MIN <= STANDING_REST_SECONDS_MAX);
