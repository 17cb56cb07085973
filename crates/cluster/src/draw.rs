//! Chooses the publisher at random. The Raft leader calls this module through [`crate::rotation`].
//!
//! The nodes whose introduction points are published are chosen separately, in
//! [`rustbalance_policy::roulette`].

use std::collections::BTreeSet;

use rand::CryptoRng;
use rand::seq::IndexedRandom as _;

use crate::command::MemberId;
use crate::state::{MemberRecord, State};

/// If at least this many members can publish, the leader does not choose itself. Then one crash
/// cannot take out both the leader and the publisher.
pub(crate) const MEMBERS_WITHOUT_LEADER: usize = 3;

/// Chooses one of the members in `able`, which are those that can publish, at random by weight.
/// Returns `None` if no member can publish.
///
/// The following members are excluded in this order, unless that would leave no candidate:
///
/// 1. members of weight 0;
/// 2. the `leader`, if three or more members can publish;
/// 3. the machine that was the last publisher.
pub(crate) fn draw(
    state: &State,
    able: &BTreeSet<MemberId>,
    leader: MemberId,
    rng: &mut dyn CryptoRng,
) -> Option<MemberId> {
    let mut candidates: Vec<(MemberId, &MemberRecord)> = state
        .members()
        .iter()
        .filter(|(id, _)| able.contains(id))
        .map(|(id, member)| (*id, member))
        .collect();
    let mut exclude = |is_excluded: &dyn Fn(&(MemberId, &MemberRecord)) -> bool| {
        if candidates.iter().any(|candidate| !is_excluded(candidate)) {
            candidates.retain(|candidate| !is_excluded(candidate));
        }
    };
    exclude(&|(_, member)| member.weight == 0);
    if able.len() >= MEMBERS_WITHOUT_LEADER {
        exclude(&|(id, _)| *id == leader);
    }
    exclude(&|(_, member)| Some(member.machine) == state.published_before());
    let chosen = candidates.choose_weighted(rng, |(_, member)| u32::from(member.weight.max(1)));
    chosen.ok().map(|(id, _)| *id)
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};
    use std::time::Duration;

    use rand::SeedableRng as _;
    use rand::rngs::StdRng;

    use super::draw;
    use crate::command::Command;
    use crate::rotation::{Rotation, Times};
    use crate::state::State;
    use crate::state::tests::{admit, apply, assign};

    /// A cluster of so many members, and their numbers.
    fn cluster(members: u8) -> (State, BTreeSet<u64>) {
        let mut state = State::default();
        let ids = (1..=u64::from(members)).zip(1..);
        let ids = ids.map(|(index, machine)| {
            apply(&mut state, index, &admit(machine));
            index
        });
        let ids = ids.collect();
        (state, ids)
    }

    /// How often each is drawn in so many draws, each of which is committed.
    fn draws(members: u8, count: u32) -> BTreeMap<u64, u32> {
        let (mut state, able) = cluster(members);
        let mut rng = StdRng::seed_from_u64(1);
        let (mut drawn, mut last) = (BTreeMap::new(), None);
        for index in 100..100 + u64::from(count) {
            let to = draw(&state, &able, 1, &mut rng).expect("all are able");
            assert!(members < 2 || Some(to) != last, "twice in a row");
            last = Some(to);
            *drawn.entry(to).or_default() += 1;
            let expect = state.publisher().map(|grant| grant.token);
            apply(&mut state, index, &assign(expect, to));
        }
        drawn
    }

    #[test]
    fn nobody_is_drawn_twice_in_a_row_and_the_leader_only_where_it_has_to_be() {
        assert_eq!(draws(1, 10), BTreeMap::from([(1, 10)]));
        assert_eq!(draws(2, 10), BTreeMap::from([(1, 5), (2, 5)]));
        let drawn = draws(5, 4000);
        assert!(!drawn.contains_key(&1), "the leader");
        assert!(drawn.len() == 4 && drawn.values().all(|count| (900..1100).contains(count)));
    }

    #[test]
    fn the_only_member_with_a_weight_keeps_the_permit_although_it_leads() {
        let mut state = State::default();
        for machine in 1..=3 {
            let mut admission = admit(machine);
            if let Command::Admit { weight, .. } = &mut admission {
                *weight = u16::from(machine == 1);
            }
            apply(&mut state, machine.into(), &admission);
        }
        apply(&mut state, 4, &assign(None, 1));
        let (able, mut rng) = (BTreeSet::from([1, 2, 3]), StdRng::seed_from_u64(1));
        assert_eq!(draw(&state, &able, 1, &mut rng), Some(1));
        let times = Times { lease: Duration::MAX, rotation: Duration::MAX };
        let members = (&able, &BTreeSet::new());
        assert!(
            Rotation::new(times).decide(Duration::ZERO, &state, members, 1, &mut rng).is_none()
        );
    }

    #[test]
    fn who_is_not_able_is_not_drawn() {
        let (state, _) = cluster(4);
        let mut rng = StdRng::seed_from_u64(2);
        assert_eq!(draw(&state, &BTreeSet::new(), 1, &mut rng), None);
        assert_eq!(draw(&state, &BTreeSet::from([3]), 3, &mut rng), Some(3));
        assert_eq!(draw(&state, &BTreeSet::from([9]), 1, &mut rng), None, "it is no member");
    }
}
