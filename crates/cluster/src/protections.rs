//! Decides what descriptors contain when a cluster's nodes protect an onion address differently.
//! The *protections* are anonymity, client authorization and proof of work.
//!
//! * Descriptors have every protection that any node has, even if that node is absent now.
//! * The best protected node that takes clients sets the standard; if no node takes clients, the
//!   best protected node with points does. Among those nodes, anonymity counts most, then client
//!   authorization, then proof of work.
//! * Descriptors omit the points of nodes below that standard. They never mix anonymous points with
//!   those of single onion mode.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The protections of a node, by onion address.
pub(crate) type ServiceProtections = BTreeMap<String, Protections>;

/// The protections that a node enforces for one onion address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Protections {
    /// Whether the service is anonymous: the node is not in single onion mode.
    pub anonymity: bool,
    /// Whether the service requires client authorization (`[service.clients]`).
    pub authorization: bool,
    /// Whether the service has proof of work (`[service.pow]`).
    pub pow: bool,
    /// Whether the node's build can write proof-of-work parameters into a descriptor. This does not
    /// depend on the node's own `[service.pow]`.
    pub writes_puzzles: bool,
}

/// Whether a node offers introduction points. The variants are ordered from least to most useful.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PointSupply {
    /// The node has no points, or does not answer.
    None,
    /// The node has points, but its share of the published points is zero: it takes no clients.
    WithoutShare,
    /// The node has points and a share of the published points: it takes clients.
    WithShare,
}

/// One node of a [`Comparison`].
#[derive(Clone, Debug)]
pub struct ComparedNode {
    /// The operator's name for the node.
    pub name: String,
    /// The protections that the node reported last; `None` if it has reported none.
    pub protections: Option<Protections>,
    /// Whether the node offers introduction points.
    pub supply: PointSupply,
}

/// The protections of all nodes of a cluster, for one onion address.
#[derive(Clone, Debug)]
pub struct Comparison(pub Vec<ComparedNode>);

impl Protections {
    /// The protections as a sort key, the most important first.
    fn rank(self) -> [bool; 3] {
        [self.anonymity, self.authorization, self.pow]
    }
}

/// Whether a node with the protections `own` can build descriptors that have every protection in
/// `required`. If an address is missing from `own`, the node has not reported its protections for
/// that address. The node then qualifies only if neither proof of work nor client authorization is
/// required there.
pub(crate) fn can_publish(own: &ServiceProtections, required: &ServiceProtections) -> bool {
    required.iter().all(|(onion, required)| match own.get(onion) {
        Some(own) => own.writes_puzzles || !required.pow,
        None => !required.pow && !required.authorization,
    })
}

impl Comparison {
    /// Returns the nodes that have reported their protections, each with those protections.
    fn reported(&self) -> impl Iterator<Item = (&ComparedNode, Protections)> {
        self.0.iter().filter_map(|node| Some((node, node.protections?)))
    }

    /// Whether any node has proof of work.
    pub fn requires_pow(&self) -> bool {
        self.reported().any(|(_, protections)| protections.pow)
    }

    /// Whether any node has client authorization. Returns `None` if that is unknown, because some
    /// node has not reported and none of the others has it.
    pub fn requires_authorization(&self) -> Option<bool> {
        let is_required = self.reported().any(|(_, protections)| protections.authorization);
        (is_required || self.reported().count() == self.0.len()).then_some(is_required)
    }

    /// Returns the protections of the nodes whose points the descriptors list, or `None` if no
    /// reporting node has points.
    pub fn published(&self) -> Option<Protections> {
        let with_points = self.reported().filter(|(node, _)| node.supply != PointSupply::None);
        let best = with_points.max_by_key(|(node, protections)| (node.supply, protections.rank()));
        best.map(|(_, protections)| protections)
    }

    /// Whether the points of a node with these protections are left out of the descriptors.
    pub fn is_left_out(&self, protections: Option<Protections>) -> bool {
        protections.zip(self.published()).is_some_and(|(own, published)| {
            // A descriptor states single onion mode for all its points, or for none.
            own.rank() < published.rank() || own.anonymity != published.anonymity
        })
    }

    /// Describes what a node with these `protections` lacks compared with the other nodes, and
    /// whether its points are published. Returns `None` if it lacks nothing.
    ///
    /// The text is meant to follow the node's name, as in "is in single onion mode while ...".
    pub fn shortfall(&self, protections: Protections) -> Option<String> {
        // In the order of `Protections::rank`.
        let wordings = [
            ("is in single onion mode", "is not"),
            ("lacks [service.clients]", "has it"),
            ("lacks [service.pow]", "has it"),
        ];
        let mut clauses = Vec::new();
        for (index, (lacks, has)) in wordings.into_iter().enumerate() {
            if !protections.rank()[index]
                && let Some((node, _)) = self.reported().find(|(_, theirs)| theirs.rank()[index])
            {
                clauses.push(format!("{lacks} while {} {has}", node.name));
            }
        }
        let points = if self.is_left_out(Some(protections)) {
            "so its introduction points are left out"
        } else {
            "but its introduction points are published, as no better protected node serves"
        };
        (!clauses.is_empty()).then(|| format!("{}, {points}", clauses.join(" and ")))
    }

