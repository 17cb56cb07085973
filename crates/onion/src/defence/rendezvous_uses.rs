//! Whether clients name a rendezvous point more often than its consensus weight explains. An
//! attacker names its own relay again and again, to see which relays extend circuits to it.

use std::collections::HashMap;
use std::time::SystemTime;

use tor_linkspec::HasRelayIds;
use tor_llcrypto::pk::rsa::RsaIdentity;
use tor_netdir::{NetDir, Relay, RelayWeight, WeightRole};

use crate::limits;

/// Clients choose the point as a middle relay, or take a circuit to an exit that they had built.
const ROLES: [WeightRole; 2] = [WeightRole::Middle, WeightRole::Exit];

/// How often each point was named.
#[derive(Debug, Default)]
pub(super) struct RendezvousUses {
    /// By relay; `None` stands for all that the consensus does not list.
    by_relay: HashMap<Option<RsaIdentity>, u32>,
    /// Their sum.
    all: u32,
    /// The consensus of this time has these total weights for [`ROLES`].
    weights: Option<(SystemTime, [RelayWeight; 2])>,
}

impl RendezvousUses {
    /// Count a use; returns whether the point has more than `ratio` times its share of the uses.
    pub(super) fn note(&mut self, netdir: &NetDir, point: &impl HasRelayIds, ratio: u32) -> bool {
        if self.all >= limits::RENDEZVOUS_USES_HALVED_AT {
            self.by_relay.values_mut().for_each(|uses| *uses /= 2);
            self.by_relay.retain(|_, uses| *uses > 0);
            self.all = self.by_relay.values().sum();
        }
        let relay = netdir.by_ids(point);
        let uses = self.by_relay.entry(relay.as_ref().map(|relay| *relay.rsa_id())).or_default();
        *uses += 1;
        self.all += 1;
        let uses = *uses;
        if self.all < limits::RENDEZVOUS_USES_MIN || uses < limits::RENDEZVOUS_POINT_USES_MIN {
            return false;
        }
        let share = relay.map_or(limits::RENDEZVOUS_UNLISTED_SHARE, |one| self.share(netdir, &one));
        f64::from(uses) > f64::from(self.all) * share * f64::from(ratio)
    }

    /// The probability that an honest client chooses this relay, at most.
    fn share(&mut self, netdir: &NetDir, relay: &Relay<'_>) -> f64 {
        let consensus = netdir.lifetime().valid_after();
        let known = self.weights.filter(|(of, _)| *of == consensus).map(|(_, totals)| totals);
        let totals = known.unwrap_or_else(|| ROLES.map(|role| netdir.total_weight(role, |_| true)));
        self.weights = Some((consensus, totals));
        let share = |(role, total)| netdir.relay_weight(relay, role).checked_div(total);
        ROLES.into_iter().zip(totals).filter_map(share).fold(0.0, f64::max)
    }
}

#[cfg(test)]
mod tests {
    use tor_linkspec::RelayIds;
    use tor_netdir::WeightRole;
    use tor_netdir::testnet::construct_netdir;

    use super::RendezvousUses;

    #[test]
    fn only_a_point_far_above_its_weight_is_overused_and_old_uses_fade() {
        let netdir = construct_netdir().unwrap_if_sufficient().expect("it has all it needs");
        let mut uses = RendezvousUses::default();
        let honest = |uses: &mut RendezvousUses, clients| {
            let pick = || netdir.pick_relay(&mut rand::rng(), WeightRole::Middle, |_| true);
            (0..clients).filter(|_| uses.note(&netdir, &pick().expect("a relay"), 5)).count()
        };
        let unlisted = |number: u8| {
            RelayIds::builder().rsa_identity([number | 0x80; 20].into()).build().expect("an id")
        };
        // 99 uses of a point are too few, whatever their share; unlisted relays count as one.
        assert_eq!(honest(&mut uses, 901), 0);
        assert!((0..99).all(|number| !uses.note(&netdir, &unlisted(number), 5)));
        assert!(uses.note(&netdir, &unlisted(100), 5));
        let own = netdir.relays().next().expect("it has relays");
        let found = (0..3000).filter(|_| uses.note(&netdir, &own, 5)).count();
        assert!((2500..3000).contains(&found), "{found}");
        honest(&mut uses, 200_000);
        assert_eq!(honest(&mut uses, 20_000), 0);
        assert!(!uses.note(&netdir, &own, 5) && uses.all <= 20_000);
    }
}
