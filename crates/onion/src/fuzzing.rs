//! Entry points of the fuzz targets for input from clients, other publishers and other nodes.
//!
//! Called by `fuzz/` and by the tests that replay its corpora. Each entry point panics when an
//! invariant is broken, and returns whether the input was accepted. None of them opens a socket or
//! a file.

mod author;

use std::sync::LazyLock;
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use rustbalance_types::clock;
use rustbalance_vault::{MasterKey, OnionAddress};
use tor_hscrypto::time::TimePeriod;
use tor_linkspec::{HasAddrs as _, HasRelayIds as _};
use tor_netdir::NetDir;
use tor_netdir::params::NetParameters;
use tor_netdir::testnet::construct_netdir;
use tor_netdir::testprovider::TestNetDirProvider;
use tor_netdoc::doc::hsdesc::IntroPointDesc;

use self::author::{AuthoredDescriptor, REVISION_DEFAULT};
use crate::admission::accept;
use crate::admission::pow::PowDefence;
use crate::descriptor::download::is_oversized;
use crate::descriptor::layers::LayerKeys;
use crate::descriptor::period::PeriodKeys;
use crate::descriptor::{Descriptor, DescriptorError, Offer, build, point_id, point_text};
use crate::external::foreign::{Foreign, ForeignKeys};
use crate::external::managed::ManagedReader;
use crate::limits::{INTRO_POINTS_MAX, LINK_SPECIFIERS_MAX};
use crate::publish::hsdir::{self, Held};
use crate::rendezvous::referral;
use crate::rendezvous_request::handshake::ClientHandshake;

/// The first four bytes of the service's proof-of-work seed, by which a solution identifies it.
const SEED_HEAD: [u8; 4] = *b"seed";

/// The bytes of an encoded referral (a client's request that another node passes on) that hold the
/// request's age in milliseconds.
const AGE_BYTES: std::ops::Range<usize> = 21..25;

/// A service with a fixed key at a fixed time, and a directory of forty relays.
struct FuzzedService {
    address: OnionAddress,
    /// The keys of the current period.
    keys: PeriodKeys,
    pow: PowDefence,
    netdir: NetDir,
    /// `netdir` as a `NetDirProvider`, which `accept::check_point` needs.
    provider: TestNetDirProvider,
    /// A time in the period.
    now: SystemTime,
}

static SERVICE: LazyLock<FuzzedService> = LazyLock::new(|| {
    let header = b"== ed25519v1-secret: type0 ==\0\0\0";
    let prefix = Vec::from_iter(0..32);
    let master = MasterKey::from_tor_file_bytes(&[&header[..], &[0x40; 32], &prefix].concat());
    let master = master.expect("the scalar is clamped");
    let address = master.onion_address();
    let day = 20_000;
    let period = TimePeriod::from_parts(1440, day, 12 * 3600);
    let keys = PeriodKeys::derive(&master.into(), period).expect("the key can be blinded");
    let pow = PowDefence::with_seed(&keys, SEED_HEAD).expect("a master key has credentials");
    let netdir = construct_netdir().unwrap_if_sufficient().expect("the directory is complete");
    let provider = TestNetDirProvider::from(netdir.clone());
    let now = SystemTime::UNIX_EPOCH + Duration::from_secs((day * 24 + 13) * 3600);
    FuzzedService { address, keys, pow, netdir, provider, now }
});

