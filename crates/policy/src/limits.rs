//! The bounds of this crate, and the relations between them.

pub(crate) use rustbalance_types::limits::*;

// Hydra's detector.

/// The multiple of the baseline rate of introductions above which a flood is suspected.
pub const HYDRA_RATE_FACTOR_DEFAULT: u32 = 8;
/// The highest multiple that can be configured.
pub const HYDRA_RATE_FACTOR_MAX: u32 = 1000;
/// The lowest baseline, in introductions per second.
pub const HYDRA_RATE_FLOOR_DEFAULT: u32 = 5;
/// The highest floor of the baseline that can be configured.
pub const HYDRA_RATE_FLOOR_MAX: u32 = 100_000;
/// The half-life of the baseline's moving average.
pub const HYDRA_HALF_LIFE_SECONDS_DEFAULT: u64 = 1800;
/// The shortest half-life. The baseline follows a flood until the flood is detected, which may take
/// twice `HYDRA_HOLD_SECONDS_MAX`. With this half-life the baseline rises by a fortieth of the
/// flood's rate in that time.
pub const HYDRA_HALF_LIFE_SECONDS_MIN: u64 = 300;
/// The longest half-life.
pub const HYDRA_HALF_LIFE_SECONDS_MAX: u64 = 86_400;
/// How long a node remembers the baseline of a peer, which may have died.
pub const HYDRA_PEER_BASELINE_SECONDS: u64 = HYDRA_HALF_LIFE_SECONDS_DEFAULT;
/// How long a high rate has to last to count as a flood.
pub const HYDRA_HOLD_SECONDS_DEFAULT: u64 = 5;
/// The longest hold time. A steady flood is detected within twice this time. `components::health`
/// waits equally long, so that Hydra, which has a standby, reacts to a flood first.
pub const HYDRA_HOLD_SECONDS_MAX: u64 = 5;
/// The length of a pause in a flood is divided by this, and subtracted from the flood's duration.
/// So bursts are not detected if the pauses are this many times as long as the bursts.
pub const HYDRA_PAUSES_PART: u32 = 4;
/// The share of introductions, or of rendezvous, that must fail to count as harm.
pub const HYDRA_HARM_PERCENT_DEFAULT: u8 = 50;
/// The window in which harm is measured. In a longer window, a peak of honest clients would hide a
/// flood that follows the peak.
pub const HYDRA_HARM_SECONDS_MAX: u64 = 30;
/// Rendezvous that must be tried before their failures count: a few may fail by accident.
pub const HYDRA_RENDEZVOUS_FLOOR_DEFAULT: u32 = 50;
/// The highest floor of rendezvous that can be configured.
pub const HYDRA_RENDEZVOUS_FLOOR_MAX: u32 = 100_000;
/// The CPU load, in percent, at which a core with growing queues counts as harmed.
pub const HYDRA_BUSY_PERCENT_DEFAULT: u8 = 90;
/// Time without harm that ends a flood. A high rate alone does not prolong a flood: the baseline is
/// frozen meanwhile, and honest clients may have grown in number.
pub const HYDRA_HEALED_SECONDS: u64 = 300;

// Hydra's swaps.

/// The minimum average time between two swaps of one service.
pub const HYDRA_SWAP_SECONDS: u64 = 60;
/// Swaps that may follow each other at once.
pub const HYDRA_SWAPS_BURST: u32 = 2;
/// Swaps of one service in an hour, unless configured.
pub const HYDRA_SWAPS_PER_HOUR_DEFAULT: u32 = 12;
/// The most swaps in an hour that can be configured.
pub const HYDRA_SWAPS_PER_HOUR_MAX: u32 = 48;
/// How long a flooded instance keeps its points while it waits for half of the HSDirs that clients
/// ask to accept descriptors without the instance. Afterwards one HSDir of each time period is
/// enough.
pub const HYDRA_UPLOADS_SECONDS_MAX: u64 = 10;
/// How long an instance that is replaced without a flood keeps its points while it waits for all
/// HSDirs that clients ask to accept descriptors without the instance. Afterwards half of these
/// HSDirs are enough, and after another `HYDRA_UPLOADS_SECONDS_MAX`, one of each time period.
pub const HYDRA_ALL_UPLOADS_SECONDS_MAX: u64 = 40;
/// How long after a swap of nodes the next swap command waits for the replaced node's fresh points,
/// if no other node is on standby. Afterwards the command is refused.
pub const HYDRA_FRESH_POINTS_SECONDS_MAX: u64 = 30;

// Roulette.

/// The shortest epoch. C tor's client asks an HSDir once in 15 minutes for one descriptor, unless a
/// request succeeds in between (`REND_HID_SERV_ACCESS_PERIOD`, `hs_common.h`). The client can ask
/// six HSDirs, and changes of epoch may use up three.
pub const ROULETTE_EPOCH_SECONDS_MIN: u64 = 300;
/// The longest epoch.
pub const ROULETTE_EPOCH_SECONDS_MAX: u64 = 86_400;
/// The next epoch's nodes should have their introduction points when this percentage of an epoch
/// has passed. The next epoch begins only after these points have been up for as long as the rest
/// of an epoch takes.
pub const ROULETTE_READY_PERCENT: u32 = 80;
/// The longest delay of an epoch, in percent of its length. Afterwards newly drawn nodes replace
/// the nodes that are not ready.
pub const ROULETTE_PUT_OFF_PERCENT_MAX: u32 = 50;
/// How long an epoch lasts at the level `panic`.
pub const ROULETTE_PANIC_SECONDS: u64 = ROULETTE_EPOCH_SECONDS_MIN;
/// How long a node's old introduction points answer at the level `panic`, if they are not reused.
pub const ROULETTE_PANIC_GRACE_SECONDS: u64 = 60;
/// A machine that has left the cluster may return within this time, as in an upgrade. Until then
/// Roulette's draw counts it as a member.
pub const CLUSTER_RETURN_SECONDS: u64 = 30;

// Bounds of a cluster that the configuration and the command line need too.

/// The most members of a cluster; each machine has one.
pub const CLUSTER_MEMBERS_MAX: usize = 64;
/// How long one member is the publisher before the next takes over, unless configured.
pub const CLUSTER_ROTATION_SECONDS_DEFAULT: u64 = 600;
/// How long a member stays in a minority partition before it starts rediscovery, unless configured.
pub const CLUSTER_ISLAND_SECONDS_DEFAULT: u64 = 10;
/// A member that was silent for this long is removed, unless configured. It rejoins automatically.
pub const CLUSTER_EVICT_SECONDS_DEFAULT: u64 = 3600;
/// How long rediscovery may find no majority before the machines create the cluster anew, unless
/// configured.
pub const CLUSTER_REFOUND_SECONDS_DEFAULT: u64 = 600;
/// The longest validity of a ticket.
pub const CLUSTER_TICKET_SECONDS_MAX: u64 = 3600;
/// The maximum size of a ticket.
pub const CLUSTER_TICKET_BYTES_MAX: usize = 16 << 10;

// A node whose points come up as the epoch ends keeps its turn.
const _: () = assert!(100 - ROULETTE_READY_PERCENT < ROULETTE_PUT_OFF_PERCENT_MAX);
// Even if an HSDir is down, one swap a minute is possible.
const _: () =
    assert!(HYDRA_ALL_UPLOADS_SECONDS_MAX + HYDRA_UPLOADS_SECONDS_MAX < HYDRA_SWAP_SECONDS);
const _: () = assert!(HYDRA_SWAP_SECONDS >= PUBLISH_ROUND_INTERVAL_SECONDS);
