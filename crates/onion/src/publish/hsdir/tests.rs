//! Possible answers of HSDirs, and how each is classified.

use std::time::Duration;

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rustbalance_types::clock;
use tor_hscrypto::Subcredential;
use tor_netdir::params::NetParameters;

use super::{Held, outer_revision, read};
use crate::descriptor::download::is_oversized;
use crate::descriptor::period::{PeriodKeys, ReadKeys};
use crate::descriptor::tests::{keys, point};
use crate::publish::history::Digest;
use crate::{descriptor, limits};

/// A document of ours with two points.
fn document(keys: &PeriodKeys, revision: u64) -> String {
    let points = [(0, point(1)), (1, point(2))];
    let (params, now) = (NetParameters::default(), clock::wall());
    let offer = descriptor::Offer { congestion_control: Some(31) };
    let built = descriptor::build(keys, &points, revision, &offer, &params, now, &mut rand::rng());
    built.expect("it can be built").text().to_owned()
}

#[test]
fn a_descriptor_of_the_key_is_read_whoever_signed_it() {
    let keys = keys();
    let text = document(&keys, 7);
    match read(&text, &keys.read_keys(), clock::wall()) {
        Held::Descriptor(held) => {
            assert_eq!((held.revision, held.points.len()), (Some(7), 2));
            assert_eq!(held.digest, Digest::of(&text));
        }
        other => panic!("{other:?}"),
    }
    // A document whose inner layers our clients cannot read is signed by the key all the same.
    let wrong = ReadKeys { subcredential: Subcredential::from([0; 32]), ..keys.read_keys() };
    match read(&text, &wrong, clock::wall()) {
        Held::Descriptor(held) => assert_eq!((held.revision, held.points.len()), (Some(7), 0)),
        other => panic!("{other:?}"),
    }
}

#[test]
fn what_the_key_did_not_sign_is_nobodys_descriptor() {
    let (keys, others) = (keys(), keys());
    let (text, now) = (document(&keys, 7), clock::wall());
    let later = now + Duration::from_secs(limits::DESCRIPTOR_CERT_LIFETIME_SECONDS + 7200);
    let changed = text.replace("revision-counter 7", "revision-counter 9");
    let cases = [
        ("another key's", document(&others, 7), now),
        ("one that was changed", changed, now),
        ("one that is over", text.clone(), later),
        ("half of one", text[..text.len() / 2].to_owned(), now),
        ("nothing", String::new(), now),
        ("noise", "404 not here\n".to_owned(), now),
    ];
    for (what, text, now) in cases {
        let held = read(&text, &keys.read_keys(), now);
        assert!(matches!(held, Held::Unreadable(_)), "{what}: {held:?}");
    }
}

/// The outer layer is all that an HSDir can change without the blinded key.
#[test]
fn no_change_by_an_hsdir_panics_or_alters_what_is_read() {
    let seed = test_directory::lies::seed();
    let mut rng = StdRng::seed_from_u64(seed);
    let keys = keys();
    let text = document(&keys, 7);
    for _ in 0..3000 {
        let lie = test_directory::lies::mutate(&text, 50_000, &mut rng);
        let lie = String::from_utf8_lossy(&lie);
        if let Held::Descriptor(held) = read(&lie, &keys.read_keys(), clock::wall()) {
            let read = (held.revision, held.points.len(), held.digest);
            assert_eq!(read, (Some(7), 2, Digest::of(&text)), "seed {seed}: {lie}");
        }
    }
}

#[test]
fn the_counter_is_the_documents_and_not_what_stands_before_it() {
    let document = "hs-descriptor 3\nrevision-counter 7\n";
    assert_eq!(outer_revision(document), Some(7));
    assert_eq!(outer_revision(&format!("revision-counter 9\n{document}")), Some(7));
    assert_eq!(outer_revision("hs-descriptor 3\nrevision-counter many\n"), None);
    assert_eq!(outer_revision("revision-counter 9\n"), None);
}

#[test]
fn only_a_signed_descriptor_may_exceed_the_bound_on_bytes() {
    let keys = keys();
    let (text, padding) = (document(&keys, 7), "@x\n".repeat(100));
    let is_oversized = |text: &str| is_oversized(text.as_bytes(), &keys.read_keys().blinded, 200);
    assert!(!is_oversized(&text) && !is_oversized("404 not here\n"));
    assert!(is_oversized(&padding) && is_oversized(&(padding.clone() + &text)));
    assert!(is_oversized(&(text + &padding)));
}