/// Fuzzes the plaintext of an INTRODUCE2, including its proof of work and its rendezvous point. The
/// rendezvous point is checked twice: with local addresses refused (strict) and allowed (lenient).
pub fn introduction(data: &[u8]) -> bool {
    let FuzzedService { pow, netdir, provider, .. } = &*SERVICE;
    let read = |plaintext: &[u8]| {
        let client = ClientHandshake::from_parts(&[], &[]);
        accept::read_request(&accept::parse(plaintext).ok()?, client, clock::now()).ok()
    };
    if let Ok(payload) = accept::parse(data) {
        _ = pow.admit(&payload);
        assert_eq!(pow.status().verified_total, 0, "an effort counts without a solved puzzle");
    }
    let Some(request) = read(data) else { return false };
    let padded = read(&[data, &[0; 64]].concat()).expect("padding changes nothing");
    assert_eq!([request.cookie, padded.cookie].map(<[u8; 20]>::from), [&data[..20]; 2]);
    assert_eq!(request.congestion_control, padded.congestion_control);
    assert_eq!(request.point.specifiers, padded.point.specifiers);
    let [strict, lenient] =
        [false, true].map(|allows| accept::check_point(&request.point, provider, allows).is_ok());
    assert!(lenient || !strict, "only the stricter service accepts the message");
    assert!(!lenient || *request.point.ntor_key.as_bytes() != [0; 32]);
    if !strict {
        return false;
    }
    let target = netdir
        .circ_target_from_verbatim_linkspecs(&request.point.specifiers, &request.point.ntor_key);
    let target = target.expect("a circuit can end at an accepted point");
    assert!(target.has_any_identity());
    // No relay of the directory is at a loopback address.
    assert!(target.addrs().all(|address| !address.ip().to_canonical().is_loopback()));
    true
}

/// Fuzzes the descriptor parsers in two ways. First the input is the whole document, as a hostile
/// HSDir could forge it. Then the input is the text of a descriptor's layers, and is correctly
/// encrypted and signed, as a hostile instance could do.
pub fn descriptor(data: &[u8]) -> bool {
    let FuzzedService { keys, now, .. } = &*SERVICE;
    let forged = String::from_utf8_lossy(data);
    let (held, foreign) = read_descriptor(&forged);
    assert!(matches!(held, Held::Unreadable(_)) && foreign.is_none(), "a forgery is accepted");
    assert_eq!(is_oversized(data, &keys.public.blinded.id(), 0), !data.is_empty());
    let layer_keys = LayerKeys { period: &keys.public, revision: REVISION_DEFAULT };
    let opened = layer_keys.open_first(&forged);
    assert!(opened.is_none_or(|(head, layer)| head.len() + layer.len() < forged.len()));

    let authored = AuthoredDescriptor::new(data, keys, *now);
    let (held, foreign) = read_descriptor(&authored.text);
    if authored.has_default_outer_layer {
        let Held::Descriptor(held) = held else { panic!("the outer layer is valid: {held:?}") };
        assert_eq!(held.revision, Some(REVISION_DEFAULT));
        assert!(!is_oversized(authored.text.as_bytes(), &keys.public.blinded.id(), 0));
        let opened = layer_keys.open_first(&authored.text);
        let (_, layer) = opened.expect("the first layer is text");
        assert_eq!(layer, authored.first_layer.trim_end_matches('\0'));
    }
    let Some(Foreign { points, .. }) = foreign else { return false };
    let ids = std::collections::BTreeSet::from_iter(points.iter().map(point_id));
    assert_eq!(ids.len(), points.len(), "a point is taken twice");
    assert!((1..=usize::from(INTRO_POINTS_MAX)).contains(&points.len()));
    assert!(points.iter().all(|point| point.link_specifiers().len() <= LINK_SPECIFIERS_MAX));
    build_own_descriptor(&points)
        .expect("a remote instance cannot keep our descriptor from being built");
    true
}

/// Fuzz a referral (a client's request that another node passes on): as text, and as the bytes that
/// the text encodes.
pub fn referral(data: &[u8]) -> bool {
    accepts_either_form(data, |text| {
        let now = clock::now();
        let Some(mut request) = referral::decode(text, now) else { return false };
        let age_ms = u32::try_from((now - request.received).as_millis())
            .expect("a referral encodes the age in 32 bits");
        request.received = now;
        let rewritten = referral::encode(request).expect("what was read can be written");
        let mut rewritten = STANDARD_NO_PAD.decode(rewritten).expect("a referral is base64");
        rewritten[AGE_BYTES].copy_from_slice(&age_ms.to_be_bytes());
        assert_eq!(STANDARD_NO_PAD.encode(rewritten), text);
        true
    })
}

