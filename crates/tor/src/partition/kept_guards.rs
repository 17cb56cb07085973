//! Keeps the guards that a service has when its number of stacks changes. Every further guard is
//! one more relay that sees the machine's address.
//!
//! Two things would replace them. The hash that assigns a relay to a share depends on the number of
//! shares; so a guard that a stack has *confirmed*, by building a circuit through it, is exempt
//! from the hash ([`KeptGuards`]). And arti switches to a second sample of guards when its filter
//! passes only a small part of the relays; so each sample gets the other's confirmed guards
//! ([`join_samples`]). Both read only arti's own files, and so work on the state of any release.

use std::collections::BTreeMap;

use digest::Digest as _;
use serde::Deserialize as _;
use serde_json::Value;
use tor_llcrypto::d::Sha3_256;
use tor_llcrypto::pk::rsa::RsaIdentity;

/// The two samples in arti's file of guards.
const SAMPLES: [&str; 2] = ["default", "restricted"];

/// arti's primary guards are the first so many: the confirmed ones, and then those of its sample.
const PRIMARY_GUARDS: usize = 3;

/// Assigns each relay to a share. It is made once, at the start of the process.
#[derive(Debug, Default)]
pub(crate) struct KeptGuards {
    shares: u16,
    /// The share of each confirmed guard.
    confirmed: BTreeMap<RsaIdentity, u16>,
}

impl KeptGuards {
    /// `stored` has arti's file of guards for each share, or `Null`. A guard that several stacks
    /// have confirmed goes to the share of its hash if that is among them, and else to the first.
    pub(crate) fn new(stored: &[Value]) -> KeptGuards {
        let shares = u16::try_from(stored.len()).unwrap_or(u16::MAX);
        let mut confirmed = BTreeMap::new();
        for (guards, share) in stored.iter().zip(0..) {
            let ids = SAMPLES.iter().flat_map(|sample| elements(&guards[sample]["confirmed"]));
            for guard in ids.filter_map(identity) {
                let owner = confirmed.entry(guard).or_insert(share);
                if hashed_share(&guard, shares) == share {
                    *owner = share;
                }
            }
        }
        // A single stack that was killed in its first minute has stored its guards unconfirmed.
        if let [first, others @ ..] = stored
            && others.iter().all(Value::is_null)
        {
            let sampled = elements(&first[SAMPLES[0]]["guards"]).iter();
            for guard in sampled.filter_map(|guard| identity(&guard["id"])) {
                if confirmed.len() < PRIMARY_GUARDS {
                    confirmed.insert(guard, 0);
                }
            }
        }
        KeptGuards { shares, confirmed }
    }

    /// Returns the number of a relay's share.
    pub(super) fn share_of(&self, relay: &RsaIdentity) -> u16 {
        self.confirmed.get(relay).copied().unwrap_or_else(|| hashed_share(relay, self.shares))
    }
}

/// Appends the confirmed guards of each sample in arti's file to those of the other sample. A file
/// of another shape is left as it is, for arti to refuse.
pub(crate) fn join_samples(guards: &mut Value) {
    let before = guards.clone();
    for (from, to) in [(SAMPLES[0], SAMPLES[1]), (SAMPLES[1], SAMPLES[0])] {
        for id in elements(&before[from]["confirmed"]) {
            let has_id = |guard: &Value| guard["id"] == *id;
            let Some(guard) = elements(&before[from]["guards"]).iter().find(|guard| has_id(guard))
            else {
                continue;
            };
            let Some(confirmed) = list(guards, to, "confirmed").filter(|ids| !ids.contains(id))
            else {
                continue;
            };
            confirmed.push(id.clone());
            if let Some(sample) = list(guards, to, "guards") {
                sample.retain(|guard| !has_id(guard));
                sample.push(guard.clone());
            }
        }
    }
}

fn hashed_share(relay: &RsaIdentity, shares: u16) -> u16 {
    let hash = Sha3_256::new().chain_update(b"guard share").chain_update(relay.as_bytes());
    let hash: [u8; 32] = hash.finalize().into();
    let number = u64::from_be_bytes(*hash.first_chunk().expect("the hash has 32 bytes"));
    (number % u64::from(shares.max(1))) as u16
}

