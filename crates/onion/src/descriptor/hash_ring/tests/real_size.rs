//! Notified of directories of the public network's size, whose microdescriptors arrive bit by bit.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use rustbalance_link::CoreRuntime;
use rustbalance_runtime::{self as runtime, Driver};
use rustbalance_tor::{ArtiSettings, GuardPlan, TorStack};
use rustbalance_types::clock;
use serde_json::Value;
use test_directory::{Directory, PROTOCOLS, add_to_cache, folder_of_2019};
use tor_dirmgr::DirMgr;
use tor_hscrypto::pk::{HsBlindId, HsId, HsIdKey};
use tor_linkspec::HasRelayIds;
use tor_netdir::{MdReceiver as _, NetDir, PartialNetDir, Timeliness};
use tor_netdoc::doc::microdesc::MicrodescAndHash;

use crate::descriptor::hash_ring::{asked_hsdirs, live_rings};

fn fingerprints<T: HasRelayIds>(relays: impl IntoIterator<Item = T>) -> Vec<String> {
    relays.into_iter().filter_map(|relay| Some(relay.rsa_identity()?.as_hex_upper())).collect()
}

fn usable(partial: PartialNetDir) -> Arc<NetDir> {
    Arc::new(partial.unwrap_if_sufficient().unwrap_or_else(|_| panic!("it has enough")))
}

/// Whether the HSDirs of three addresses in two periods are those that OnionBalance's code names.
fn is_as_expected(netdir: &Arc<NetDir>, folder: &Path) -> bool {
    let expected = std::fs::read(folder.join("expected-hsdirs.json")).expect("it lies there");
    let expected: Vec<Value> = serde_json::from_slice(&expected).expect("it is a list");
    assert_eq!(expected.len(), 6);
    expected.iter().all(|entry| {
        let mut rings = live_rings(netdir).into_iter();
        let ring = rings.find(|ring| entry["period"] == ring.time_period().interval_num());
        let ring = ring.expect("the period is live");
        let address = format!("{}.onion", entry["onion"].as_str().expect("it is text"));
        let key = HsIdKey::try_from(address.parse::<HsId>().expect("it is an address"));
        let blinded = key.expect("it is a key").compute_blinded_key(ring.time_period());
        let hsdirs = ring.hsdirs(netdir, blinded.expect("any key can be blinded").0.id());
        entry["hsdirs_flag_only"] == Value::from(fingerprints(hsdirs.expect("it is live")))
    })
}

#[test]
fn the_ring_of_2019_is_whole_after_a_cold_start() {
    let Some(folder) = folder_of_2019() else { return };
    let directory = Directory::read(&folder);
    let (early, late) = directory.microdescs.split_at(directory.microdescs.len() * 9 / 10);
    let mut netdir = usable(directory.partial(early));
    assert!(!is_as_expected(&netdir, &folder), "some of these HSDirs come late");
    for text in late {
        let microdesc = MicrodescAndHash::parse(text).expect("it is one");
        Arc::make_mut(&mut netdir).add_microdesc(microdesc);
    }
    assert!(is_as_expected(&netdir, &folder));
}

/// arti's manager reads its cache offline: it has no circuits.
#[test]
fn the_ring_of_2019_is_whole_after_a_warm_start() {
    let Some(folder) = folder_of_2019() else { return };
    let directory = Directory::read(&folder);
    let place = rustbalance_lab::private_dir_in(&std::env::temp_dir());
    let tolerant = "[arti.directory_tolerance]\npost_valid_tolerance = \"100 years\"\n";
    directory.cache(place.path(), &directory.microdescs);
    let settings = ArtiSettings::check(&directory.arti_table(tolerant), place.path(), None);
    let settings = settings.expect("arti takes them");
    let config = settings.config().dir_mgr_config().expect("it is complete");
    let netdir = DirMgr::load_once(CoreRuntime, config).expect("the cache has a directory");
    assert!(is_as_expected(&netdir, &folder));
}

/// The reference is arti's ring of a directory that had all microdescriptors from the beginning.
#[test]
fn microdescriptors_that_reach_the_cache_of_a_running_stack_enter_the_ring() {
    let directory = Directory::generate(10_000, clock::wall(), PROTOCOLS);
    let whole = usable(directory.partial(&directory.microdescs));
    let differing = |netdir: &Arc<NetDir>| {
        let mut differing = 0;
        for blinded in (0..50).map(|byte| HsBlindId::from([byte; 32])) {
            for ring in live_rings(netdir) {
                let ours = ring.hsdirs(netdir, blinded).expect("it is live");
                let theirs = whole.hs_dirs_upload(blinded, ring.time_period()).expect("it is live");
                differing += usize::from(fingerprints(ours) != fingerprints(theirs));
            }
            let theirs = whole.hs_dirs_download(blinded, whole.hs_time_period(), &mut rand::rng());
            let mut theirs = fingerprints(theirs.expect("it is the current period"));
            let mut ours = fingerprints(asked_hsdirs(netdir, blinded).expect("it is current"));
            theirs.sort();
            ours.sort();
            differing += usize::from(ours != theirs);
        }
        differing
    };
    let place = rustbalance_lab::private_dir_in(&std::env::temp_dir());
    let (early, late) = directory.microdescs.split_at(9_000);
    directory.cache(place.path(), early);
    let settings = ArtiSettings::check(&directory.arti_table(""), place.path(), None);
    let settings = settings.expect("arti takes them");
    Driver::new().expect("descriptors are left").block_on(async {
        let stack = TorStack::new(&settings, GuardPlan::new(1, 0), None).expect("it is free");
        let provider = stack.directory();
        let netdir = || provider.netdir(Timeliness::Timely).expect("there is one");
        let mut events = provider.events();
        stack.bootstrap().await.expect("the cache has enough");
        events.next().await;
        assert_eq!(netdir().n_missing(), late.len());
        assert!(differing(&netdir()) > 0, "some of these HSDirs come late");
        add_to_cache(place.path(), late);
        let told = async { while events.next().await.is_some() && netdir().n_missing() > 0 {} };
        runtime::timeout(Duration::from_secs(120), told).await.expect("they are told of");
        assert_eq!(differing(&netdir()), 0);
    });
}
