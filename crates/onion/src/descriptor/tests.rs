//! The document, as arti's client code reads it.

use std::time::Duration;

use rand::CryptoRng;
use rustbalance_types::clock;
use rustbalance_types::secret::SecretBytes;
use rustbalance_vault::MasterKey;
use rustbalance_vault::client_keys::ClientKey;
use tor_bytes::Reader;
use tor_checkable::Timebound as _;
use tor_hscrypto::pk::{HsIntroPtSessionIdKey, HsSvcNtorKeypair};
use tor_hscrypto::time::TimePeriod;
use tor_linkspec::EncodedLinkSpec;
use tor_llcrypto::pk::{curve25519, ed25519};
use tor_netdir::params::NetParameters;
use tor_netdoc::doc::hsdesc::{HsDesc, IntroPointDesc};

use super::layers::LayerKeys;
use super::period::PeriodKeys;
use super::{DescriptorError, Offer, at_same_relay, build, point_id};
use crate::limits;

/// Congestion control with the `cc_sendme_inc` of the public network.
const OFFER: Offer = Offer { congestion_control: Some(31) };

/// A point at a relay that does not exist; its document is like that of any other.
pub(crate) fn point(number: u8) -> IntroPointDesc {
    point_by(number, &mut rand::rng())
}

/// As [`point`], with keys drawn from `rng`.
pub(crate) fn point_by(number: u8, mut rng: &mut dyn CryptoRng) -> IntroPointDesc {
    let secret = curve25519::StaticSecret::random_from_rng(&mut rng);
    // An IPv4 link specifier: type 0, six bytes.
    let specifier = [0, 6, 127, number, 0, 1, 0x13, 0x88];
    let specifier: EncodedLinkSpec =
        Reader::from_slice(&specifier).extract().expect("a well-formed link specifier");
    IntroPointDesc::builder()
        .link_specifiers(vec![specifier])
        .ipt_kp_ntor(curve25519::PublicKey::from(&secret))
        .kp_hs_ipt_sid(HsIntroPtSessionIdKey::from(
            ed25519::Keypair::generate(&mut rng).verifying_key(),
        ))
        .kp_hss_ntor(HsSvcNtorKeypair::generate(&mut rng).public().clone())
        .build()
        .expect("every field is set")
}

fn points(count: u8) -> Vec<(usize, IntroPointDesc)> {
    (0..count).map(|number| (usize::from(number) / 3, point(number))).collect()
}

/// The public network's period of this day: certificates of another one would not be timely.
pub(crate) fn period() -> TimePeriod {
    let hours = |hours: u64| Duration::from_secs(hours * 3600);
    TimePeriod::new(hours(24), clock::wall(), hours(12)).expect("it is after 1970")
}

pub(crate) fn keys() -> PeriodKeys {
    PeriodKeys::derive(&MasterKey::generate().into(), period()).expect("any key can be blinded")
}

#[test]
fn arti_reads_what_we_publish_and_finds_every_point() {
    let keys = keys();
    let ours = points(16);
    let now = clock::wall();
    let built = build(&keys, &ours, 7, &OFFER, &NetParameters::default(), now, &mut rand::rng())
        .expect("it can be built");
    let read = HsDesc::parse_decrypt_validate(
        &built.text,
        &keys.public.blinded.id(),
        &keys.public.subcredential,
        None,
    )
    .expect("arti decrypts it")
    .dangerously_assume_timely();
    let (_, increment) = read.flow_control().expect("it is offered");
    assert_eq!(Some(increment.get()), OFFER.congestion_control);
    let mut expected: Vec<_> = ours.iter().map(|(_, point)| point_id(point)).collect();
    let mut found: Vec<_> = read.intro_points().iter().map(point_id).collect();
    expected.sort();
    found.sort();
    assert_eq!(found, expected);
}

#[test]
fn the_order_of_points_follows_nothing_that_a_client_sees_and_stays() {
    let listed = |keys: &PeriodKeys, points: &[(usize, IntroPointDesc)]| {
        let params = NetParameters::default();
        let built = build(keys, points, 7, &OFFER, &params, clock::wall(), &mut rand::rng());
        let read = keys.read_keys().decrypt(built.expect("it can be built").text());
        read.expect("it is ours").dangerously_assume_timely().intro_points().to_vec()
    };
    let ids = |points: &[IntroPointDesc]| points.iter().map(point_id).collect::<Vec<_>>();
    let ours = keys();
    let mut points = points(20);
    // Each of the orders that are excluded here has a chance of one in 20!.
    let first = listed(&ours, &points);
    assert!(!first.is_sorted_by_key(point_id));
    assert!(!first.is_sorted_by_key(|point| *point.ipt_ntor_key().as_bytes()));
    assert!(!first.is_sorted_by_key(|point| *point.svc_ntor_key().as_bytes()));
    assert_ne!(ids(&first), ids(&listed(&keys(), &points)), "the order depends on a secret");
    points.reverse();
    assert_eq!(ids(&first), ids(&listed(&ours, &points)));
}

#[test]
fn auth_client_lines_stay_in_a_period_and_all_change_with_the_clients() {
    use super::auth_clients::AuthClients;
    use super::period::client_keypair;

    let [alice, bob] = [[1; 32], [2; 32]].map(|secret| *client_keypair(secret).public().as_bytes());
    let derive = |keys: &PeriodKeys, clients: &[[u8; 32]]| {
        let clients: Vec<ClientKey> = clients.iter().copied().map(ClientKey).collect();
        let credentials = keys.credentials.as_ref().expect("the master key is there");
        AuthClients::derive(&keys.public, credentials, Some(&clients))
    };
    let ours = keys();
    let both = derive(&ours, &[alice, bob]);
    assert_eq!(both.lines, derive(&ours, &[bob, alice]).lines);
    for other in [derive(&ours, &[alice]), derive(&keys(), &[alice, bob])] {
        assert_ne!(other.cookie(), both.cookie());
        assert!(other.lines.lines().skip(1).all(|line| !both.lines.contains(line)));
    }
}

