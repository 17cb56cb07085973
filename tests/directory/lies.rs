//! Changes a document of the Tor directory at random, as a lying directory cache or HSDir might.

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;

const DATES: [&str; 8] = [
    "9999-12-31 23:59:59",
    "9999-12-27 00:00:00",
    "2099-12-31 00:00:00",
    "1970-01-01 00:00:00",
    "1969-12-31 23:59:59",
    "0000-01-01 00:00:00",
    "-9999-01-01 00:00:00",
    "+999999-12-31 23:59:60",
];

const NUMBERS: [&str; 10] = [
    "0",
    "-1",
    "65535",
    "65536",
    "2147483648",
    "4294967295",
    "4294967296",
    "18446744073709551614",
    "18446744073709551615",
    "340282366920938463463374607431768211456",
];

/// Texts that a parser gives a meaning to.
const TOKENS: [&str; 12] = [
    "\n",
    "a\n",
    " ",
    "\0",
    "\r",
    "é",
    "opt ",
    "@last-listed x\n",
    "onion-key\n",
    "dir-key-certificate-version 3\n",
    "directory-signature ",
    "-----BEGIN SIGNATURE-----\n",
];

/// Returns the seed of `RUSTBALANCE_TEST_SEED`, or 1, and prints it.
pub fn seed() -> u64 {
    let seed = std::env::var("RUSTBALANCE_TEST_SEED");
    let seed = seed.map_or(1, |seed| seed.parse().expect("RUSTBALANCE_TEST_SEED is a number"));
    println!("seed {seed}");
    seed
}

/// Returns `text` after one to three changes, with at most `bytes_max` bytes.
pub fn mutate(text: &str, bytes_max: usize, rng: &mut StdRng) -> Vec<u8> {
    let mut lines = Vec::from_iter(text.split_inclusive('\n').map(str::to_owned));
    lines.push(String::new());
    for _ in 0..rng.random_range(1..=3) {
        change_lines(&mut lines, bytes_max, rng);
    }
    let mut bytes = lines.concat().into_bytes();
    match (rng.random_range(0..12), rng.random_range(0..=bytes.len())) {
        (0, at) => bytes.truncate(at),
        (1, at) => bytes.insert(at, rng.random()),
        _ => {}
    }
    bytes.truncate(bytes_max);
    bytes
}

fn change_lines(lines: &mut [String], bytes_max: usize, rng: &mut StdRng) {
    // Most kinds of lines are at a document's two ends.
    let near_end = rng.random_range(0..lines.len().min(24));
    let places = [near_end, lines.len() - 1 - near_end, rng.random_range(0..lines.len())];
    let at = *places.choose(rng).expect("there are three");
    let fill = |text: &str, rng: &mut StdRng| {
        let bytes = if rng.random_ratio(1, 8) { bytes_max } else { rng.random_range(0..2000) };
        text.repeat(bytes / text.len().max(1))
    };
    let token = *TOKENS.choose(rng).expect("there are some");
    match rng.random_range(0..9) {
        0 | 1 => {
            let is_dated = |line: &&mut String| {
                ["valid-", "fresh-", "dir-key-pub", "dir-key-exp"]
                    .iter()
                    .any(|it| line.starts_with(it))
            };
            for line in lines.iter_mut().filter(is_dated) {
                if let Some((keyword, _)) = line.split_once(' ').filter(|_| rng.random()) {
                    *line = format!("{keyword} {}\n", DATES.choose(rng).expect("there are some"));
                }
            }
        }
        2 | 3 => {
            let line = &mut lines[at];
            let numbers = line.split(|it: char| !it.is_ascii_digit()).filter(|it| !it.is_empty());
            if let Some(number) = Vec::from_iter(numbers).choose(rng) {
                *line = line.replacen(number, NUMBERS.choose(rng).expect("there are some"), 1);
            }
        }
        4 => lines[at].clear(),
        5 => lines.swap(at, rng.random_range(0..lines.len())),
        6 => lines[at].insert_str(0, token),
        7 => lines[at].insert_str(0, &fill(token, rng)),
        _ => {
            let end = lines.len().min(at + rng.random_range(1..12));
            let copies = fill(&lines[at..end].concat(), rng);
            lines[at].insert_str(0, &copies);
        }
    }
}
