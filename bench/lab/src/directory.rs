//! Generates the entries of a directory like the public network's: its shares of flags, and its
//! sizes of families. The tests make whole directories of them, and [`LargeDirectory`] adds them to
//! a lab's. A generated relay is a closed port of loopback.

mod large;

use std::fmt::Write as _;
use std::net::Ipv4Addr;
use std::path::Path;

use anyhow::Result;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use sha2::{Digest as _, Sha256};

pub use self::large::{LargeCache, LargeDirectory, LargeOptions};
use crate::client::sha256;

/// The relays of the public network on 2026-04-18.
pub const PUBLIC_RELAYS: usize = 10_261;
/// Those of them that had an IPv6 address.
const IPV6_RELAYS: u32 = 5374;
/// A date in arti's cache that never comes.
pub const NEVER: &str = "2999-01-01 00:00:00";

const FLAGS: &str = include_str!("directory/flags.txt");
const FAMILIES: &str = include_str!("directory/families.txt");

/// The version and the subprotocols of four public relays in five.
const VERSION: &str = "v Tor 0.4.9.6\npr Conflux=1 Cons=1-2 Desc=1-4 DirCache=2 FlowCtrl=1-2 \
    HSDir=2 HSIntro=4-5 HSRend=1-2 Link=3-5 LinkAuth=3 Microdesc=1-3 Padding=2 Relay=2-6\n";

/// What a directory says of one relay.
pub struct RelayEntry {
    /// Its RSA identity, by which a consensus is sorted.
    identity: [u8; 20],
    /// Its lines `r` and `a` in the consensus.
    addresses: String,
    /// Its lines `s`, `v` and `pr`.
    properties: String,
    weight: u32,
    /// Its microdescriptor.
    pub microdesc: String,
}

/// Returns so many relays without families, the same ones at each call.
pub fn generate(count: usize) -> Vec<RelayEntry> {
    let mut rng = StdRng::seed_from_u64(1);
    let flags = Vec::from_iter(rows(FLAGS).flat_map(|row| {
        let (relays, flags) = row.split_once(' ').expect("a row has a number and flags");
        std::iter::repeat_n(flags, relays.parse().expect("a row begins with a number"))
    }));
    let relay = |_| generate_relay(flags.choose(&mut rng).expect("there are rows"), &mut rng);
    (0..count).map(relay).collect()
}

/// Returns the part of a consensus that lists these relays, and sorts them into its order.
pub fn router_statuses(relays: &mut [RelayEntry]) -> String {
    relays.sort_unstable_by_key(|relay| relay.identity);
    let mut text = String::new();
    for RelayEntry { addresses, properties, weight, microdesc, .. } in relays {
        let _ =
            writeln!(text, "{addresses}m {}\n{properties}w Bandwidth={weight}", digest(microdesc));
    }
    text
}

/// Writes microdescriptors to arti's cache below `state_dir`, as if arti had fetched them.
///
/// # Errors
/// When arti has not made that cache.
pub fn add_to_arti_cache(state_dir: &Path, microdescs: &[String]) -> Result<()> {
    let mut database = rusqlite::Connection::open(state_dir.join("arti/cache/dir.sqlite3"))?;
    let all = database.transaction()?;
    for text in microdescs {
        let row = (sha256(text.as_bytes()), NEVER, text);
        all.execute("INSERT OR IGNORE INTO Microdescs VALUES (?,?,?)", row)?;
    }
    Ok(all.commit()?)
}

/// Returns the documents in a file of C tor's, each beginning with `keyword`, without annotations.
pub fn documents(file: &str, keyword: &str) -> Vec<String> {
    let mut documents: Vec<String> = Vec::new();
    for line in file.split_inclusive('\n').filter(|line| !line.starts_with('@')) {
        match documents.last_mut().filter(|_| !line.starts_with(keyword)) {
            Some(document) => document.push_str(line),
            None => documents.push(line.to_owned()),
        }
    }
    documents
}

/// Returns `bytes` as an object of a directory document.
pub fn pem(label: &str, bytes: &[u8]) -> String {
    let lines: Vec<String> = bytes.chunks(48).map(|line| STANDARD.encode(line)).collect();
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
}

