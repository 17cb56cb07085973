//! Files of period credentials: what they give, how long they last, and which are refused.

use std::time::{Duration, SystemTime};

use rustbalance_types::clock;
use tor_cert::Ed25519Cert;
use tor_checkable::{SelfSigned as _, Timebound as _};
use tor_hscrypto::time::TimePeriod;
use zeroize::Zeroizing;

use super::{RFC_SEED, hex, pem, private_directory};
use crate::error::CredentialsError;
use crate::limits::CREDENTIALS_PERIODS_MAX;
use crate::{Credentials, Ending, MasterKey, PublicPeriod, ServiceKeys, Window};

const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);

/// Noon of a day: a time period of the public network begins.
fn noon(day: u64) -> SystemTime {
    let since = DAY * u32::try_from(day).expect("it is a day") + HOUR * 12;
    SystemTime::UNIX_EPOCH + since
}

/// The period that begins at noon of this day.
fn period(day: u64) -> TimePeriod {
    TimePeriod::from_parts(1440, day, 12 * 3600)
}

/// Credentials for three periods from that of day 20,000 on, as in a file.
fn file(master: &MasterKey) -> Zeroizing<Vec<u8>> {
    let window = Window::new(noon(20_000) + HOUR, 3, 1440, 720).expect("it is in range");
    let directory = private_directory();
    let path = directory.path().join("main.periods");
    let derived = Credentials::derive(master, window).expect("it can be blinded");
    derived.create_new(&path).expect("the directory is ours");
    Zeroizing::new(std::fs::read(&path).expect("it was written"))
}

/// Proves that a certificate from a file holds under the blinded key, names the signing key, and
/// expires when that of a node with the master key would: 54 hours after the publication, at the
/// next whole hour.
#[test]
fn every_hour_of_publishing_has_its_certificate() {
    let master = MasterKey::generate();
    let credentials = Credentials::from_bytes(file(&master)).expect("it was just written");
    assert_eq!(credentials.onion_address(), master.onion_address());
    let keys = [ServiceKeys::from(master), ServiceKeys::Credentials(credentials)];
    for keys in &keys {
        for day in 19_999..20_003 {
            let public = keys.public_period(period(day)).expect("it can be blinded");
            let credentials = keys.period(public.clone()).expect("it is in the window");
            // From half a period before its beginning to half a period after its end.
            for half_hours in 0..=96 {
                let now = noon(day) - HOUR * 12 + HOUR * half_hours / 2 + Duration::from_millis(1);
                let encoded = credentials.certificate(now).expect("there is one");
                let read = Ed25519Cert::decode(&encoded).expect("it is a certificate");
                let read = read.should_have_signing_key().expect("it names the blinded key");
                let read = read.check_signature().expect("it is signed");
                let read = read.dangerously_assume_timely();
                let blinded = public.blinded.as_ref().into();
                assert_eq!(read.signing_key(), Some(&blinded));
                let signing = credentials.signing_key().verifying_key().into();
                assert_eq!(read.subject_key().as_ed25519(), Some(&signing));
                let lifetime = read.expiry().duration_since(now).expect("it is later");
                assert!(lifetime >= HOUR * 54 && lifetime < HOUR * 55, "{day} {half_hours}");
            }
        }
    }
    // The counters of both are the same, so that one can take over from the other.
    let counter = |keys: &ServiceKeys| {
        let public = keys.public_period(period(20_001)).expect("it can be blinded");
        keys.period(public).expect("it is in the window").counter(50_000)
    };
    assert_eq!(counter(&keys[0]), counter(&keys[1]));
}

/// Proves that there is nothing for other periods, and that the reason says what to do.
#[test]
fn outside_of_the_window_there_is_a_reason() {
    let master = MasterKey::generate();
    let credentials = Credentials::from_bytes(file(&master)).expect("it was just written");
    let window = credentials.window();
    let numbers = (window.first_number(), window.last_number(), window.until());
    assert_eq!(numbers, (19_999, 20_002, noon(20_003)), "the period before is in it as well");
    let lacks = |period: TimePeriod| {
        let public = PublicPeriod::of(master.onion_address(), period).expect("an address");
        credentials.period(public).expect_err("it is outside").to_string()
    };
    assert!(lacks(period(20_003)).contains("ended at 2024-10-07T12:00:00Z: derive new ones"));
    assert!(lacks(period(19_998)).contains("begin at 2024-10-03T12:00:00Z"));
    let short = lacks(TimePeriod::from_parts(480, 60_000, 0));
    assert!(short.contains("--period-minutes 480"), "{short}");
    // The offset is no part of a key's derivation.
    let moved = TimePeriod::from_parts(1440, 20_001, 0);
    let public = PublicPeriod::of(master.onion_address(), moved).expect("an address");
    assert!(credentials.period(public).is_ok());
}