/// Fuzz an introduction point from another node: as text, and as the bytes that the text encodes.
pub fn point_text(data: &[u8]) -> bool {
    accepts_either_form(data, |text| {
        let Some(point) = point_text::read(text) else { return false };
        assert_eq!(point_text::write(&point).as_deref(), Some(text));
        build_own_descriptor(&[point]).expect("a point that was read can be published");
        true
    })
}

/// Run `check` on the input as text, and on its base64 encoding; returns whether either is
/// accepted.
fn accepts_either_form(data: &[u8], check: impl Fn(&str) -> bool) -> bool {
    check(&String::from_utf8_lossy(data)) | check(&STANDARD_NO_PAD.encode(data))
}

/// Parses a document with all three descriptor parsers, and asserts that they agree. One parser
/// checks what an HSDir holds for our own address (`Held`), one reads remote instances (`Foreign`),
/// and one reads managed C tor daemons. Returns the results of the first two.
fn read_descriptor(text: &str) -> (Held, Option<Foreign>) {
    let FuzzedService { address, keys, netdir, now, .. } = &*SERVICE;
    let period = keys.public.time_period;
    let held = hsdir::read(text, &keys.read_keys(), *now);
    let managed = ManagedReader::default().read_in_periods(*address, text, &[period], *now);
    let foreign_keys = ForeignKeys::derive(*address, period).expect("the address is a key");
    let foreign = foreign_keys.read(text, netdir, *now);
    let is_printable = |message: &str| !message.contains(char::is_control);
    assert!(!matches!(&held, Held::Unreadable(why) if !is_printable(why)), "{held:?}");
    match &managed {
        Ok(managed) => assert!(managed.points.len() <= usize::from(INTRO_POINTS_MAX)),
        Err(error) => assert!(is_printable(&error.to_string()), "{error:?}"),
    }
    match (&foreign, &held, &managed) {
        (Err(error), ..) => assert!(is_printable(&error.to_string()), "{error:?}"),
        (Ok(foreign), Held::Descriptor(held), Ok(managed)) => {
            assert_eq!(held.revision, Some(foreign.revision));
            assert_eq!(managed.congestion_control, foreign.congestion_control);
            let ids = Vec::from_iter(held.points.iter().map(point_id));
            assert!(foreign.points.iter().all(|point| ids.contains(&point_id(point))));
        }
        _ => panic!("only the reader of remote instances accepts the document"),
    }
    (held, foreign.ok())
}

/// Build our own descriptor with these points.
fn build_own_descriptor(points: &[IntroPointDesc]) -> Result<Descriptor, DescriptorError> {
    let points = Vec::from_iter(points.iter().cloned().enumerate());
    let offer = Offer { congestion_control: Some(31) };
    let params = NetParameters::default();
    build(&SERVICE.keys, &points, 1, &offer, &params, SERVICE.now, &mut rand::rng())
}

#[cfg(test)]
mod tests {

    use rand::rngs::StdRng;
    use rand::{Rng as _, RngExt as _, SeedableRng as _};
    use rustbalance_types::clock;
    use rustbalance_types::testing::replay_corpus;
    use tor_linkspec::{EncodedLinkSpec, LinkSpecType};

    use super::IntroPointDesc;
    use crate::descriptor::point_text;
    use crate::descriptor::tests::point_by;
    use crate::rendezvous::referral;
    use crate::rendezvous_request::RendezvousRequest;
    use crate::rendezvous_request::handshake::{ANSWER_BYTES, ClientHandshake, HOP_KEY_BYTES};
    use crate::rendezvous_request::point::RendezvousPoint;