/// Gives the relays the public network's families, as far as there are relays. Each `running` relay
/// takes a place at random, but no two share a family: a lab has too few to keep them off one path.
fn add_families(running: &mut [RelayEntry], generated: &mut [RelayEntry]) {
    let mut rng = StdRng::seed_from_u64(2);
    let mut families = Vec::new();
    for row in rows(FAMILIES) {
        let numbers = Vec::from_iter(row.split(' ').flat_map(str::parse::<usize>));
        let [members, has_id, _, estimate] = numbers[..] else { panic!("not 4 numbers: {row}") };
        families.extend(std::iter::repeat_n((members, has_id == 1), estimate));
    }
    let in_families: usize = families.iter().map(|(members, _)| members).sum();
    families.extend(std::iter::repeat_n((1, false), PUBLIC_RELAYS - in_families));
    // A family has a ticket for each member, and gets its turn with the first one that is drawn.
    let tickets = |at: usize| std::iter::repeat_n(at, families[at].0);
    let mut tickets = Vec::from_iter((0..families.len()).flat_map(tickets));
    tickets.shuffle(&mut rng);
    let mut running = running.iter_mut();
    let mut generated = generated.iter_mut();
    for at in tickets {
        let (size @ 1.., has_id) = std::mem::take(&mut families[at]) else { continue };
        let mut members =
            Vec::from_iter(running.next().into_iter().chain(&mut generated).take(size));
        if members.len() > 1 {
            declare_family(&mut members, has_id.then(|| rng.random()));
        }
    }
}

/// Adds a family's lines to the microdescriptor of each of its members.
fn declare_family(members: &mut [&mut RelayEntry], id: Option<[u8; 32]>) {
    members.sort_unstable_by_key(|member| member.identity);
    let mut lines = "family".to_owned();
    for member in members.iter() {
        lines.push_str(" $");
        lines.extend(member.identity.map(|byte| format!("{byte:02X}")));
    }
    lines.extend(id.map(|id| format!("\nfamily-ids ed25519:{}", STANDARD_NO_PAD.encode(id))));
    for member in members {
        let _ = writeln!(member.microdesc, "{lines}");
    }
}

fn generate_relay(flags: &str, rng: &mut StdRng) -> RelayEntry {
    let identity: [u8; 20] = rng.random();
    let [ntor, ed25519] = [(); 2].map(|()| STANDARD_NO_PAD.encode(rng.random::<[u8; 32]>()));
    // The obsolete onion key in DER: an odd modulus of 1,024 bits, and the exponent 65537.
    let modulus: [u8; 126] = rng.random();
    let key = [&b"\x30\x81\x89\x02\x81\x81\0\xc0"[..], &modulus, b"\x01\x02\x03\x01\0\x01"];
    let key = pem("RSA PUBLIC KEY", &key.concat());
    let policy = if flags.contains("Exit") { "p accept 80,443\n" } else { "" };
    let [v4, v6] =
        [(); 2].map(|()| Ipv4Addr::from_bits(127 << 24 | rng.random_range(2..0xff_ffff)));
    let name = STANDARD_NO_PAD.encode(identity);
    let mut addresses = format!("r relay {name} 2038-01-01 00:00:00 {v4} 1 0\n");
    if rng.random_ratio(IPV6_RELAYS, PUBLIC_RELAYS as u32) {
        let _ = writeln!(addresses, "a [{}]:1", v6.to_ipv6_mapped());
    }
    RelayEntry {
        identity,
        addresses,
        properties: format!("s {flags}\n{VERSION}"),
        weight: rng.random_range(1_000..50_000),
        microdesc: format!("onion-key\n{key}ntor-onion-key {ntor}\n{policy}id ed25519 {ed25519}\n"),
    }
}

/// Returns the digest by which a consensus names a microdescriptor.
fn digest(microdesc: &str) -> String {
    STANDARD_NO_PAD.encode(Sha256::digest(microdesc))
}

/// Returns the lines of a table without its comments.
fn rows(table: &str) -> impl Iterator<Item = &str> {
    table.lines().filter(|line| !line.starts_with('#'))
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::{PUBLIC_RELAYS, RelayEntry, add_families, generate};

    fn family(relay: &RelayEntry) -> Option<&str> {
        relay.microdesc.lines().find(|line| line.starts_with("family "))
    }

    #[test]
    fn the_flags_have_the_shares_of_the_public_network() {
        let relays = generate(PUBLIC_RELAYS);
        for (flag, public) in [(" Guard ", 6464), (" HSDir ", 6160)] {
            let count = relays.iter().filter(|relay| relay.properties.contains(flag)).count();
            assert!(count.abs_diff(public) < 150, "{flag}: {count}");
        }
    }

    #[test]
    fn the_families_are_those_of_the_histogram_and_none_has_two_running_relays() {
        let mut relays = generate(PUBLIC_RELAYS);
        let (running, generated) = relays.split_at_mut(16);
        add_families(running, generated);
        let of_running = Vec::from_iter(running.iter().filter_map(family));
        assert_eq!(of_running.len(), 3, "the draw is seeded");
        assert_eq!(BTreeSet::from_iter(&of_running).len(), of_running.len());
        let mut sizes = BTreeMap::<&str, usize>::new();
        relays.iter().filter_map(family).for_each(|line| *sizes.entry(line).or_default() += 1);
        assert!(sizes.iter().all(|(line, size)| line.matches('$').count() == *size));
        assert_eq!((sizes.len(), sizes.values().sum()), (347, 3001));
    }
}