    /// Returns a sentence for each node that lacks a protection of another node, or `None` if the
    /// nodes do not differ.
    pub fn difference(&self) -> Option<String> {
        let sentence = |(node, protections): (&ComparedNode, Protections)| {
            Some(format!("{} {}", node.name, self.shortfall(protections)?))
        };
        let sentences: Vec<String> = self.reported().filter_map(sentence).collect();
        (!sentences.is_empty()).then(|| sentences.join("; "))
    }
}

#[cfg(test)]
mod tests {
    use super::{ComparedNode, Comparison, PointSupply, Protections, can_publish};

    const PLAIN: Protections =
        Protections { anonymity: true, authorization: false, pow: false, writes_puzzles: true };
    const POW: Protections = Protections { pow: true, ..PLAIN };
    const PRIVATE: Protections = Protections { authorization: true, ..PLAIN };
    const SINGLE: Protections = Protections { anonymity: false, ..PLAIN };

    /// Nodes with the names `a`, `b` and so on.
    fn compare(nodes: &[(Option<Protections>, PointSupply)]) -> Comparison {
        let node = |(name, &(protections, supply)): (char, &(_, _))| ComparedNode {
            name: name.to_string(),
            protections,
            supply,
        };
        Comparison(('a'..).zip(nodes).map(node).collect())
    }

    #[test]
    fn of_any_three_nodes_one_that_serves_is_published_and_modes_are_not_mixed() {
        let kinds = (0..8).map(|bits| Protections {
            anonymity: bits & 1 != 0,
            authorization: bits & 2 != 0,
            pow: bits & 4 != 0,
            ..PLAIN
        });
        let supplies = [PointSupply::None, PointSupply::WithoutShare, PointSupply::WithShare];
        let cases: Vec<_> =
            kinds.flat_map(|kind| supplies.map(|supply| (Some(kind), supply))).collect();
        for number in 0..cases.len().pow(3) {
            let nodes = [0, 1, 2].map(|digit| cases[number / cases.len().pow(digit) % cases.len()]);
            let comparison = compare(&nodes);
            let listed = nodes.iter().filter(|(protections, supply)| {
                *supply != PointSupply::None && !comparison.is_left_out(*protections)
            });
            let best = nodes.iter().map(|(_, supply)| *supply).max();
            let best = best.filter(|supply| *supply != PointSupply::None);
            assert_eq!(listed.clone().map(|(_, supply)| *supply).max(), best, "{nodes:?}");
            let mode = comparison.published().map(|published| published.anonymity);
            assert!(listed.clone().all(|(own, _)| own.map(|own| own.anonymity) == mode));
            let are_alike = nodes.iter().all(|(own, _)| *own == nodes[0].0);
            assert_eq!(comparison.difference().is_none(), are_alike, "{nodes:?}");
        }
    }

    #[test]
    fn a_node_that_lacks_a_protection_is_left_out_while_a_better_one_serves() {
        for (better, worse, words) in [
            (POW, PLAIN, "b lacks [service.pow] while a has it"),
            (PRIVATE, PLAIN, "b lacks [service.clients] while a has it"),
            (PLAIN, SINGLE, "b is in single onion mode while a is not"),
        ] {
            for (supply, is_left_out) in
                [(PointSupply::WithShare, true), (PointSupply::None, false)]
            {
                let both =
                    compare(&[(Some(better), supply), (Some(worse), PointSupply::WithShare)]);
                assert_eq!(both.is_left_out(Some(worse)), is_left_out, "{words}");
                assert_eq!(both.requires_pow(), better.pow);
                assert_eq!(both.requires_authorization(), Some(better.authorization));
                let difference = both.difference().expect("the nodes differ");
                assert!(difference.starts_with(words), "{difference}");
                assert_eq!(difference.ends_with("left out"), is_left_out, "{difference}");
            }
        }
    }

    #[test]
    fn a_node_that_has_not_reported_leaves_protected_descriptors_to_others() {
        let both = compare(&[(Some(POW), PointSupply::WithShare), (None, PointSupply::WithShare)]);
        assert!(!both.is_left_out(None) && both.difference().is_none());
        assert_eq!(both.requires_authorization(), None);
        let of = |protections| [("a.onion".to_owned(), protections)].into();
        let without_feature = of(Protections { writes_puzzles: false, ..PLAIN });
        let nodes = [of(PLAIN), without_feature, [].into()];
        let able = |required| nodes.each_ref().map(|own| can_publish(own, &of(required)));
        assert_eq!(able(PLAIN), [true, true, true]);
        assert_eq!(able(PRIVATE), [true, true, false]);
        assert_eq!(able(POW), [true, false, false]);
    }
}
