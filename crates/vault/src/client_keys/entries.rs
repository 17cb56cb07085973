//! The additions and removals of authorized clients, and how the nodes of a cluster merge them.
//!
//! No clock decides between an addition and a removal. Each entry lists the removals of its name
//! that its node had heard of, and an addition that has missed a removal loses against it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::ClientKey;
use crate::limits::{CLIENT_REMOVAL_SPREAD_MS, CLIENT_REMOVALS_MAX};

/// The most recent addition or removal of each authorized client, by the client's name.
pub type ClientEntries = BTreeMap<String, ClientEntry>;

/// The addition or removal of a client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientEntry {
    /// The stamp of the change: milliseconds since 1970, raised above the name's earlier stamps.
    pub at_ms: u64,
    /// Whether this removal also closes all open client circuits of the service.
    pub disconnects: bool,
    /// The client's key; `None` after a removal.
    pub key: Option<ClientKey>,
    /// The stamps of the name's latest removals. A change of its key counts as one.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub removals: BTreeSet<u64>,
    /// The key that has lost this name last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removed_key: Option<ClientKey>,
}

impl ClientEntry {
    /// Returns the entry that follows this one, if the name gets `key`, or is removed with `None`.
    /// Its stamp is at least `now_ms`.
    #[must_use]
    pub fn changed(&self, key: Option<ClientKey>, disconnects: bool, now_ms: u64) -> ClientEntry {
        let lost_key = self.key.filter(|old| key != Some(*old));
        let is_removal = key.is_none() || lost_key.is_some();
        // A stamp identifies a removal, so two nodes with slow clocks must not take the same one.
        let step_ms = if is_removal { rand::random_range(1..=CLIENT_REMOVAL_SPREAD_MS) } else { 1 };
        let at_ms = now_ms.max(self.at_ms.saturating_add(step_ms));
        let removals = latest(self.removal_stamps().chain(is_removal.then_some(at_ms)));
        let removed_key = lost_key.or(self.removed_key);
        ClientEntry { at_ms, disconnects, key, removals, removed_key }
    }

    /// Whether this entry was made with knowledge of all removals in `other`.
    pub fn has_heard_of(&self, other: &ClientEntry) -> bool {
        latest(self.removal_stamps().chain(other.removal_stamps())) == latest(self.removal_stamps())
    }

    /// Returns the result of two nodes' entries for one name, which is the same on both nodes.
    #[must_use]
    pub fn merged(&self, other: &ClientEntry) -> ClientEntry {
        let informed = [(self, other), (other, self)].into_iter();
        let informed = informed.filter(|(entry, rival)| entry.has_heard_of(rival));
        // A removal wins a tie.
        let rank = |entry: &&ClientEntry| {
            (entry.at_ms, entry.key.is_none(), entry.key, entry.disconnects, entry.removed_key)
        };
        let at_ms = self.at_ms.max(other.at_ms);
        let removals = latest(self.removal_stamps().chain(other.removal_stamps()));
        match informed.map(|(entry, _)| entry).max_by_key(rank) {
            Some(winner) => ClientEntry { at_ms, removals, ..*winner },
            // Each has missed a removal. A key stays only if both nodes have authorized it since,
            // as when a tool replaces a client's file on all nodes at once.
            None => ClientEntry {
                at_ms,
                disconnects: self.disconnects || other.disconnects,
                key: self.key.filter(|_| self.key == other.key),
                removals,
                removed_key: self.removed_key.max(other.removed_key),
            },
        }
    }

    /// Returns the stamps of the removals. An entry that revokes a key and lists no removal, as
    /// stored entries may, is its own removal.
    fn removal_stamps(&self) -> impl Iterator<Item = u64> {
        let is_unlisted = self.removals.is_empty() && (self.key.is_none() || self.disconnects);
        let own = Some(self.at_ms).filter(|at_ms| is_unlisted && *at_ms > 0);
        self.removals.iter().copied().chain(own)
    }
}

