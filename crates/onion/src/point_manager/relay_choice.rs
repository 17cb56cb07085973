//! Chooses relays for the introduction points of one instance. Each chosen relay is reserved, so
//! that the service's other instances avoid it.
//!
//! A relay carries at most one point of a service, counting the points of external instances (those
//! outside this process) too. If the directory has no free relay left, as in a network of few
//! relays, a relay may carry one point of each instance. Even then no descriptor lists a relay
//! twice.
//!
//! Two nodes of a cluster may choose the same relay before they learn of each other's points. One
//! of the nodes then chooses another relay.

use std::sync::Arc;

use futures::StreamExt as _;
use rustbalance_types::sync::Mutex;
use tor_linkspec::{HasRelayIds as _, OwnedCircTarget, RelayIds};
use tor_netdir::{NetDir, NetDirProvider, Relay, Timeliness};
use tor_relay_selection::{RelayExclusion, RelaySelector, RelayUsage};

use crate::descriptor::relay_of;
use crate::instance_table::InstanceTable;
use crate::point_manager::reservations::RelayReservations;

/// The relays that one instance has reserved. A replaced point that is still open for older
/// descriptors has no reservation.
pub(super) struct Relays {
    table: Arc<InstanceTable>,
    /// The reservations of all the service's instances in this process.
    reservations: Arc<RelayReservations>,
    /// The relays that are reserved for this instance.
    reserved: Mutex<Vec<RelayIds>>,
}

/// A relay that is reserved for a point, until this is dropped.
pub(super) struct ReservedRelay {
    relays: Arc<Relays>,
    pub(super) ids: RelayIds,
}

impl Drop for ReservedRelay {
    fn drop(&mut self) {
        self.relays.reservations.release(&self.ids);
        self.relays.reserved.lock().retain(|relay| *relay != self.ids);
    }
}

impl Relays {
    pub(super) fn new(
        table: &Arc<InstanceTable>,
        reservations: &Arc<RelayReservations>,
    ) -> Arc<Relays> {
        let table = Arc::clone(table);
        let reservations = Arc::clone(reservations);
        Arc::new(Relays { table, reservations, reserved: Mutex::default() })
    }

    /// Reserve a random relay for a point; `None` when every suitable relay already carries a point
    /// of this instance, or when another core has just reserved the chosen relay.
    pub(super) fn reserve(self: &Arc<Self>, netdir: &NetDir) -> Option<ReservedRelay> {
        let own_relays = self.reserved.lock().clone();
        let (relay, may_share) = match self.select_free(netdir) {
            Some(relay) => (relay, false),
            None => (select(netdir, &own_relays)?, true),
        };
        self.reserve_relay(RelayIds::from_relay_ids(&relay), may_share)
    }

    /// Reserve this relay; `None` if it already carries a point and `may_share` is false.
    pub(super) fn reserve_relay(
        self: &Arc<Self>,
        ids: RelayIds,
        may_share: bool,
    ) -> Option<ReservedRelay> {
        if !self.reservations.reserve(&ids, may_share) {
            return None;
        }
        self.reserved.lock().push(ids.clone());
        Some(ReservedRelay { relays: Arc::clone(self), ids })
    }

    /// Returns a random relay that has no point of the service, from a local or an external
    /// instance.
    pub(super) fn select_free(&self, netdir: &NetDir) -> Option<OwnedCircTarget> {
        let mut taken = self.reservations.relays();
        // Avoid the relays of stored points that this process is about to establish again.
        taken.extend(self.table.point_store().unclaimed_relays());
        for external in self.table.external_instances().iter() {
            taken.extend(external.points().iter().filter_map(relay_of));
        }
        select(netdir, &taken)
    }
}

/// Whether `relay` may keep a point. The loss of the flag Fast or Stable is no reason to leave it,
/// because an attacker could cause that by loading the relay.
pub(super) fn may_keep_point(relay: &Relay<'_>) -> bool {
    !relay.rs().is_flagged_middle_only()
}

/// Wait until the consensus does not list `relay`, or gives it the flag MiddleOnly. A listed relay
/// counts as usable while its microdescriptor is missing.
pub(super) async fn wait_until_unusable(directory: &dyn NetDirProvider, relay: &OwnedCircTarget) {
    let mut events = directory.events();
    let is_unusable = |netdir: Arc<NetDir>| {
        netdir.ids_listed(relay) == Some(false)
            || netdir.by_ids(relay).is_some_and(|listed| !may_keep_point(&listed))
    };
    while !directory.netdir(Timeliness::Timely).is_ok_and(is_unusable) {
        if events.next().await.is_none() {
            return std::future::pending().await;
        }
    }
}