#[test]
fn a_descriptor_has_c_tors_sizes() {
    let keys = keys();
    let params = NetParameters::default();
    let many: Vec<_> = (0..100).map(|number| ClientKey([number; 32])).collect();
    let sizes = [(1, None), (16, None), (16, Some(&many[..]))].map(|(count, clients)| {
        let terms = super::DescriptorTerms { clients, ..(&OFFER).into() };
        let now = clock::wall();
        let built = build(&keys, &points(count), 1_234_567, terms, &params, now, &mut rand::rng());
        built.expect("it can be built").text.len()
    });
    assert_eq!(sizes, [14_108, 27_648, 41_188]);
}

#[test]
fn twenty_points_fit_and_twenty_one_are_refused() {
    let keys = keys();
    let now = clock::wall();
    let params = NetParameters::default();
    let rng = &mut rand::rng();
    let built =
        build(&keys, &points(20), 7, &OFFER, &params, now, rng).expect("twenty are allowed");
    assert!(built.text.len() < 50_000, "{} bytes", built.text.len());
    let error = build(&keys, &points(21), 7, &OFFER, &params, now, rng).expect_err("one too many");
    assert!(matches!(error, DescriptorError::TooManyPoints { count: 21, .. }), "{error}");
}

#[test]
fn the_default_number_of_points_stays_below_30_kb() {
    let count = limits::INTRO_POINTS_DEFAULT;
    let params = NetParameters::default();
    let built = build(&keys(), &points(count), 7, &OFFER, &params, clock::wall(), &mut rand::rng());
    assert!(built.expect("it can be built").text.len() < 30_000);
}

#[test]
fn points_at_one_relay_are_told_from_points_at_two() {
    assert!(at_same_relay(&point(1), &point(1)));
    assert!(!at_same_relay(&point(1), &point(2)));
}

#[test]
fn a_document_that_the_network_does_not_take_is_too_large() {
    let small = [("HSV3MaxDescriptorSize".to_owned(), 10_000)].into_iter().collect();
    let small: NetParameters = NetParameters::from_map(&small);
    let error = build(&keys(), &points(16), 7, &OFFER, &small, clock::wall(), &mut rand::rng());
    let error = error.expect_err("28 kB are more than 10");
    assert!(matches!(error, DescriptorError::TooLarge { points: 16, max: 10_000, .. }), "{error}");
}

#[test]
fn lines_come_in_sixteens_and_only_authorized_keys_read_a_private_descriptor() {
    use crate::descriptor::period::{ReadKeys, client_keypair};

    let keys = keys();
    let params = NetParameters::default();
    let now = clock::wall();
    let secret =
        |number: usize| std::array::from_fn(|at| (number >> (at % 2 * 8)) as u8 ^ at as u8);
    let public = |number| ClientKey(*client_keypair(secret(number)).public().as_bytes());
    let build = |clients: Option<usize>, count: u8| {
        let clients: Option<Vec<_>> = clients.map(|clients| (0..clients).map(public).collect());
        let offer = super::DescriptorTerms { clients: clients.as_deref(), ..(&OFFER).into() };
        build(&keys, &points(count), 7, offer, &params, now, &mut rand::rng())
    };
    let sizes = [(None, 16, 16, 30_000), (Some(0), 16, 16, 30_000), (Some(16), 16, 32, 30_000)];
    let large = [(Some(175), 16, 176, 50_000), (Some(limits::CLIENTS_MAX), 3, 352, 50_000)];
    for (clients, count, lines, bytes_max) in sizes.into_iter().chain(large) {
        let text = build(clients, count).expect("it fits").text;
        let (_, layer) =
            LayerKeys { period: &keys.public, revision: 7 }.open_first(&text).expect("it is ours");
        assert_eq!(
            (layer.matches("\nauth-client ").count(), text.len() < bytes_max),
            (lines, true)
        );
        let client = |number| Some(std::sync::Arc::new(SecretBytes::copied_from(&secret(number))));
        let reads = |reader| ReadKeys { reader, ..keys.read_keys() }.decrypt(&text).is_ok();
        assert!(reads(keys.read_keys().reader), "the service reads its own");
        assert_eq!(reads(client(3)), clients != Some(0));
        assert_eq!([reads(None), reads(client(999))], [clients.is_none(); 2]);
    }
    assert!(matches!(build(Some(limits::CLIENTS_MAX), 16), Err(DescriptorError::TooLarge { .. })));
}

#[test]
fn single_onion_mode_is_in_the_descriptor() {
    let keys = keys();
    let offer = Offer { congestion_control: None };
    for is_single_onion in [false, true] {
        let terms = super::DescriptorTerms { is_single_onion, ..(&offer).into() };
        let points = [(0, point(1))];
        let params = NetParameters::default();
        let now = clock::wall();
        let built = build(&keys, &points, 1, terms, &params, now, &mut rand::rng());
        let read = keys.read_keys().decrypt(built.expect("it is built").text());
        let read = read.expect("it is ours").if_valid_at(&now);
        assert_eq!(read.expect("it is new").is_single_onion_service(), is_single_onion);
    }
}
