//! Checks that a joining machine has configured the same services as the cluster. The member that
//! answers the request to join calls `difference`.
//!
//! The nodes take turns to publish the descriptors for the whole cluster. If one node lacked a
//! service, that service would be unreachable while that node is the publisher.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A service, as a node has it configured.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Configured {
    /// The service's name on that node.
    pub name: String,
    /// The service's address, with `.onion`; `None` until the node has received the service's keys.
    pub onion: Option<String>,
    /// The settings of the `[[service]]` table that must be equal on all nodes, by name. The map
    /// also contains the setting `key` if the service has `key = "cluster"`.
    pub settings: BTreeMap<String, String>,
}

/// The first difference between a joining machine's services and the cluster's, as a message for
/// that machine's operator.
pub(crate) fn difference(joining: &[Configured], cluster: &[Configured]) -> Option<String> {
    let find_match = |service: &Configured, list: &[Configured]| {
        let by_address =
            list.iter().find(|other| service.onion.is_some() && other.onion == service.onion);
        by_address.or_else(|| list.iter().find(|other| other.name == service.name)).cloned()
    };
    if let Some(unknown) = joining.iter().find(|service| find_match(service, cluster).is_none()) {
        return Some(format!("the cluster has no [[service]] {:?}", unknown.name));
    }
    // The messages are worded for the joining machine, so `own` is its side.
    cluster.iter().find_map(|in_cluster| {
        let name = &in_cluster.name;
        let Some(own) = find_match(in_cluster, joining) else {
            return Some(format!("the cluster has a [[service]] {name:?}, and this node has none"));
        };
        if own.onion.is_some() && in_cluster.onion.is_some() && own.onion != in_cluster.onion {
            if own.settings.contains_key("key") {
                let name = &own.name;
                return Some(format!(
                    "[[service]] {name:?} has key = \"cluster\", but the keys of another address \
                     are in this node's state directory: stop the node, move {name}.key or \
                     {name}.periods away, and start it again"
                ));
            }
            return Some(format!(
                "[[service]] {name:?} has another `key` here than in the cluster: copy that file, \
                 or write key = \"cluster\""
            ));
        }
        let differs = |(key, value): (&String, &String)| {
            let own = own.settings.get(key).filter(|own| *own != value)?;
            Some(format!("[[service]] {name:?} has {key} = {own} here and {value} in the cluster"))
        };
        in_cluster.settings.iter().find_map(differs)
    })
}

#[cfg(test)]
mod tests {
    use super::{Configured, difference};

    /// A service with so many points.
    fn service(name: &str, onion: Option<&str>, points: u8) -> Configured {
        let settings = [("intro_points_max".to_owned(), points.to_string())].into();
        Configured { name: name.to_owned(), onion: onion.map(str::to_owned), settings }
    }

    #[test]
    fn a_node_that_takes_its_key_from_the_cluster_is_told_which_file_is_in_the_way() {
        let there = [service("shop", Some("a.onion"), 16)];
        let mut comes = service("shop", Some("a.onion"), 16);
        comes.settings.insert("key".to_owned(), "cluster".to_owned());
        assert_eq!(difference(std::slice::from_ref(&comes), &there), None);
        assert_eq!(difference(&there, std::slice::from_ref(&comes)), None);
        comes.onion = Some("c.onion".to_owned());
        let why = difference(&[comes], &there).expect("the addresses differ");
        assert!(why.contains("move shop.key") && !why.contains("write key"), "{why}");
    }

    #[test]
    fn a_difference_names_the_key() {
        let there = [service("shop", Some("a.onion"), 16), service("blog", Some("b.onion"), 16)];
        let blog = || service("blog", None, 16);
        for (comes, why) in [
            (vec![service("shop", Some("a.onion"), 16), blog()], None),
            // Each node may call it as it likes.
            (vec![service("store", Some("a.onion"), 16), blog()], None),
            (vec![service("shop", Some("c.onion"), 16), blog()], Some("another `key`")),
            (vec![service("shop", None, 20), blog()], Some("intro_points_max = 20 here and 16 in")),
            (vec![blog()], Some("a [[service]] \"shop\", and this node has none")),
            (vec![service("shop", None, 16), blog(), service("wiki", None, 16)], Some("no [[serv")),
        ] {
            let found = difference(&comes, &there);
            match why {
                Some(why) => {
                    assert!(found.as_deref().is_some_and(|it| it.contains(why)), "{found:?}")
                }
                None => assert_eq!(found, None),
            }
        }
    }
}