fn identity(id: &Value) -> Option<RsaIdentity> {
    RsaIdentity::deserialize(&id["rsa"]).ok()
}

fn elements(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn list<'a>(guards: &'a mut Value, sample: &str, name: &str) -> Option<&'a mut Vec<Value>> {
    guards.get_mut(sample)?.get_mut(name)?.as_array_mut()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::{KeptGuards, RsaIdentity, hashed_share, identity, join_samples};

    fn relay(number: u16) -> RsaIdentity {
        let mut bytes = [0; 20];
        bytes[..2].copy_from_slice(&number.to_be_bytes());
        bytes.into()
    }

    /// Returns a sample in which all these relays are confirmed.
    fn sample(relays: &[u16]) -> Value {
        let ids = Vec::from_iter(relays.iter().map(|number| json!({ "rsa": relay(*number) })));
        let guards = Vec::from_iter(ids.iter().map(|id| json!({ "id": id })));
        json!({ "guards": guards, "confirmed": ids })
    }

    fn file(default: &[u16], restricted: &[u16]) -> Value {
        json!({ "default": sample(default), "restricted": sample(restricted) })
    }

    #[test]
    fn the_shares_of_other_relays_are_alike() {
        for shares in [1, 2, 3, 8] {
            let kept = KeptGuards::new(&vec![Value::Null; shares]);
            let mut sizes = vec![0_usize; shares];
            (0..4000).for_each(|number| sizes[usize::from(kept.share_of(&relay(number)))] += 1);
            let fair = 4000 / shares;
            assert!(sizes.iter().all(|size| size.abs_diff(fair) < fair / 3), "{sizes:?}");
        }
    }

    #[test]
    fn a_confirmed_guard_stays_with_its_stack_for_any_number_of_stacks() {
        for shares in 2..=16 {
            let mut stored = vec![file(&[0, 1, 2], &[]), file(&[3], &[4, 5])];
            stored.resize(shares, Value::Null);
            let kept = KeptGuards::new(&stored);
            assert_eq!([0, 1, 2, 3, 4, 5].map(|at| kept.share_of(&relay(at))), [0, 0, 0, 1, 1, 1]);
        }
    }

    #[test]
    fn the_guards_in_the_file_of_each_release_are_kept() {
        let stored = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/no_network/released/stored");
        for release in ["23b8155", "17311ff", "1d08e5ac"] {
            let file = format!("{stored}/{release}/single/state/arti/state/state/guards.json");
            let text = std::fs::read(file).expect("the fixture is in the repository");
            let mut guards: Value = serde_json::from_slice(&text).expect("arti writes JSON");
            let confirmed = guards["default"]["confirmed"].clone();
            let kept = KeptGuards::new(&[guards.clone(), Value::Null, Value::Null, Value::Null]);
            let in_use = &guards["default"]["guards"].as_array().expect("it is a list")[..2];
            let share = |guard: &Value| Some(kept.confirmed[&identity(&guard["id"])?]);
            assert!(in_use.iter().all(|guard| share(guard) == Some(0)), "{release}");
            join_samples(&mut guards);
            assert_eq!(guards["restricted"]["confirmed"], confirmed, "{release}");
        }
    }

    #[test]
    fn a_guard_of_two_stacks_stays_where_its_hash_had_put_it() {
        for number in 0..20 {
            let kept = KeptGuards::new(&[file(&[number], &[]), file(&[number], &[])]);
            assert_eq!(kept.share_of(&relay(number)), hashed_share(&relay(number), 2));
        }
    }

    #[test]
    fn each_sample_gets_the_confirmed_guards_of_the_other_after_its_own() {
        let mut guards = file(&[0, 1], &[2, 1]);
        for _ in 0..2 {
            join_samples(&mut guards);
            assert_eq!(guards, file(&[0, 1, 2], &[2, 1, 0]));
        }
        for damaged in [json!(1), json!({ "default": sample(&[0]), "restricted": [] })] {
            let mut joined = damaged.clone();
            join_samples(&mut joined);
            assert_eq!(joined, damaged);
        }
    }
}
