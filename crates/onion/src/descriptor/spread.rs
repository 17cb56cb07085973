//! Distributes introduction points over descriptors. The points of one descriptor are a *set*.
//!
//! While all points fit into one descriptor, every HSDir gets the same one. Otherwise each HSDir
//! that clients ask gets a different descriptor. On the public network these are three HSDirs
//! (positions) in each of two replicas, so six descriptors of 16 points list 96 points in all. A
//! client asks one of these HSDirs at random, and chooses one of the points at random.
//!
//! | | position 1 | position 2 | position 3 | position 4 (a spare: clients do not ask it) |
//! |---|---|---|---|---|
//! | replica 1 | set 0 | set 1 | set 2 | a copy of set 5 |
//! | replica 2 | set 3 | set 4 | set 5 | a copy of set 3 |
//!
//! Points are dealt round-robin, separately for each replica, until its sets are full. Each pass
//! takes one point of every instance; an instance with half a share skips every second pass. So
//! * every instance appears in both replicas if one replica has room for a point of each instance,
//!   and in at least one set if all sets together have that room;
//! * clients choose instances in proportion to their shares, as far as they have enough points;
//! * the sets that an instance gets depend on its own number, and little on other instances: sets
//!   stay the same while the points do, and change a little when a few points change.
//!
//! No set names a point or a relay twice. C tor's client finds a point by its relay (`hs_client.c`,
//! `find_desc_intro_point_by_legacy_id`), so it uses only the first of two points at one relay.
//! Once the first point is gone, the client keeps retrying it and does not fetch a new descriptor,
//! since the second point never counts as failed. This module does no I/O, and knows nothing about
//! documents or HSDirs.

use std::sync::Arc;

/// One instance, with the points to distribute.
#[derive(Clone, Debug)]
pub(crate) struct InstancePoints<T> {
    pub(crate) instance: usize,
    pub(crate) points: Arc<Vec<T>>,
    /// The instance's relative weight. With 0, its points are used only if no instance with a share
    /// has points.
    pub(crate) share: u32,
}

/// The size and the number of the sets that clients can fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SetLayout {
    /// Replicas of a descriptor (`hsdir_n_replicas`).
    pub(crate) replicas: usize,
    /// How many HSDirs of each replica clients ask (`hsdir_spread_fetch`).
    pub(crate) asked: usize,
    pub(crate) points_max: usize,
    /// Whether sets may differ.
    pub(crate) may_differ: bool,
}

/// The sets, with the numbers of the points' instances.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Spread<T> {
    /// The different sets; none is empty, unless there are no points.
    pub(crate) sets: Vec<Vec<(usize, T)>>,
    /// How many positions of a replica have a set of their own; 0 if all HSDirs get one set.
    asked: usize,
}

impl<T> Spread<T> {
    /// Returns the index in `sets` for a position (from 1) of a replica (from 1).
    pub(crate) fn set_for(&self, replica: usize, position: usize) -> usize {
        let replicas = self.sets.len() / self.asked.max(1);
        if self.asked == 0 || replicas == 0 {
            return 0;
        }
        let replica = replica.saturating_sub(1);
        let position = position.saturating_sub(1);
        if position < self.asked {
            return (replica % replicas) * self.asked + position;
        }
        // Where the HSDirs of two replicas overlap on a ring of few relays, clients ask the first
        // replica's spare instead of the second replica's last HSDir.
        match replica + 1 < replicas {
            true if position == self.asked => (replica + 2) * self.asked - 1,
            _ => (replica % replicas) * self.asked + position % self.asked,
        }
    }
}

/// Distribute the points of the instances in `owners` over sets. `same_relay` returns whether two
/// points must not be in one set.
pub(crate) fn spread<T: Clone>(
    owners: &[InstancePoints<T>],
    layout: SetLayout,
    same_relay: impl Fn(&T, &T) -> bool,
) -> Spread<T> {
    let has_points = |owner: &&InstancePoints<T>| !owner.points.is_empty();
    let any_has_share = owners.iter().filter(has_points).any(|owner| owner.share > 0);
    let owners: Vec<&InstancePoints<T>> = owners
        .iter()
        .filter(has_points)
        .filter(|owner| owner.share > 0 || !any_has_share)
        .collect();
    let trimmed: Vec<InstancePoints<T>> = owners.iter().map(|owner| trim(owner, &owners)).collect();
    let point_count: usize = trimmed.iter().map(|owner| owner.points.len()).sum();
    let differ = layout.may_differ && layout.replicas * layout.asked > 1;
    if point_count <= layout.points_max || !differ {
        let trimmed: Vec<&InstancePoints<T>> = trimmed.iter().collect();
        let single = Replica::deal(&trimmed, 0, 0, 1, layout.points_max, &same_relay);
        return Spread { sets: single.sets, asked: 0 };
    }
    let sets = (0..layout.replicas).flat_map(|replica| {
        // Each replica begins with another instance, so that the places left over at the end go to
        // different instances.
        let first = owners.get(replica * owners.len() / layout.replicas);
        let first = first.map_or(0, |owner| owner.instance);
        Replica::deal(&owners, replica, first, layout.asked, layout.points_max, &same_relay).sets
    });
    Spread { sets: sets.collect(), asked: layout.asked }
}

