//! Computes the hash ring of a time period, and from it the HSDirs that store a descriptor
//! (rend-spec-v3, sections 2.2.1 to 2.2.3).
//!
//! arti provides the current period, and neighbouring periods for which the consensus has a shared
//! random value. A service always publishes for one neighbouring period too. If the authorities
//! made no value for that period, C tor (client and service) uses the *disaster value* instead, and
//! so do we (`live_rings`). Otherwise a client that enters a new period before we do would find no
//! descriptor.
//!
//! arti's own rings are not used. arti computes them only once, from the microdescriptors that it
//! has when a consensus becomes usable, and so it leaves out some HSDirs that clients ask. This
//! module recomputes a ring whenever the directory has changed. All services share the result.

use std::cell::RefCell;
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use digest::Digest as _;
use rustbalance_status::hsdirs::Position;
use tor_hscrypto::pk::HsBlindId;
use tor_hscrypto::time::TimePeriod;
use tor_linkspec::{HasRelayIds as _, OwnedCircTarget};
use tor_llcrypto::d::Sha3_256;
use tor_llcrypto::pk::rsa::RsaIdentity;
use tor_netdir::{HsDirParams, NetDir, Relay};

/// The number of voting rounds in one run of the shared random protocol (srv-spec). A run lasts as
/// long as a time period.
const ROUNDS_PER_RUN: u32 = 24;

/// The hash ring of one time period, by the source of its shared random value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum HashRing {
    /// The consensus has a shared random value for this period, and arti provides the parameters.
    Directory(HsDirParams),
    /// The consensus has no shared random value for this period, so the disaster value is used.
    Disaster(TimePeriod),
}

/// An HSDir, as the control port names it.
#[derive(Debug)]
pub struct HsdirName {
    /// The relay's RSA identity.
    pub identity: [u8; 20],
    /// The relay's nickname, which has only ASCII letters and digits.
    pub nickname: String,
    /// The relay's index on the ring of the descriptor's time period.
    pub index: [u8; 32],
}

/// Returns the rings of all periods that a service publishes for, according to the consensus in
/// `netdir`.
pub(crate) fn live_rings(netdir: &NetDir) -> Vec<HashRing> {
    let mut rings: Vec<HashRing> =
        netdir.hs_all_time_periods().into_iter().map(HashRing::Directory).collect();
    let lifetime = netdir.lifetime();
    let neighbour =
        neighbour(netdir.hs_time_period(), lifetime.valid_after(), lifetime.voting_period());
    if let Some(neighbour) = neighbour
        && !rings.iter().any(|ring| ring.time_period() == neighbour)
    {
        rings.push(HashRing::Disaster(neighbour));
    }
    rings
}

/// Returns the second period that a service publishes for, besides `current`. From the start of
/// `current` until the next shared random value appears, that is the previous period. Afterwards it
/// is the next period. (A period begins in the middle of a shared random run; see C tor's
/// `hs_in_period_between_tp_and_srv`.)
fn neighbour(
    current: TimePeriod,
    valid_after: SystemTime,
    voting_period: Duration,
) -> Option<TimePeriod> {
    let run_seconds = u64::from(ROUNDS_PER_RUN) * voting_period.as_secs();
    let now = valid_after.duration_since(SystemTime::UNIX_EPOCH).ok()?.as_secs();
    let run_began =
        SystemTime::UNIX_EPOCH + Duration::from_secs(now - now.checked_rem(run_seconds)?);
    if current.range().ok()?.contains(&run_began) { current.next() } else { current.prev() }
}

impl HashRing {
    pub(crate) fn time_period(&self) -> TimePeriod {
        match self {
            HashRing::Directory(params) => params.time_period(),
            HashRing::Disaster(period) => *period,
        }
    }

    /// Returns the seconds from the start of the period's shared random run to `now`; `None` before
    /// the run has begun. Revision counters are derived from this number.
    pub(crate) fn seconds_into_run(&self, now: SystemTime) -> Option<u32> {
        let began = match self {
            HashRing::Directory(params) => params.start_of_shard_rand_period(),
            HashRing::Disaster(period) => {
                // The run began half a period before the period.
                let half = Duration::from_secs(u64::from(period.length().as_minutes()) * 30);
                period.range().ok()?.start.checked_sub(half)?
            }
        };
        u32::try_from(now.duration_since(began).ok()?.as_secs()).ok()
    }