    #[test]
    fn the_corpus_of_introductions_breaks_no_invariant() {
        replay_corpus("introduction", super::introduction);
    }

    #[test]
    fn the_corpus_of_descriptors_breaks_no_invariant() {
        replay_corpus("descriptor", super::descriptor);
    }

    #[test]
    fn the_corpus_of_texts_in_frames_breaks_no_invariant() {
        replay_corpus("cluster_frame", super::referral);
        replay_corpus("cluster_frame", super::point_text);
    }

    /// A generator whose seed is printed.
    fn seeded() -> StdRng {
        let seed = rand::random();
        println!("seed {seed}");
        StdRng::seed_from_u64(seed)
    }

    /// Returns `count` random bytes.
    fn bytes(count: usize, random: &mut StdRng) -> Vec<u8> {
        let mut bytes = vec![0; count];
        random.fill_bytes(&mut bytes);
        bytes
    }

    /// Link specifiers of any type and length.
    fn specifiers(random: &mut StdRng) -> Vec<EncodedLinkSpec> {
        let count = random.random_range(1..6);
        let specifier = |_| {
            let kind = LinkSpecType::from(random.random::<u8>());
            let length_max = if random.random() { 20 } else { 255 };
            EncodedLinkSpec::new(kind, bytes(random.random_range(0..=length_max), random))
        };
        (0..count).map(specifier).collect()
    }

    #[test]
    fn any_point_is_read_as_it_was_written() {
        use crate::descriptor::point_text::has_usual_size;

        let mut random = seeded();
        for _ in 0..200 {
            let keys = point_by(0, &mut random);
            let point = IntroPointDesc::builder()
                .link_specifiers(specifiers(&mut random))
                .ipt_kp_ntor(*keys.ipt_ntor_key())
                .kp_hs_ipt_sid(keys.ipt_sid_key().clone())
                .kp_hss_ntor(keys.svc_ntor_key().clone())
                .build()
                .expect("every field is set");
            let text = point_text::write(&point).expect("its specifiers fit");
            let read = point_text::read(&text);
            assert_eq!(
                read.is_some(),
                has_usual_size(&point),
                "only a point of a real size is read"
            );
            let Some(read) = read else { continue };
            assert_eq!(read.link_specifiers(), point.link_specifiers());
            assert_eq!(read.ipt_ntor_key(), point.ipt_ntor_key());
            assert_eq!(read.ipt_sid_key(), point.ipt_sid_key());
            assert_eq!(read.svc_ntor_key().as_bytes(), point.svc_ntor_key().as_bytes());
        }
    }

    #[test]
    fn any_referral_is_read_as_it_was_written() {
        let mut random = seeded();
        for _ in 0..200 {
            let (keys, answer) =
                (bytes(HOP_KEY_BYTES, &mut random), bytes(ANSWER_BYTES, &mut random));
            let (cookie, ntor_key, congestion_control): ([u8; 20], [u8; 32], bool) =
                random.random();
            let specifiers = specifiers(&mut random);
            let point =
                RendezvousPoint { specifiers: specifiers.clone(), ntor_key: ntor_key.into() };
            let request = RendezvousRequest {
                point: Box::new(point),
                client: ClientHandshake::from_parts(&keys, &answer),
                cookie: cookie.into(),
                congestion_control,
                effort: 0,
                received: clock::now(),
                tag_write: Default::default(),
            };
            let text = referral::encode(request).expect("its specifiers fit");
            let read = referral::decode(&text, clock::now()).expect("it was just written");
            assert_eq!(<[u8; 20]>::from(read.cookie), cookie);
            assert_eq!(read.congestion_control, congestion_control);
            assert_eq!(read.point.specifiers, specifiers);
            assert_eq!(*read.point.ntor_key.as_bytes(), ntor_key);
            let (read_keys, read_answer) = read.client.into_parts().expect("it is answered");
            assert_eq!((read_keys.to_vec(), read_answer), (keys, answer));
        }
    }
}