/// Returns the points that an instance contributes when all instances share one set. Their number
/// is scaled by the ratio of its share to the largest share, and is at least one.
fn trim<T: Clone>(owner: &InstancePoints<T>, owners: &[&InstancePoints<T>]) -> InstancePoints<T> {
    let share_max = owners.iter().map(|owner| u64::from(owner.share)).max().unwrap_or(0);
    if u64::from(owner.share) == share_max {
        return owner.clone();
    }
    let count = (owner.points.len() as u64 * u64::from(owner.share)).div_ceil(share_max).max(1);
    let kept = usize::try_from(count).unwrap_or(usize::MAX);
    InstancePoints {
        points: Arc::new(owner.points.iter().take(kept).cloned().collect()),
        ..owner.clone()
    }
}

/// The sets of one replica, as they fill.
struct Replica<'relay, T> {
    sets: Vec<Vec<(usize, T)>>,
    /// The points of each set, as the instance's number and an index into that instance's points.
    dealt: Vec<Vec<(usize, usize)>>,
    points_max: usize,
    /// The replica's number, from 0. Each replica begins with different points of an instance.
    number: usize,
    /// Whether two points must not be in one set.
    same_relay: &'relay dyn Fn(&T, &T) -> bool,
}

/// An instance's progress in the dealing.
struct Contributor<'points, T> {
    owner: &'points InstancePoints<T>,
    /// How many of its points were dealt.
    given: usize,
    /// Grows by the instance's share in each pass. Dealing a point costs the largest share.
    credit: i64,
}

impl<'relay, T: Clone> Replica<'relay, T> {
    /// Deal points to the `count` sets of replica `number`, beginning with the first instance whose
    /// number is at least `first`.
    fn deal<'points>(
        owners: &[&'points InstancePoints<T>],
        number: usize,
        first: usize,
        count: usize,
        points_max: usize,
        same_relay: &'relay dyn Fn(&T, &T) -> bool,
    ) -> Replica<'relay, T> {
        let mut replica = Replica {
            sets: vec![Vec::new(); count],
            dealt: vec![Vec::new(); count],
            points_max,
            number,
            same_relay,
        };
        let begin = owners.iter().position(|owner| owner.instance >= first).unwrap_or(0);
        let order = owners[begin..].iter().chain(&owners[..begin]);
        let share_max = owners.iter().map(|owner| i64::from(owner.share)).max().unwrap_or(0).max(1);
        // In the first pass every instance has credit for one point.
        let contributor =
            |owner: &&'points InstancePoints<T>| Contributor { owner, given: 0, credit: share_max };
        let mut contributors: Vec<Contributor<'_, T>> = order.map(contributor).collect();
        while !contributors.is_empty() && replica.has_room() {
            // An instance that can place no further point is removed from the list.
            contributors.retain_mut(|contributor| {
                if contributor.credit < share_max {
                    contributor.credit += i64::from(contributor.owner.share.max(1));
                }
                match contributor.credit >= share_max {
                    true => {
                        contributor.credit -= share_max;
                        replica.place_next(contributor)
                    }
                    false => true,
                }
            });
        }
        replica
    }

    fn has_room(&self) -> bool {
        self.sets.iter().any(|set| set.len() < self.points_max)
    }

    /// Put one more point of an instance into a set: the search starts at the set given by the
    /// instance's number plus the number of points it has placed. Returns whether a set took a
    /// point.
    fn place_next(&mut self, contributor: &mut Contributor<'_, T>) -> bool {
        let Contributor { owner, given, .. } = contributor;
        let sets = self.sets.len();
        let points = owner.points.len();
        for try_set in 0..sets {
            let set = (owner.instance + *given + try_set) % sets;
            if self.sets[set].len() >= self.points_max {
                continue;
            }
            for try_point in 0..points {
                let index = (self.number + *given + *given / sets + try_point) % points;
                if self.accepts(set, owner, index) {
                    self.sets[set].push((owner.instance, owner.points[index].clone()));
                    self.dealt[set].push((owner.instance, index));
                    *given += 1;
                    return true;
                }
            }
        }
        false
    }

    /// Whether a set can take this point: the set has neither the point nor its relay.
    fn accepts(&self, set: usize, owner: &InstancePoints<T>, index: usize) -> bool {
        let point = &owner.points[index];
        !self.dealt[set].contains(&(owner.instance, index))
            && !self.sets[set].iter().any(|(_, other)| (self.same_relay)(other, point))
    }
}

#[cfg(test)]
mod tests;