#[test]
fn the_end_is_told_before_it_comes() {
    let credentials = Credentials::from_bytes(file(&MasterKey::generate())).expect("good");
    let keys = ServiceKeys::Credentials(credentials.with_warning(HOUR * 60));
    let ending = |now| keys.ending(now).map(|(ending, _)| ending);
    assert_eq!(ending(noon(20_003) - HOUR * 61), None);
    assert_eq!(ending(noon(20_003) - HOUR * 59), Some(Ending::Soon));
    assert_eq!(ending(noon(20_003) - HOUR * 47), Some(Ending::Near));
    assert_eq!(ending(noon(20_003)), Some(Ending::Over));
    assert_eq!(ServiceKeys::from(MasterKey::generate()).ending(noon(90_000)), None);
}

/// Proves that no damage goes unnoticed, and that every length and every number is read without a
/// panic.
#[test]
fn damaged_files_are_refused() {
    let good = file(&MasterKey::generate());
    let read = |bytes: Vec<u8>| Credentials::from_bytes(Zeroizing::new(bytes));
    for length in (0..200).chain((200..good.len()).step_by(997)).chain([good.len() - 1]) {
        let error = read(good[..length].to_vec()).expect_err("it is cut off");
        let expected = if length < 24 { "no period credentials" } else { "cut off" };
        assert!(error.to_string().contains(expected), "{length}: {error}");
    }
    for at in (0..200).chain((200..good.len()).step_by(997)) {
        for bit in 0..8 {
            let mut bytes = good.to_vec();
            bytes[at] ^= 1 << bit;
            read(bytes).expect_err("a bit is wrong");
        }
    }
    read([&**good, b"\n"].concat()).expect_err("there is more");
    let mut later = good.to_vec();
    later[27] = 2;
    let error = read(later).expect_err("it is of a later version");
    assert_eq!(error, CredentialsError::Later(2));
    assert!(error.to_string().contains("update"), "{error}");
    assert!(read(good.to_vec()).is_ok());
}

/// Proves that files that earlier versions wrote are read for ever: this one was made by the first
/// version that could, from the key of RFC 8032's first test.
#[test]
fn the_first_version_is_read_for_ever() {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/src/tests/credentials-v1.base64");
    let text = std::fs::read_to_string(file).expect("it is in the repository");
    let text: String = text.split_whitespace().collect();
    let bytes = base64::Engine::decode(&base64::engine::general_purpose::STANDARD, text);
    let bytes = Zeroizing::new(bytes.expect("it is base64"));
    let credentials = Credentials::from_bytes(bytes).expect("it is of version 1");
    let master = MasterKey::from_pem(&pem(&hex(RFC_SEED))).expect("a good key");
    assert_eq!(credentials.onion_address(), master.onion_address());
    for number in 2_000_000..2_000_002 {
        let period = TimePeriod::from_parts(8, number, 240);
        let public = PublicPeriod::of(master.onion_address(), period).expect("an address");
        let read = credentials.period(public.clone()).expect("it is in the window");
        read.certificate(period.range().expect("a range").start).expect("it is signed");
        assert_eq!(read.counter(7), master.period(public).expect("a period").counter(7));
    }
}

/// Proves that an excerpt has the same credentials for the periods that both have, and no other.
#[test]
fn an_excerpt_publishes_as_the_whole_does() {
    let credentials = Credentials::from_bytes(file(&MasterKey::generate())).expect("good");
    let address = credentials.onion_address();
    let live = Window::starting(period(20_001), 1).expect("it is in range");
    let excerpt = credentials.excerpt(live.lasting(30).expect("it is in range"));
    let excerpt = excerpt.expect("it is whole").expect("there are two periods");
    let window = excerpt.window();
    assert_eq!((window.first_number(), window.last_number()), (20_001, 20_002));
    let excerpt = Credentials::from_bytes(Zeroizing::new(excerpt.as_bytes().to_vec()));
    let excerpt = excerpt.expect("it is a file of its own");
    let public = PublicPeriod::of(address, period(20_001)).expect("an address");
    let [one, other] = [&credentials, &excerpt].map(|from| {
        let credentials = from.period(public.clone()).expect("both have it");
        credentials.certificate(noon(20_001)).expect("it is signed")
    });
    assert!(*one == *other, "the same key, the same certificate");
    let after = Window::starting(period(20_002), 5).expect("it is in range");
    assert!(credentials.excerpt(after).expect("it is whole").is_none(), "one period is no window");
}