    /// The HSDirs that store the descriptor of `blinded`, or `None` when arti does not know the
    /// period, or not any more.
    pub(crate) fn hsdirs(
        &self,
        netdir: &Arc<NetDir>,
        blinded: HsBlindId,
    ) -> Option<Vec<OwnedCircTarget>> {
        let spread = netdir.params().hsdir_spread_store.get();
        Some(responsible_hsdirs(netdir, self.key(netdir)?, &blinded, spread))
    }

    /// Returns the names of `hsdir` on this ring; `None` if the directory lacks the ring or the
    /// relay.
    pub(crate) fn name(&self, netdir: &NetDir, hsdir: &OwnedCircTarget) -> Option<HsdirName> {
        let (period, shared_random) = self.key(netdir)?;
        let relay = netdir.by_ids(hsdir)?;
        Some(HsdirName {
            identity: relay.rsa_id().to_bytes(),
            nickname: relay.rs().nickname().to_owned(),
            index: hsdir_index(period, relay.id().as_bytes(), &shared_random),
        })
    }

    fn key(&self, netdir: &NetDir) -> Option<RingKey> {
        let period = self.time_period();
        let shared_random = match self {
            HashRing::Directory(_) => shared_random(netdir, period)?,
            HashRing::Disaster(_) => disaster_value(period),
        };
        Some((period, shared_random))
    }
}

/// The HSDirs that clients ask for the descriptor of `blinded` in the current period.
pub(crate) fn asked_hsdirs(
    netdir: &Arc<NetDir>,
    blinded: HsBlindId,
) -> Option<Vec<OwnedCircTarget>> {
    let period = netdir.hs_time_period();
    let spread = netdir.params().hsdir_spread_fetch.get();
    Some(responsible_hsdirs(netdir, (period, shared_random(netdir, period)?), &blinded, spread))
}

/// The shared random value that arti has chosen for a period.
///
/// arti 0.47 reveals the value only in the `Debug` text of [`HsDirParams`], and does not expose the
/// consensus. arti's version is pinned, and the tests that compare rings fail if the `Debug` text
/// changes.
fn shared_random(netdir: &NetDir, period: TimePeriod) -> Option<[u8; 32]> {
    let params =
        netdir.hs_all_time_periods().into_iter().find(|params| params.time_period() == period)?;
    let text = format!("{params:?}");
    let (bytes, _) = text.split_once("SharedRandVal([")?.1.split_once(']')?;
    let bytes: Option<Vec<u8>> = bytes.split(',').map(|byte| byte.trim().parse().ok()).collect();
    bytes?.try_into().ok()
}

/// An index on the ring: `hsdir_index` or `hs_index`.
type RingIndex = [u8; 32];

/// The period and its shared random value, which determine the positions of HSDirs on a ring.
type RingKey = (TimePeriod, [u8; 32]);

/// Every HSDir with its index on a ring, sorted by that index.
type SortedHsDirs = Arc<[(RingIndex, RsaIdentity)]>;

/// A directory, and the rings that were computed from it.
type RingCache = (Weak<NetDir>, Vec<(RingKey, SortedHsDirs)>);

thread_local! {
    /// The two or three rings of the directory that this thread used last. When a directory gains a
    /// microdescriptor, it gets a new `Arc`, and so the cache no longer matches.
    static RING_CACHE: RefCell<RingCache> = RefCell::default();
}

/// Returns the position of `hsdir`, which is at `index` in the list that [`HashRing::hsdirs`]
/// returns.
///
/// In a network of few relays, the HSDirs of two replicas can overlap. Clients may then ask the
/// first replica's last HSDir, although its `asked` is `false`.
pub(crate) fn ring_position(index: usize, hsdir: &OwnedCircTarget, netdir: &NetDir) -> Position {
    let at_least_one = |value: i32| usize::try_from(value).unwrap_or(1).max(1);
    let spread_store = at_least_one(netdir.params().hsdir_spread_store.get());
    let spread_fetch = at_least_one(netdir.params().hsdir_spread_fetch.get());
    let one_based = |value: usize| u8::try_from(value + 1).unwrap_or(u8::MAX);
    Position {
        replica: one_based(index / spread_store),
        position: one_based(index % spread_store),
        asked: index % spread_store < spread_fetch,
        relay: hsdir.rsa_identity().map(ToString::to_string).unwrap_or_default(),
    }
}

