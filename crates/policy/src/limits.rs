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
/// The shortest half-life. The baseline follows a flood until its detection, which may take twice
/// `HYDRA_HOLD_SECONDS_MAX`: with this half-life it rises by a fortieth of the flood's rate.
pub const HYDRA_HALF_LIFE_SECONDS_MIN: u64 = 300;
/// The longest half-life.
pub const HYDRA_HALF_LIFE_SECONDS_MAX: u64 = 86_400;
/// How long a node remembers the baseline of a peer, which may have died.
pub const HYDRA_PEER_BASELINE_SECONDS: u64 = HYDRA_HALF_LIFE_SECONDS_DEFAULT;
/// How long a flood has to last.
pub const HYDRA_HOLD_SECONDS_DEFAULT: u64 = 5;
/// The longest hold time. A steady flood is detected within twice this time, and
/// `components::health` waits as long, so that of two reasons to publish the one with a standby
/// comes first.
pub const HYDRA_HOLD_SECONDS_MAX: u64 = 5;
/// A pause in a flood, divided by this, is subtracted from the flood's duration. So short bursts
/// with pauses this many times as long are not detected.
pub const HYDRA_PAUSES_PART: u32 = 4;
/// The share of introductions, or of rendezvous, that must fail to count as harm.
pub const HYDRA_HARM_PERCENT_DEFAULT: u8 = 50;
/// The window in which harm is measured. In a longer one, the honest clients of a rush hour would
/// hide the flood that follows it.
pub const HYDRA_HARM_SECONDS_MAX: u64 = 30;
/// Rendezvous that must be tried before their failures count: a few may fail by accident.
pub const HYDRA_RENDEZVOUS_FLOOR_DEFAULT: u32 = 50;
/// The highest floor of rendezvous that can be configured.
pub const HYDRA_RENDEZVOUS_FLOOR_MAX: u32 = 100_000;
/// A core that is so busy while its queues grow is harmed.
pub const HYDRA_BUSY_PERCENT_DEFAULT: u8 = 90;
/// Time without harm that ends a flood. A high rate alone does not prolong it: the baseline is
/// frozen meanwhile, and honest clients may have grown in number.
pub const HYDRA_HEALED_SECONDS: u64 = 300;

// Hydra's swaps.

/// The average time between two swaps of one service, at least.
pub const HYDRA_SWAP_SECONDS: u64 = 60;
/// Swaps that may follow each other at once.
pub const HYDRA_SWAPS_BURST: u32 = 2;
/// Swaps of one service in an hour, unless configured.
pub const HYDRA_SWAPS_PER_HOUR_DEFAULT: u32 = 12;
/// The most swaps in an hour that can be configured.
pub const HYDRA_SWAPS_PER_HOUR_MAX: u32 = 48;
/// How long a flooded instance keeps its points for half of the HSDirs that clients ask to take
/// descriptors without it. Then one HSDir of each time period is enough.
pub const HYDRA_UPLOADS_SECONDS_MAX: u64 = 10;
/// How long an instance that is replaced without a flood keeps its points for all HSDirs that
/// clients ask to take descriptors without it. Then half of these HSDirs are enough, and after
/// another `HYDRA_UPLOADS_SECONDS_MAX` one of each time period is.
pub const HYDRA_ALL_UPLOADS_SECONDS_MAX: u64 = 40;
/// How long after a swap of nodes the next command waits for the replaced node's fresh points,
/// where no other node stands by. Then the command is refused.
pub const HYDRA_FRESH_POINTS_SECONDS_MAX: u64 = 30;

// Roulette.

/// The shortest epoch. C tor's client asks an HSDir once in 15 minutes for one descriptor, unless a
/// request succeeds in between (`REND_HID_SERV_ACCESS_PERIOD`, `hs_common.h`), and there are six
/// that it can ask: three of them may be used up by epochs.
pub const ROULETTE_EPOCH_SECONDS_MIN: u64 = 300;
/// The longest epoch.
pub const ROULETTE_EPOCH_SECONDS_MAX: u64 = 86_400;
/// The nodes of the next epoch must have their introduction points at this part of an epoch: an
/// epoch begins when these have been up for the rest of that time.
pub const ROULETTE_READY_PERCENT: u32 = 80;
/// An epoch is put off for this part of its length at most; then nodes from the deck take the
/// places of those that are not ready.
pub const ROULETTE_PUT_OFF_PERCENT_MAX: u32 = 50;
/// How long an epoch lasts in a panic.
pub const ROULETTE_PANIC_SECONDS: u64 = ROULETTE_EPOCH_SECONDS_MIN;
/// How long the old introduction points of a node answer in a panic, where they are not used again.
pub const ROULETTE_PANIC_GRACE_SECONDS: u64 = 60;
/// A machine that has left the cluster may come back within this time, as in an upgrade: until then
/// it counts where others are drawn.
pub const CLUSTER_RETURN_SECONDS: u64 = 30;

// Bounds of a cluster that the configuration and the command line need too.

/// Members of a cluster: one a machine.
pub const CLUSTER_MEMBERS_MAX: usize = 64;
/// How long one member publishes, unless configured.
pub const CLUSTER_ROTATION_SECONDS_DEFAULT: u64 = 600;
/// Time without a majority of voters before a member starts rediscovery, unless configured.
pub const CLUSTER_ISLAND_SECONDS_DEFAULT: u64 = 10;
/// A member that was silent for so long is removed, unless configured. It comes back by itself.
pub const CLUSTER_EVICT_SECONDS_DEFAULT: u64 = 3600;
/// Time of rediscovery without a majority before machines refound the cluster, unless configured.
pub const CLUSTER_REFOUND_SECONDS_DEFAULT: u64 = 600;
/// How long a ticket lets a machine in, at most.
pub const CLUSTER_TICKET_SECONDS_MAX: u64 = 3600;
/// The text of a ticket.
pub const CLUSTER_TICKET_BYTES_MAX: usize = 16 << 10;

// A node whose points come up as the epoch ends keeps its turn.
const _: () = assert!(100 - ROULETTE_READY_PERCENT < ROULETTE_PUT_OFF_PERCENT_MAX);
// With an HSDir that is down, there may still be one swap a minute.
const _: () =
    assert!(HYDRA_ALL_UPLOADS_SECONDS_MAX + HYDRA_UPLOADS_SECONDS_MAX < HYDRA_SWAP_SECONDS);
const _: () = assert!(HYDRA_SWAP_SECONDS >= PUBLISH_ROUND_INTERVAL_SECONDS);