/// Select a relay for an introduction point, excluding the relays in `taken`.
fn select(netdir: &NetDir, taken: &[RelayIds]) -> Option<OwnedCircTarget> {
    let exclusion = RelayExclusion::exclude_identities(
        taken.iter().flat_map(|ids| ids.identities().map(|id| id.to_owned())).collect(),
    );
    let selector = RelaySelector::new(RelayUsage::new_intro_point(), exclusion);
    let (relay, _) = selector.select_relay(&mut rand::rng(), netdir);
    relay.map(|relay| OwnedCircTarget::from_circ_target(&relay))
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::sync::Arc;

    use futures::FutureExt as _;
    use tor_linkspec::{OwnedCircTarget, RelayIds};
    use tor_llcrypto::pk::rsa::RsaIdentity;
    use tor_netdir::NetDir;
    use tor_netdir::testnet::{construct_custom_netdir, construct_netdir};
    use tor_netdir::testprovider::TestNetDirProvider;
    use tor_netdoc::types::relay_flags::RelayFlag;

    use super::{Relays, ReservedRelay, wait_until_unusable};
    use crate::Service;
    use crate::service::tests::service;

    /// A directory of forty relays.
    fn netdir() -> NetDir {
        let netdir = construct_netdir().unwrap_if_sufficient();
        netdir.unwrap_or_else(|_| panic!("it has all it needs"))
    }

    /// The relays of a further instance.
    fn relays_of(service: &Service) -> Arc<Relays> {
        Relays::new(&service.table, &service.reservations)
    }

    /// Reserve relays until there is none.
    fn reserve_all(relays: &Arc<Relays>, netdir: &NetDir) -> Vec<ReservedRelay> {
        std::iter::from_fn(|| relays.reserve(netdir)).collect()
    }

    /// How many different relays these are.
    fn different<'a>(reserved: impl IntoIterator<Item = &'a ReservedRelay>) -> usize {
        reserved.into_iter().map(|relay| relay.ids.clone()).collect::<HashSet<RelayIds>>().len()
    }

    #[test]
    fn two_instances_have_different_relays_while_there_are_enough() {
        let (service, netdir) = (service(2), netdir());
        let (first, second) = (relays_of(&service), relays_of(&service));
        let reserved: Vec<ReservedRelay> = (0..10)
            .flat_map(|_| [&first, &second])
            .map(|relays| relays.reserve(&netdir).expect("there are enough"))
            .collect();
        assert_eq!(different(&reserved), 20);
        assert_eq!(service.reservations.relays().len(), 20);
    }

    #[test]
    fn where_there_are_too_few_an_instance_shares_with_others_and_never_with_itself() {
        let (service, netdir) = (service(2), netdir());
        let (first, second) = (relays_of(&service), relays_of(&service));
        let of_first = reserve_all(&first, &netdir);
        let of_second = reserve_all(&second, &netdir);
        assert!(!of_first.is_empty());
        assert_eq!((different(&of_first), different(&of_second)), (of_first.len(), of_first.len()));
        assert_eq!(of_second.len(), of_first.len());
        assert_eq!(different(of_first.iter().chain(&of_second)), of_first.len());
        // A shared relay stays reserved until both instances have released it.
        drop(of_first);
        assert_eq!(service.reservations.relays().len(), of_second.len());
        assert!(second.reserve(&netdir).is_none());
    }

    #[test]
    fn a_relay_is_left_when_the_consensus_drops_it_and_not_for_a_missing_microdescriptor() {
        let whole = netdir();
        let relay = whole.by_id(&RsaIdentity::from([25; 20])).expect("it is listed");
        let (relay, directory) =
            (OwnedCircTarget::from_circ_target(&relay), TestNetDirProvider::new());
        let mut left = Box::pin(wait_until_unusable(&directory, &relay));
        assert!(left.as_mut().now_or_never().is_none(), "there is no directory");
        for (omit_md, omit_rs) in [(false, false), (true, false), (true, true)] {
            let next = construct_custom_netdir(|number, node, _| {
                (node.omit_md, node.omit_rs) = (omit_md && number == 25, omit_rs && number == 25);
            });
            let next = next.expect("it can be built").unwrap_if_sufficient();
            let next = next.unwrap_or_else(|_| panic!("it has all it needs"));
            futures::executor::block_on(directory.set_netdir_and_notify(next));
            assert_eq!(left.as_mut().now_or_never().is_some(), omit_rs);
        }
    }

    #[test]
    fn a_relay_is_left_when_it_becomes_middle_only_and_not_when_it_loses_other_flags() {
        let whole = netdir();
        let relay = whole.by_id(&RsaIdentity::from([25; 20])).expect("it is listed");
        let relay = OwnedCircTarget::from_circ_target(&relay);
        let directory = TestNetDirProvider::new();
        let mut left = Box::pin(wait_until_unusable(&directory, &relay));
        for (flag, is_left) in [(RelayFlag::V2Dir, false), (RelayFlag::MiddleOnly, true)] {
            let next = construct_custom_netdir(|number, node, _| {
                if number == 25 {
                    node.rs.set_flags(RelayFlag::Running | RelayFlag::Valid | flag);
                }
            });
            let next = next.expect("it can be built").unwrap_if_sufficient();
            let next = next.unwrap_or_else(|_| panic!("it has all it needs"));
            assert!(left.as_mut().now_or_never().is_none());
            futures::executor::block_on(directory.set_netdir_and_notify(next));
            assert_eq!(left.as_mut().now_or_never().is_some(), is_left);
        }
    }

    #[test]
    fn a_relay_is_given_back_when_its_point_has_ended() {
        let (service, netdir) = (service(1), netdir());
        let relays = relays_of(&service);
        let mut reserved = reserve_all(&relays, &netdir);
        let freed = reserved.pop().map(|last| last.ids.clone());
        let again = relays.reserve(&netdir).map(|again| again.ids.clone());
        assert!(again.is_some());
        assert_eq!(again, freed);
        drop(reserved);
        assert!(service.reservations.relays().is_empty());
        assert!(relays.reserved.lock().is_empty());
    }
}