/// Returns the highest [`CLIENT_REMOVALS_MAX`] stamps.
fn latest(stamps: impl Iterator<Item = u64>) -> BTreeSet<u64> {
    BTreeSet::from_iter(stamps).into_iter().rev().take(CLIENT_REMOVALS_MAX).collect()
}

/// Returns the keys that `remover` has shut out, in removals that `other` has not heard of.
pub fn unheard_removals(remover: &ClientEntries, other: &ClientEntries) -> BTreeSet<ClientKey> {
    let authorized = BTreeSet::from_iter(remover.values().filter_map(|entry| entry.key));
    let unheard = remover
        .iter()
        .filter(|(name, entry)| other.get(*name).is_none_or(|known| !known.has_heard_of(entry)));
    let keys = unheard.filter_map(|(_, entry)| entry.removed_key);
    keys.filter(|key| !authorized.contains(key)).collect()
}

#[cfg(test)]
mod tests {
    use super::{CLIENT_REMOVALS_MAX, ClientEntry, ClientKey};

    const NOW_MS: u64 = 1_800_000_000_000;
    const MONTH_MS: u64 = 30 * 24 * 3600 * 1000;
    const CLOCKS_MS: [u64; 3] = [NOW_MS - MONTH_MS, NOW_MS, NOW_MS + MONTH_MS];
    const KEY: Option<ClientKey> = Some(ClientKey([1; 32]));
    const NEW_KEY: Option<ClientKey> = Some(ClientKey([2; 32]));

    fn merge(ours: &ClientEntry, theirs: &ClientEntry) -> ClientEntry {
        let merged = ours.merged(theirs);
        assert_eq!(merged, theirs.merged(ours), "both nodes agree");
        assert_eq!(merged.merged(ours).key, merged.key, "an old report changes nothing");
        merged
    }

    #[test]
    fn only_an_addition_that_has_heard_of_a_removal_ends_it_whatever_the_clocks_say() {
        for remover_ms in CLOCKS_MS {
            for adder_ms in CLOCKS_MS {
                let added = ClientEntry::default().changed(KEY, false, NOW_MS);
                let removed = added.changed(None, true, remover_ms);
                let unaware = ClientEntry::default().changed(KEY, false, adder_ms);
                assert_eq!(merge(&removed, &unaware).key, None);
                let cycled = added.changed(None, true, adder_ms + 100_000);
                let cycled = cycled.changed(KEY, false, adder_ms);
                if cycled.removals != removed.removals {
                    assert_eq!(merge(&removed, &cycled).key, None);
                }
                let healed = merge(&removed, &unaware);
                assert_eq!(merge(&healed, &healed.changed(KEY, false, adder_ms)).key, KEY);
            }
        }
    }

    #[test]
    fn a_key_that_all_nodes_replace_at_once_is_replaced_and_never_returns() {
        let added = ClientEntry::default().changed(KEY, false, NOW_MS - MONTH_MS);
        let [first, second] = [0, 1].map(|ms| added.changed(NEW_KEY, true, NOW_MS + ms));
        let unaware = ClientEntry::default().changed(KEY, false, NOW_MS + MONTH_MS);
        assert_eq!(merge(&merge(&first, &second), &unaware).key, NEW_KEY);
    }

    #[test]
    fn a_stored_removal_without_a_list_holds_and_can_be_ended() {
        let removed = ClientEntry { at_ms: 5, disconnects: true, ..ClientEntry::default() };
        let unaware = ClientEntry::default().changed(KEY, false, NOW_MS);
        assert_eq!(merge(&removed, &unaware).key, None);
        assert_eq!(merge(&removed, &removed.changed(KEY, false, NOW_MS)).key, KEY);
    }

    #[test]
    fn no_made_up_entry_keeps_a_client_from_being_removed() {
        for at_ms in [1, u64::MAX] {
            let removals = (u64::MAX - 100..=u64::MAX).collect();
            let forged = ClientEntry { at_ms, key: KEY, removals, ..ClientEntry::default() };
            let removed = merge(&forged.changed(None, true, NOW_MS), &forged);
            assert_eq!((removed.key, removed.removals.len()), (None, CLIENT_REMOVALS_MAX));
        }
    }
}
