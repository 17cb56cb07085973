//! Distributes the introduction points of a service's instances over descriptors, for the
//! publisher. The points of one descriptor are a *set*. An instance's *share* is its relative
//! weight: the part of the clients that it should get.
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
//! takes one point of every instance that has the largest share; an instance with half that share
//! skips every second pass. One point may be dealt to several sets. As a result:
//! * every instance appears in both replicas if one replica has room for a point of each instance,
//!   and in at least one set if all sets together have that room;
//! * clients choose instances in proportion to their shares, as far as they have enough points;
//! * which sets list an instance depends on its own number, and little on other instances. So the
//!   sets stay the same while the points do, and change little when a few points change.
//!
//! No set lists a point or a relay twice. C tor's client finds a point by its relay (`hs_client.c`,
//! `find_desc_intro_point_by_legacy_id`), so it uses only the first of two points at one relay.
//! Once the first point is gone, the client keeps retrying it and does not fetch a new descriptor,
//! since the second point never counts as failed. This module does no I/O, and knows nothing about
//! documents or HSDirs.

use std::sync::Arc;

/// One instance, with the points to distribute.
#[derive(Clone, Debug)]
pub(crate) struct InstancePoints<T> {
    /// The instance's number.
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
    /// The maximum number of points in one set.
    pub(crate) points_max: usize,
    /// Whether different HSDirs may get different sets.
    pub(crate) may_differ: bool,
}

/// The result of a distribution: the sets, in which each point has the number of its instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Spread<T> {
    /// The distinct sets. A set is empty only if there are no points at all.
    pub(crate) sets: Vec<Vec<(usize, T)>>,
    /// How many positions of a replica have a set of their own; 0 if all HSDirs get one set.
    sets_per_replica: usize,
}

impl<T> Spread<T> {
    /// Returns the index in `sets` of the set for the HSDir at `position` of `replica`. Both
    /// numbers count from 1.
    pub(crate) fn set_for(&self, replica: usize, position: usize) -> usize {
        let replicas = self.sets.len() / self.sets_per_replica.max(1);
        if self.sets_per_replica == 0 || replicas == 0 {
            return 0;
        }
        let replica = replica.saturating_sub(1);
        let position = position.saturating_sub(1);
        if position < self.sets_per_replica {
            return (replica % replicas) * self.sets_per_replica + position;
        }
        // This HSDir is a spare. On a ring of few relays the HSDirs of two replicas can overlap,
        // and clients then ask the first replica's spare instead of the second replica's last
        // HSDir. So that spare gets a copy of the second replica's last set.
        if replica + 1 < replicas && position == self.sets_per_replica {
            (replica + 2) * self.sets_per_replica - 1
        } else {
            (replica % replicas) * self.sets_per_replica + position % self.sets_per_replica
        }
    }
}

/// Distributes points over sets. `owners` are the instances, each with its points. `same_relay`
/// returns whether two points are at the same relay, and so must not be in one set.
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
    let trimmed: Vec<InstancePoints<T>> =
        owners.iter().map(|owner| trim_to_share(owner, &owners)).collect();
    let point_count: usize = trimmed.iter().map(|owner| owner.points.len()).sum();
    let may_differ = layout.may_differ && layout.replicas * layout.asked > 1;
    if point_count <= layout.points_max || !may_differ {
        let trimmed: Vec<&InstancePoints<T>> = trimmed.iter().collect();
        let single = Replica::deal(&trimmed, 0, 0, 1, layout.points_max, &same_relay);
        return Spread { sets: single.sets, sets_per_replica: 0 };
    }
    let sets = (0..layout.replicas).flat_map(|replica| {
        // Each replica starts dealing at a different instance. So if the last pass has no room for
        // every instance, the replicas favour different instances.
        let first_owner = owners.get(replica * owners.len() / layout.replicas);
        let first = first_owner.map_or(0, |owner| owner.instance);
        Replica::deal(&owners, replica, first, layout.asked, layout.points_max, &same_relay).sets
    });
    Spread { sets: sets.collect(), sets_per_replica: layout.asked }
}

/// Returns the points that an instance contributes when all instances share one set. Their number
/// is scaled by the ratio of its share to the largest share, and is at least one.
fn trim_to_share<T: Clone>(
    owner: &InstancePoints<T>,
    owners: &[&InstancePoints<T>],
) -> InstancePoints<T> {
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

/// The sets of one replica, while points are dealt to them.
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

/// The state of one instance while its points are dealt to a replica.
struct Contributor<'points, T> {
    owner: &'points InstancePoints<T>,
    /// How many of its points were dealt.
    dealt_count: usize,
    /// The instance's credit in the weighted round-robin. It grows by the instance's share in each
    /// pass. Dealing one point costs as much credit as the largest share of any instance.
    credit: i64,
}

impl<'relay, T: Clone> Replica<'relay, T> {
    /// Deals points to the `set_count` sets of the replica with this `number`. Dealing begins with
    /// the first instance whose number is at least `first_instance`.
    fn deal<'points>(
        owners: &[&'points InstancePoints<T>],
        number: usize,
        first_instance: usize,
        set_count: usize,
        points_max: usize,
        same_relay: &'relay dyn Fn(&T, &T) -> bool,
    ) -> Replica<'relay, T> {
        let mut replica = Replica {
            sets: vec![Vec::new(); set_count],
            dealt: vec![Vec::new(); set_count],
            points_max,
            number,
            same_relay,
        };
        let begin = owners.iter().position(|owner| owner.instance >= first_instance).unwrap_or(0);
        let order = owners[begin..].iter().chain(&owners[..begin]);
        let share_max = owners.iter().map(|owner| i64::from(owner.share)).max().unwrap_or(0).max(1);
        // In the first pass every instance has credit for one point.
        let contributor = |owner: &&'points InstancePoints<T>| Contributor {
            owner,
            dealt_count: 0,
            credit: share_max,
        };
        let mut contributors: Vec<Contributor<'_, T>> = order.map(contributor).collect();
        while !contributors.is_empty() && replica.has_room() {
            // An instance that can place no further point is removed from the list.
            contributors.retain_mut(|contributor| {
                // The initial credit pays for the first pass; each later pass adds the share.
                if contributor.credit < share_max {
                    contributor.credit += i64::from(contributor.owner.share.max(1));
                }
                if contributor.credit < share_max {
                    return true;
                }
                contributor.credit -= share_max;
                replica.place_next(contributor)
            });
        }
        replica
    }

    fn has_room(&self) -> bool {
        self.sets.iter().any(|set| set.len() < self.points_max)
    }

    /// Puts one more point of an instance into a set, and returns whether a set took one. The
    /// search for a set starts at an index that rotates: the instance's number plus the number of
    /// points that it has placed.
    fn place_next(&mut self, contributor: &mut Contributor<'_, T>) -> bool {
        let Contributor { owner, dealt_count, .. } = contributor;
        let sets = self.sets.len();
        let points = owner.points.len();
        for set_offset in 0..sets {
            let set = (owner.instance + *dealt_count + set_offset) % sets;
            if self.sets[set].len() >= self.points_max {
                continue;
            }
            for point_offset in 0..points {
                // `dealt_count / sets` shifts the choice by one point after each round of the sets.
                // Otherwise a set could be offered the same point in every round.
                let index =
                    (self.number + *dealt_count + *dealt_count / sets + point_offset) % points;
                if self.accepts(set, owner, index) {
                    self.sets[set].push((owner.instance, owner.points[index].clone()));
                    self.dealt[set].push((owner.instance, index));
                    *dealt_count += 1;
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