/// Returns the HSDirs of a ring in ring order, from this thread's cache if possible.
fn relays_by_index(netdir: &Arc<NetDir>, key: RingKey) -> SortedHsDirs {
    RING_CACHE.with_borrow_mut(|(cached_netdir, rings)| {
        if cached_netdir.as_ptr() != Arc::as_ptr(netdir) {
            *cached_netdir = Arc::downgrade(netdir);
            rings.clear();
        }
        if let Some((_, relays)) = rings.iter().find(|(cached_key, _)| *cached_key == key) {
            return Arc::clone(relays);
        }
        let (period, shared_random) = key;
        let ring_entry = |relay: Relay<'_>| {
            (hsdir_index(period, relay.id().as_bytes(), &shared_random), *relay.rsa_id())
        };
        let hsdirs = netdir.relays().filter(|relay| relay.rs().is_flagged_hsdir());
        let mut relays: Vec<_> = hsdirs.map(ring_entry).collect();
        relays.sort_unstable_by_key(|(index, _)| *index);
        let relays = SortedHsDirs::from(relays);
        rings.push((key, Arc::clone(&relays)));
        relays
    })
}

/// Returns, for each replica, the first `spread` HSDirs at or after the replica's ring index. An
/// HSDir that was already chosen for an earlier replica is skipped.
fn responsible_hsdirs(
    netdir: &Arc<NetDir>,
    key: RingKey,
    blinded: &HsBlindId,
    spread: i32,
) -> Vec<OwnedCircTarget> {
    let relays = relays_by_index(netdir, key);
    let (period, _) = key;
    let replicas = u64::try_from(netdir.params().hsdir_n_replicas.get()).unwrap_or(0);
    let spread = usize::try_from(spread).unwrap_or(0);
    let mut chosen: Vec<usize> = Vec::new();
    for replica in 1..=replicas {
        let replica_index = hs_index(period, blinded.as_ref(), replica);
        let start = relays.partition_point(|(index, _)| *index < replica_index);
        let ring_order = (start..relays.len()).chain(0..start);
        let of_replica: Vec<usize> =
            ring_order.filter(|index| !chosen.contains(index)).take(spread).collect();
        chosen.extend(of_replica);
    }
    let chosen = chosen.into_iter().filter_map(|index| netdir.by_id(&relays[index].1));
    chosen.map(|relay| OwnedCircTarget::from_circ_target(&relay)).collect()
}

/// The value that replaces a shared random value that the authorities did not make.
fn disaster_value(period: TimePeriod) -> [u8; 32] {
    Sha3_256::new()
        .chain_update(b"shared-random-disaster")
        .chain_update(u64::from(period.length().as_minutes()).to_be_bytes())
        .chain_update(period.interval_num().to_be_bytes())
        .finalize()
        .into()
}

/// Returns the ring index of the HSDir with this Ed25519 identity.
fn hsdir_index(period: TimePeriod, identity: &[u8], shared_random: &[u8; 32]) -> RingIndex {
    Sha3_256::new()
        .chain_update(b"node-idx")
        .chain_update(identity)
        .chain_update(shared_random)
        .chain_update(period.interval_num().to_be_bytes())
        .chain_update(u64::from(period.length().as_minutes()).to_be_bytes())
        .finalize()
        .into()
}

/// Returns the ring index of one replica of a descriptor.
fn hs_index(period: TimePeriod, blinded: &[u8], replica: u64) -> RingIndex {
    Sha3_256::new()
        .chain_update(b"store-at-idx")
        .chain_update(blinded)
        .chain_update(replica.to_be_bytes())
        .chain_update(u64::from(period.length().as_minutes()).to_be_bytes())
        .chain_update(period.interval_num().to_be_bytes())
        .finalize()
        .into()
}

#[cfg(test)]
mod tests;