/// Files that are changed at random, with a digest that fits: reading any of them ends without a
/// panic, and what is taken has a bounded window whose every period can be looked at. Runs for a
/// moment, or for `RUSTBALANCE_FUZZ_SECONDS`.
#[test]
fn files_that_are_changed_at_random_do_no_harm() {
    use digest::Digest as _;
    use rand::{RngExt as _, SeedableRng as _};
    let seconds = std::env::var("RUSTBALANCE_FUZZ_SECONDS").ok().and_then(|text| text.parse().ok());
    let span = Duration::from_secs_f64(seconds.unwrap_or(0.3));
    let seed = if seconds.is_some() { rand::random() } else { 1 };
    let mut random = rand::rngs::SmallRng::seed_from_u64(seed);
    let good = file(&MasterKey::generate());
    let (begun, mut tried, mut taken) = (clock::now(), 0_u32, 0_u32);
    while clock::since(begun) < span {
        let mut bytes = good[..good.len() - 32].to_vec();
        for _ in 0..random.random_range(1..4) {
            // Mostly the header, which is the part that has a meaning.
            let end = if random.random_bool(0.7) { 80 } else { bytes.len().max(1) };
            let at = random.random_range(0..end.min(bytes.len().max(1)));
            match random.random_range(0..8) {
                0 => bytes.truncate(at),
                1 => bytes.insert(at, random.random()),
                _ => {
                    if let Some(byte) = bytes.get_mut(at) {
                        *byte ^= 1 << random.random_range(0..8);
                    }
                }
            }
        }
        let digest = tor_llcrypto::d::Sha3_256::digest(&bytes);
        bytes.extend(digest);
        let read = std::panic::catch_unwind(|| {
            let credentials = Credentials::from_bytes(Zeroizing::new(bytes.clone())).ok()?;
            let window = credentials.window();
            assert!(window.last_number() - window.first_number() <= 366);
            for period in window.periods() {
                let public = PublicPeriod::of(credentials.onion_address(), period);
                let period = credentials.period(public.expect("the address was checked"));
                // The signatures may be wrong; only a panic is a failure.
                let _ = period.expect("it is in the window").certificate(noon(20_000));
            }
            Some(())
        });
        let read = read.unwrap_or_else(|_| panic!("seed {seed}: {:02x?}", &bytes[..80]));
        (tried, taken) = (tried + 1, taken + u32::from(read.is_some()));
    }
    assert!(taken > tried / 100, "{taken} of {tried} were taken");
}

#[test]
fn a_window_is_bounded() {
    let now = noon(20_000);
    assert!(Window::new(now, 1, 5, 0).is_some());
    assert!(Window::new(now, CREDENTIALS_PERIODS_MAX, 14_400, 720).is_some());
    for (periods, minutes) in [(0, 1440), (CREDENTIALS_PERIODS_MAX + 1, 1440), (1, 4), (1, 14_401)]
    {
        assert!(Window::new(now, periods, minutes, 720).is_none(), "{periods} {minutes}");
    }
    assert!(Window::new(SystemTime::UNIX_EPOCH, 1, 1440, 720).is_none());
    assert!(Window::new(SystemTime::UNIX_EPOCH + DAY * 365 * 500_000, 1, 1440, 0).is_none());
}

/// Proves that a file with a correct digest is not enough: another address, another signing key and
/// a changed signature are all found.
#[test]
fn only_the_master_key_makes_authentic_credentials() {
    use digest::Digest as _;
    let genuine = file(&MasterKey::generate());
    let is_authentic = |at: usize, replacement: &[u8]| {
        let mut bytes = genuine.clone();
        let end = bytes.len() - 32;
        bytes[at..at + replacement.len()].copy_from_slice(replacement);
        let digest = tor_llcrypto::d::Sha3_256::digest(&bytes[..end]);
        bytes[end..].copy_from_slice(&digest);
        Credentials::from_bytes(bytes).expect("the digest fits").is_authentic()
    };
    assert!(is_authentic(0, &[]));
    let other = MasterKey::generate().onion_address();
    assert!(!is_authentic(28, other.public_key()), "the address");
    assert!(!is_authentic(80, &[7; 32]), "the first signing key");
    assert!(!is_authentic(genuine.len() - 32 - 64, &[7; 32]), "the last signature");
}
