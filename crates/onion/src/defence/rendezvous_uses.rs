//! Detects a rendezvous point that clients choose more often than its consensus weight explains. An
//! attacker asks for a rendezvous at its own relay again and again, to see which relays extend our
//! circuits to that relay. `Defence` records each client's choice here.

use std::collections::HashMap;
use std::time::SystemTime;

use tor_linkspec::HasRelayIds;
use tor_llcrypto::pk::rsa::RsaIdentity;
use tor_netdir::{NetDir, Relay, RelayWeight, WeightRole};

use crate::limits;

/// The roles by whose weights an honest client chooses a rendezvous point: it picks a middle relay,
/// or reuses a circuit that it had built to an exit.
const ROLES: [WeightRole; 2] = [WeightRole::Middle, WeightRole::Exit];

/// How often clients have chosen each rendezvous point.
#[derive(Debug, Default)]
pub(super) struct RendezvousUses {
    /// The uses of each relay. All relays that the consensus does not list share the key `None`.
    by_relay: HashMap<Option<RsaIdentity>, u32>,
    /// The sum of the uses in `by_relay`.
    total: u32,
    /// A cache: the `valid-after` time of a consensus, and its total weight for each of [`ROLES`].
    weights: Option<(SystemTime, [RelayWeight; 2])>,
}

impl RendezvousUses {
    /// Counts one use of `point`. Returns whether the point is overused: it was chosen more than
    /// `ratio` times as often as its weight explains.
    pub(super) fn note(&mut self, netdir: &NetDir, point: &impl HasRelayIds, ratio: u32) -> bool {
        if self.total >= limits::RENDEZVOUS_USES_HALVED_AT {
            self.by_relay.values_mut().for_each(|uses| *uses /= 2);
            self.by_relay.retain(|_, uses| *uses > 0);
            self.total = self.by_relay.values().sum();
        }
        let relay = netdir.by_ids(point);
        let uses = self.by_relay.entry(relay.as_ref().map(|relay| *relay.rsa_id())).or_default();
        *uses += 1;
        self.total += 1;
        let uses = *uses;
        if self.total < limits::RENDEZVOUS_USES_MIN || uses < limits::RENDEZVOUS_POINT_USES_MIN {
            return false;
        }
        let share = match relay {
            Some(relay) => self.expected_share(netdir, &relay),
            None => limits::RENDEZVOUS_UNLISTED_SHARE,
        };
        f64::from(uses) > f64::from(self.total) * share * f64::from(ratio)
    }

    /// Returns an upper bound on the probability that an honest client chooses this relay.
    fn expected_share(&mut self, netdir: &NetDir, relay: &Relay<'_>) -> f64 {
        let valid_after = netdir.lifetime().valid_after();
        let cached =
            self.weights.filter(|(time, _)| *time == valid_after).map(|(_, totals)| totals);
        let totals =
            cached.unwrap_or_else(|| ROLES.map(|role| netdir.total_weight(role, |_| true)));
        self.weights = Some((valid_after, totals));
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
        // A weighted draw is slow, so longer runs repeat these.
        let pick = |_| netdir.pick_relay(&mut rand::rng(), WeightRole::Middle, |_| true);
        let points: Vec<_> =
            (0..20_000).map(pick).collect::<Option<_>>().expect("the test network has relays");
        let honest = |uses: &mut RendezvousUses, clients| {
            let chosen = points.iter().cycle().take(clients);
            chosen.filter(|point| uses.note(&netdir, *point, 5)).count()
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
        assert!(!uses.note(&netdir, &own, 5) && uses.total <= 20_000);
    }
}
