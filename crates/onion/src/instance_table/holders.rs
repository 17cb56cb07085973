//! Chooses the *holders*: the in-process instances that have introduction points for a service. By
//! default they are as many as fill one descriptor, and Hydra's standbys. So the number of relays
//! that see a point, and the descriptors, do not grow with the machine.
//!
//! An instance that is not a holder has the role `Closed`. It has no points, but decrypts
//! introductions and serves clients like any other. A holder stays a holder until it is removed, or
//! until it stands by and fewer standbys are wanted. As soon as it starts to drain, an additional
//! holder is chosen to succeed it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use digest::Digest as _;
use rustbalance_types::role::Role;
use rustbalance_types::sync::Mutex;
use tor_llcrypto::d::Sha3_256;

use super::external_instance::ExternalConfig;
use super::{InstanceTable, LocalInstance};
use crate::config::ServiceSettings;
use crate::intro_point::load_factor::LoadFactor;
use crate::limits;
use crate::status::Engine;

/// How many instances keep introduction points for a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IntroInstances {
    /// As many as fill one descriptor together with the C tor daemons, and the standbys.
    OneDescriptor,
    /// So many, the standbys included; more if that would leave none to publish.
    WithStandbys(u16),
    /// So many, even if that leaves too few standbys.
    Exactly(u16),
    /// One, without standbys, which receives the introductions of all. A frontend such as
    /// GoBalance would give an instance with more points an outsized share.
    UnderFrontend,
}

/// What decides the holders of one service.
#[derive(Debug)]
pub(super) struct Holders {
    /// `None` makes every instance a holder.
    limit: Option<IntroInstances>,
    /// The number of holders whose points fit into one descriptor; at least 1.
    fitting: usize,
    /// The index of the first instance to choose, modulo the number of instances. It is a hash of
    /// the service's name, which spreads the services over the cores. Services under a frontend all
    /// begin at 0, so that Turbo can leave their points where they are.
    first: usize,
    /// The number of standbys that Hydra wants. Written by [`crate::Instances`].
    standbys: Arc<AtomicU16>,
    load_factor: LoadFactor,
    /// Held while holders are chosen.
    choosing: Mutex<()>,
}

impl Holders {
    pub(super) fn new(
        settings: &ServiceSettings,
        externals: &[ExternalConfig],
        limit: Option<IntroInstances>,
        standbys: Arc<AtomicU16>,
    ) -> Holders {
        let per_instance = settings.intro_points_per_instance;
        // C tor keeps at least its default number of points.
        let per_daemon = per_instance.max(limits::INTRO_POINTS_PER_INSTANCE_DEFAULT);
        let daemons = externals.iter().filter(|external| external.engine == Engine::Ctor).count();
        let room = usize::from(settings.intro_points_max)
            .saturating_sub(daemons * usize::from(per_daemon));
        let digest = Sha3_256::digest(&settings.name);
        let spread = u16::from_be_bytes([digest[0], digest[1]]).into();
        Holders {
            limit,
            fitting: (room / usize::from(per_instance.max(1))).max(1),
            first: if limit == Some(IntroInstances::UnderFrontend) { 0 } else { spread },
            standbys,
            load_factor: LoadFactor::default(),
            choosing: Mutex::default(),
        }
    }

    /// Returns the number of holders that are wanted, and how many of them are to be published.
    fn wanted(&self, standbys: usize) -> (usize, usize) {
        let holders = match self.limit {
            None => usize::MAX,
            Some(IntroInstances::OneDescriptor) => self.fitting + standbys,
            Some(IntroInstances::WithStandbys(count)) => usize::from(count).max(standbys + 1),
            Some(IntroInstances::Exactly(count)) => count.into(),
            Some(IntroInstances::UnderFrontend) => 1,
        };
        (holders, holders.saturating_sub(standbys).max(1))
    }
}

impl InstanceTable {
    /// Returns the local instances that are chosen to have introduction points, whether these are
    /// published or on standby.
    pub fn point_holders(&self) -> Vec<Arc<LocalInstance>> {
        let mut locals = self.local_instances().to_vec();
        locals.retain(|local| local.is_point_holder());
        locals
    }

    /// Returns the local instances that are no holders and do not drain. They serve the clients
    /// that come through the holders' points.
    pub fn instances_without_points(&self) -> Vec<Arc<LocalInstance>> {
        let mut locals = self.local_instances().to_vec();
        locals.retain(|local| !local.is_point_holder() && !local.is_draining());
        locals
    }

    /// Counts the [instances without points](Self::instances_without_points) that run.
    pub fn serving_without_points(&self) -> usize {
        self.instances_without_points().iter().filter(|local| local.is_alive()).count()
    }

    /// Returns for how many instances a published holder receives introductions, rounded up.
    pub fn load_factor(&self) -> u32 {
        self.holders.load_factor.get()
    }

    /// Returns a handle that follows [`Self::load_factor`].
    pub(crate) fn shared_load_factor(&self) -> LoadFactor {
        self.holders.load_factor.clone()
    }

    /// Brings the number of holders to the wanted one. Draining instances neither count nor are
    /// chosen, and a surplus holder is released only while no descriptor lists it.
    pub fn choose_holders(&self) {
        let _choosing = self.holders.choosing.lock();
        self.choose_among(self.candidates());
    }

    /// Chooses the holders anew, before any core runs the service. `known` are the instances whose
    /// stored points clients know. Those come first, so that as few points as possible are retired.
    /// The standbys are chosen among the other instances, since their points have to be unknown.
    pub(crate) fn choose_holders_again(&self, known: &[u16]) {
        let _choosing = self.holders.choosing.lock();
        let (_, published) = self.holders.wanted(self.standbys());
        let (mut first, others): (Vec<_>, Vec<_>) =
            self.candidates().into_iter().partition(|local| known.contains(&local.entry.number));
        let last = first.split_off(published.min(first.len()));
        let candidates = [first, others, last].concat();
        candidates.iter().for_each(|local| local.set_holder(None));
        self.choose_among(candidates);
    }

    /// Returns the instances that do not drain, in the order in which they become holders.
    fn candidates(&self) -> Vec<Arc<LocalInstance>> {
        let mut candidates = self.local_instances().to_vec();
        candidates.retain(|local| !local.is_draining());
        let first = self.holders.first.checked_rem(candidates.len()).unwrap_or(0);
        candidates.rotate_left(first);
        candidates
    }

    fn choose_among(&self, candidates: Vec<Arc<LocalInstance>>) {
        let standbys = self.standbys();
        let (wanted, published) = self.holders.wanted(standbys);
        if let Some(IntroInstances::OneDescriptor | IntroInstances::UnderFrontend) =
            self.holders.limit
        {
            self.holders.load_factor.set(candidates.len().saturating_sub(standbys), published);
        }
        let (holders, others): (Vec<_>, Vec<_>) =
            candidates.into_iter().partition(|local| local.is_point_holder());
        // With standbys, Hydra decides which holders are published.
        let role = if standbys > 0 { Role::Standby } else { Role::Published };
        let missing = wanted.saturating_sub(holders.len());
        others.iter().take(missing).for_each(|local| local.set_holder(Some(role)));
        let unlisted =
            holders.iter().filter(|local| matches!(local.role(), Role::Standby | Role::Closed));
        let surplus = holders.len().saturating_sub(wanted);
        unlisted.take(surplus).for_each(|local| local.set_holder(None));
    }

    fn standbys(&self) -> usize {
        self.holders.standbys.load(Ordering::Relaxed).into()
    }
}

#[cfg(test)]
mod tests;
