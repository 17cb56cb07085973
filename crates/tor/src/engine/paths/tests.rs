//! Tests of the choice of vanguards, on arti's test network.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use rustbalance_types::clock;
use serde_json::json;
use tor_linkspec::RelayIds;
use tor_netdir::testnet::construct_custom_netdir;
use tor_netdoc::doc::netstatus::RelayWeight;
use tor_netdoc::types::relay_flags::RelayFlag;

use super::{Ed25519Identity, RelayChooser, StoredVanguards, SubnetConfig, VanguardMode};
use crate::classes::{ClassRecord, RelayClasses};
use crate::engine::point_paths::{PointPath, PointPaths};

/// Relay number `n` of arti's test network has the identity `[n; 32]`.
fn identity(number: u8) -> Ed25519Identity {
    [number; 32].into()
}

/// The second hops of many stems, where the `unstable` relays have lost that flag.
fn second_hops(chooser: &RelayChooser, unstable: &[u8]) -> BTreeSet<u8> {
    let netdir = construct_custom_netdir(|number, relay, _| {
        if unstable.iter().any(|unstable| usize::from(*unstable) == number) {
            relay.rs.set_flags(RelayFlag::Running | RelayFlag::Valid | RelayFlag::Fast);
        }
    });
    let netdir = netdir.expect("arti makes its test network").unwrap_if_sufficient();
    let netdir = Arc::new(netdir.expect("every relay has a microdescriptor"));
    let mut hops = BTreeSet::new();
    // Two guards, since either may be the substitute.
    for guard in [20, 21].repeat(100) {
        let guard = netdir.by_id(&identity(guard)).expect("the guard is listed");
        let stem = chooser
            .choose_stem(&netdir, guard, super::StemKind::Rendezvous, None, |_| false, |_| 1)
            .expect("there are relays");
        hops.insert(stem[1].id().as_bytes()[0]);
    }
    hops
}

#[test]
fn the_points_of_an_instance_share_no_vanguard_also_after_replacements() {
    let netdir = construct_custom_netdir(|_, _, _| {}).expect("arti makes its test network");
    let netdir = Arc::new(netdir.unwrap_if_sufficient().expect("no microdescriptor lacks"));
    let stored = |number: u8| {
        let id = RelayIds::builder().ed_identity(identity(number)).build();
        json!({ "id": id.expect("one identity suffices"), "when": clock::wall() })
    };
    let vanguards = StoredVanguards::default();
    let second = [1, 2, 3, 4].map(stored);
    let third = [5, 6, 7, 8, 9, 10].map(stored);
    vanguards.note(&json!({ "l2_vanguards": second, "l3_vanguards": third }));
    let chooser = RelayChooser::new(VanguardMode::Full, vanguards, SubnetConfig::default());
    let paths = PointPaths::default();
    // Replaced points linger, so every path stays alive.
    let mut built: Vec<PointPath> = Vec::new();
    for slot in [0, 1, 2].repeat(20) {
        let slot = paths.slot(Some(slot));
        let guard = netdir.by_id(&identity(20)).expect("the guard is listed");
        let rank = |(_, relay)| slot.uses_of(&relay);
        let stem =
            chooser.choose_stem(&netdir, guard, super::StemKind::Introduction, None, rank, |_| 1);
        let path = stem.expect("there are relays")[1..].iter().map(|hop| *hop.id()).collect();
        slot.record(&path);
        built.push(path);
        let published = built.iter().rev().take(3).flat_map(|path| path.iter());
        assert_eq!(published.collect::<BTreeSet<_>>().len(), 2 * built.len().min(3));
    }
    let used: BTreeSet<_> = built.iter().flat_map(|path| path.iter()).collect();
    assert_eq!(used.len(), 10, "every vanguard gets its share");
}

#[test]
fn a_vanguard_that_has_lost_a_flag_has_one_substitute_also_after_a_restart() {
    let expiry = clock::wall() + Duration::from_secs(3600);
    println!("the vanguards expire from {expiry:?} on");
    let stored = |number: u8| {
        let id = RelayIds::builder().ed_identity(identity(number)).build();
        let when = expiry + Duration::from_secs(number.into());
        json!({ "id": id.expect("one identity suffices"), "when": when })
    };
    let vanguards = StoredVanguards::default();
    vanguards.note(&json!({ "l2_vanguards": ([1, 2, 3, 4].map(stored)), "l3_vanguards": [] }));
    let start =
        || RelayChooser::new(VanguardMode::Lite, vanguards.clone(), SubnetConfig::default());
    let chooser = start();
    let whole = BTreeSet::from([1, 2, 3, 4]);
    assert_eq!(second_hops(&chooser, &[]), whole);
    let replaced = second_hops(&chooser, &[4]);
    let substitute = *(&replaced - &whole).first().expect("the vanguard has a substitute");
    assert_eq!(replaced, BTreeSet::from([1, 2, 3, substitute]));
    assert_eq!(second_hops(&start(), &[4]), replaced);
    let again = second_hops(&chooser, &[4, substitute]);
    assert!(again.len() == 4 && !again.contains(&4) && !again.contains(&substitute));
    assert_eq!(second_hops(&chooser, &[]), whole);
}

#[test]
fn vanguards_get_stems_by_their_class_within_the_best_rank_and_none_is_added_or_dropped() {
    const STEMS: u32 = 20_000;
    let netdir = construct_custom_netdir(|number, relay, _| {
        let kb = [1, 11_000, 22_000, 400_000].get(number).copied();
        relay.rs.weight(RelayWeight::Measured(kb.unwrap_or(40_000)));
    });
    let netdir = netdir.expect("arti makes its test network").unwrap_if_sufficient();
    let netdir = Arc::new(netdir.expect("every relay has a microdescriptor"));
    let stored = |number: u8| {
        let id = RelayIds::builder().ed_identity(identity(number)).build();
        json!({ "id": id.expect("one identity suffices"), "when": clock::wall() })
    };
    let vanguards = StoredVanguards::default();
    vanguards.note(&json!({ "l2_vanguards": ([0, 1, 2, 3].map(stored)), "l3_vanguards": [] }));
    let chooser = RelayChooser::new(VanguardMode::Lite, vanguards, SubnetConfig::default());
    let classes = RelayClasses::new(0, true, ClassRecord::default());
    classes.note_guards(vec![identity(20)], 1);
    assert!(classes.review(&netdir, || chooser.layers(&netdir), clock::now()).is_some());
    let classes = classes.current().expect("the review has classes");
    let check = |failing: Option<u8>, weights: [u32; 4]| {
        let mut counts = [0; 4];
        for _ in 0..STEMS {
            let guard = netdir.by_id(&identity(20)).expect("the guard is listed");
            let rank = |(_, relay)| failing.map(identity) == Some(relay);
            let weight = |(hop, relay)| classes.weight(hop, &relay);
            let kind = super::StemKind::Rendezvous;
            let stem = chooser.choose_stem(&netdir, guard, kind, None, rank, weight);
            counts[usize::from(stem.expect("there are relays")[1].id().as_bytes()[0])] += 1;
        }
        for (count, weight) in counts.into_iter().zip(weights) {
            // Six standard deviations.
            let expected = STEMS * weight / weights.iter().sum::<u32>();
            assert!(expected.abs_diff(count) <= 6 * expected.isqrt(), "{counts:?}");
        }
    };
    check(None, [1, 4, 8, 16]);
    check(Some(3), [1, 4, 8, 0]);
}
