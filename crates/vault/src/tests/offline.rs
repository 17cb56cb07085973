//! Why blinded keys do not leave the vault: with the onion address, which is public, one of them is
//! the master key. Nothing that credentials contain is.

use digest::Digest as _;
use tor_hscrypto::time::TimePeriod;
use tor_llcrypto::d::{Sha3_256, Sha512};
use tor_llcrypto::pk::ed25519::ExpandedKeypair;

use super::signing::{Number, encode, inverse, multiply, point, reduce};
use crate::{MasterKey, OnionAddress, PublicPeriod};

/// Ed25519's base point as the specification writes it (rend-spec-v3, section A.2).
const BASE_POINT: [&str; 2] = [
    "(15112221349535400772501151409588531511454012693041857206046113283949847762202, ",
    "46316835694926478169428394003475163141307993866256225615783033603165251855960)",
];

/// A time period of the public network.
fn period() -> TimePeriod {
    TimePeriod::from_parts(1440, 20_000, 12 * 3600)
}

/// The factor that blinds every key of a period: all that goes into it is public.
fn blinding_factor(address: OnionAddress, period: TimePeriod) -> Number {
    let nonce = [
        b"key-blind".as_slice(),
        &period.interval_num().to_be_bytes(),
        &u64::from(period.length().as_minutes()).to_be_bytes(),
    ]
    .concat();
    let mut factor: [u8; 32] = Sha3_256::new()
        .chain_update(b"Derive temporary signing key\0")
        .chain_update(address.public_key())
        .chain_update(BASE_POINT.concat())
        .chain_update(nonce)
        .finalize()
        .into();
    (factor[0], factor[31]) = (factor[0] & 248, factor[31] & 63 | 64);
    reduce(&factor)
}

/// The master's scalar, if `candidate` is the blinded one: a = a' / h.
fn unblind(candidate: &[u8], address: OnionAddress, period: TimePeriod) -> Number {
    multiply(reduce(candidate), inverse(blinding_factor(address, period)))
}

/// Shows the attack: from a period's blinded key and the address follows the master's scalar, which
/// signs, under any nonce prefix, what verifies under the address.
#[test]
fn a_blinded_key_and_the_address_are_the_master_key() {
    let master = MasterKey::generate();
    let address = master.onion_address();
    let (_, blinded, _) =
        master.keypair().compute_blinded_key(period()).expect("it can be blinded");
    let stolen = blinded.as_ref().to_secret_key_bytes();

    let scalar = unblind(&stolen[..32], address, period());
    assert_eq!(scalar, reduce(&master.to_tor_file_bytes()[32..64]), "it is the master's scalar");
    let mut forged = [7; 64];
    forged[..32].copy_from_slice(&encode(scalar));
    let forged = ExpandedKeypair::from_secret_key_bytes(forged).expect("64 bytes");
    assert_eq!(forged.public().as_bytes(), address.public_key());
    let message = b"a descriptor of any day";
    assert!(master.keypair().as_ref().public().verify(message, &forged.sign(message)).is_ok());
}

/// Proves that the same attack fails with each secret in credentials, whatever it is taken for.
#[test]
fn credentials_and_the_address_are_not() {
    let master = MasterKey::generate();
    let address = master.onion_address();
    let public = PublicPeriod::of(address, period()).expect("it is an address");
    let credentials = master.period(public).expect("it can be blinded");
    let (signing, counter_key, signatures) = credentials.parts();
    let expanded: [u8; 64] = Sha512::digest(signing).into();
    let mut candidates: Vec<&[u8]> = vec![signing, counter_key, &expanded[..32], &expanded[32..]];
    candidates.extend(signatures.iter().flat_map(|one| one.chunks(32)));
    assert!(candidates.len() > 100, "there are certificates for two days");
    let secret = master.to_tor_file_bytes();
    for candidate in candidates {
        for scalar in [reduce(candidate), unblind(candidate, address, period())] {
            assert_ne!(&point(scalar), address.public_key());
        }
        assert!(secret[32..].windows(32).all(|part| part != candidate));
    }
}
