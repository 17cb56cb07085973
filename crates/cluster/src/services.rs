//! Checks that a joining machine has the cluster's services. The publisher publishes for all nodes,
//! so a service that it lacks would be unreachable during its turn.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A service, as a node has it configured.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Configured {
    /// Its name there.
    pub name: String,
    /// Its address, with `.onion`; `None` while its keys have not come.
    pub onion: Option<String>,
    /// Keys of its `[[service]]` table that all nodes have to have alike, and their values.
    pub settings: BTreeMap<String, String>,
}

/// The first difference between a joining machine's services and the cluster's, as a message for
/// that machine's operator.
pub(crate) fn difference(comes: &[Configured], there: &[Configured]) -> Option<String> {
    let same = |one: &Configured, all: &[Configured]| {
        let by_address = all.iter().find(|other| one.onion.is_some() && other.onion == one.onion);
        by_address.or_else(|| all.iter().find(|other| other.name == one.name)).cloned()
    };
    if let Some(unknown) = comes.iter().find(|one| same(one, there).is_none()) {
        return Some(format!("the cluster has no [[service]] {:?}", unknown.name));
    }
    there.iter().find_map(|theirs| {
        let name = &theirs.name;
        let Some(own) = same(theirs, comes) else {
            return Some(format!("the cluster has a [[service]] {name:?}, and this node has none"));
        };
        if own.onion.is_some() && theirs.onion.is_some() && own.onion != theirs.onion {
            return Some(format!(
                "[[service]] {name:?} has another `key` here than in the cluster: copy that file, \
                 or write key = \"cluster\""
            ));
        }
        let differs = |(key, value): (&String, &String)| {
            let own = own.settings.get(key).filter(|own| *own != value)?;
            Some(format!("[[service]] {name:?} has {key} = {own} here and {value} in the cluster"))
        };
        theirs.settings.iter().find_map(differs)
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
