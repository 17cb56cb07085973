//! The vector code of X25519 gives what one agreement after another gives.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::{Backend, KeyPair, agree, agree_all};

/// The `u` of a point of order 8.
const ORDER_EIGHT: [u8; 32] = [
    0xe0, 0xeb, 0x7a, 0x7c, 0x3b, 0x41, 0xb8, 0xae, 0x16, 0x56, 0xe3, 0xfa, 0xf1, 0x9f, 0xc4, 0x6a,
    0xda, 0x09, 0x8d, 0xeb, 0x9c, 0x32, 0xb1, 0xfd, 0x86, 0x62, 0x05, 0x16, 0x5f, 0x49, 0xb8, 0x00,
];

/// Checks private and public keys, in groups of every size up to 19.
fn assert_all_agree(keys: &[[[u8; 32]; 2]]) {
    let pairs = Vec::from_iter(keys.iter().map(|[secret, public]| KeyPair { secret, public }));
    let alone = |pair: &KeyPair<'_>| *agree(pair.secret, pair.public).unwrap_or_default();
    let expected = Vec::from_iter(pairs.iter().map(alone));
    // Without AVX-512, both sides of the comparison are the same code.
    let backend = Backend::detect();
    let mut start = 0;
    for size in (1..20).cycle() {
        let end = pairs.len().min(start + size);
        let shared = agree_all(backend, &pairs[start..end]);
        let name = backend.name();
        assert!(shared[..] == expected[start..end], "{name}: {:02x?}", &keys[start..end]);
        start = end;
        if start == pairs.len() {
            break;
        }
    }
}

/// Returns a number whose lowest and highest bytes are given, with `fill` between them.
fn number(lowest: u8, fill: u8, highest: u8) -> [u8; 32] {
    let mut bytes = [fill; 32];
    bytes[0] = lowest;
    bytes[31] = highest;
    bytes
}

#[test]
fn keys_at_the_edges_of_field_limbs_and_curve_agree() {
    // Small numbers, and those around the prime, also with the ignored highest bit.
    let small = (0..=20).map(|lowest| number(lowest, 0, 0));
    let large = (0xe0..=0xff).map(|lowest| number(lowest, 0xff, 0x7f));
    let mut publics = Vec::from_iter(small.chain(large).chain([ORDER_EIGHT]));
    publics.extend(publics.clone().iter().map(|u| {
        let mut marked = *u;
        marked[31] |= 0x80;
        marked
    }));
    for bit in 0..255 {
        let mut power = [0; 32];
        power[bit / 8] = 1 << (bit % 8);
        publics.extend([power, power.map(|byte| !byte)]);
    }
    assert!(agree(&[1; 32], &ORDER_EIGHT).is_err());
    let secrets = [[0; 32], [0xff; 32], [0x55; 32], number(8, 0, 0)];
    let keys = publics.iter().flat_map(|public| secrets.map(|secret| [secret, *public]));
    assert_all_agree(&Vec::from_iter(keys));
}

/// `RUSTBALANCE_TEST_X25519_PAIRS` sets the number of pairs, for a longer run.
#[test]
fn random_keys_agree() {
    let count = std::env::var("RUSTBALANCE_TEST_X25519_PAIRS").ok();
    let count = count.map_or(5_000, |count| count.parse().expect("it is a number"));
    let seed = rand::random();
    println!("seed {seed}, {count} pairs");
    let mut rng = StdRng::seed_from_u64(seed);
    assert_all_agree(&Vec::from_iter((0..count).map(|_| rng.random())));
}
