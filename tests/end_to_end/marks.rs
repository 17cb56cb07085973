//! Descriptors beside those of C tor: every layer has the same lines, sizes and dates.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use cipher::{KeyIvInit as _, StreamCipher as _};
use digest::{ExtendableOutput as _, Update as _};
use kit::{Config, echo, eventually, reaches};
use support::controller::{Controller, LOGIN, hashed_password};
use tor_hscrypto::pk::HsId;
use tor_llcrypto::cipher::aes::Aes256Ctr;
use tor_llcrypto::d::{Sha3_256, Shake256};
use tor_llcrypto::pk::curve25519::{PublicKey, StaticSecret};

use crate::clients::client_keys;
use crate::scene::{c_tor, client, control_table, newest_descriptor, start};

/// The secret key of the authorized client.
const CLIENT_SECRET: [u8; 32] = [7; 32];

/// The arguments of the first line with this keyword.
fn arguments<'a>(text: &'a str, keyword: &str) -> &'a str {
    let rest = text.lines().find_map(|line| line.strip_prefix(keyword)?.strip_prefix(' '));
    rest.unwrap_or_else(|| panic!("no {keyword} in {text}"))
}

fn decoded(text: &str) -> Vec<u8> {
    STANDARD_NO_PAD.decode(text.replace(['\n', '='], "")).expect("the text is base64")
}

/// The bytes of each object of this kind.
fn objects(text: &str, kind: &str) -> Vec<Vec<u8>> {
    let begin = format!("-----BEGIN {kind}-----");
    let bodies = text.split(&begin).skip(1).filter_map(|rest| rest.split("-----END").next());
    bodies.map(decoded).collect()
}

fn shake(parts: &[&[u8]]) -> [u8; 48] {
    let mut output = [0; 48];
    Shake256::default().chain(parts.concat()).finalize_xof_into(&mut output);
    output
}

fn apply_aes(key: &[u8], iv: &[u8], bytes: &[u8]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    Aes256Ctr::new_from_slices(key, iv).expect("the lengths fit").apply_keystream(&mut bytes);
    bytes
}

/// A descriptor and the plaintexts of its two layers, as rend-spec-v3, section 2.5 has them.
fn layers(outer: String, onion: &str) -> [String; 3] {
    let sha3 = |parts: &[&[u8]]| <Sha3_256 as digest::Digest>::digest(parts.concat());
    let identity: HsId = format!("{onion}.onion").parse().expect("an address");
    // The certificate's one extension is the key that has signed it.
    let blinded = objects(&outer, "ED25519 CERT")[0][44..76].to_vec();
    let identity: &[u8; 32] = identity.as_ref();
    let credential = sha3(&[b"credential", identity]);
    let subcredential = sha3(&[b"subcredential", &credential, &blinded]);
    let revision: u64 = arguments(&outer, "revision-counter").parse().expect("a number");
    let open = |text: &str, cookie: &[u8], label: &[u8]| {
        let sealed = objects(text, "MESSAGE").remove(0);
        let (salt, body) = sealed[..sealed.len() - 32].split_at(16);
        let keys = shake(&[&blinded, cookie, &subcredential, &revision.to_be_bytes(), salt, label]);
        String::from_utf8(apply_aes(&keys[..32], &keys[32..], body)).expect("the keys fit")
    };
    let first = open(&outer, &[], b"hsdir-superencrypted-data");

    let ephemeral = decoded(arguments(&first, "desc-auth-ephemeral-key"));
    let ephemeral = PublicKey::from(<[u8; 32]>::try_from(ephemeral).expect("a key"));
    let shared = StaticSecret::from(CLIENT_SECRET).diffie_hellman(&ephemeral);
    let keys = shake(&[&subcredential, shared.as_bytes()]);
    let lines = first.lines().filter_map(|line| line.strip_prefix("auth-client "));
    let mut lines = lines.map(|line| line.split(' ').map(decoded).collect::<Vec<_>>());
    let own_line = lines.find(|fields| fields[0] == keys[..8]);
    let cookie = own_line.map(|fields| apply_aes(&keys[8..40], &fields[1], &fields[2]));
    let second = open(&first, &cookie.unwrap_or_default(), b"hsdir-encrypted-data");
    [outer, first, second]
}

/// A layer without what chance decides: of each such word, the length and the padding are kept.
fn form(layer: &str) -> String {
    let masked = |line: &str| {
        let keyword = line.split([' ', '\n']).next().unwrap_or_default();
        let kept = match keyword {
            "revision-counter" => return "revision-counter\n".to_owned(),
            "onion-key" | "enc-key" | "pow-params" => keyword.len() + " v1".len(),
            "auth-client" | "desc-auth-ephemeral-key" | "introduction-point" | "signature" => {
                keyword.len()
            }
            "encrypted" | "superencrypted" => line.len(),
            _ if keyword.contains('-') => line.len(),
            _ => 0,
        };
        let is_random = |letter: char| letter.is_ascii_alphanumeric() || "+/".contains(letter);
        line[..kept].to_owned() + &line[kept..].replace(is_random, "x")
    };
    layer.split_inclusive('\n').map(masked).collect()
}

/// For each point, the kinds and lengths of its link specifiers.
fn specifiers(second: &str) -> Vec<Vec<[u8; 2]>> {
    let points = second.lines().filter_map(|line| line.strip_prefix("introduction-point "));
    let of_point = |bytes: Vec<u8>| {
        let mut rest = &bytes[1..];
        let mut heads = Vec::new();
        while let [kind, length, more @ ..] = rest {
            heads.push([*kind, *length]);
            rest = &more[usize::from(*length)..];
        }
        heads
    };
    points.map(decoded).map(of_point).collect()
}

/// For each certificate: its fixed fields, and the hours that it ends before the signing key's.
fn certificates([outer, _, second]: &[String; 3]) -> Vec<(String, u32)> {
    let all = [objects(outer, "ED25519 CERT"), objects(second, "ED25519 CERT")].concat();
    let hour = |bytes: &[u8]| u32::from_be_bytes([bytes[2], bytes[3], bytes[4], bytes[5]]);
    let fixed =
        |bytes: &[u8]| STANDARD.encode([&bytes[..2], &bytes[6..7], &bytes[39..44]].concat());
    all.iter().map(|bytes| (fixed(bytes), hour(&all[0]) - hour(bytes))).collect()
}

/// Fetches a descriptor until it has the usual three points.
fn fetch(onion: &str) -> [String; 3] {
    eventually("a descriptor has three points", 240, || {
        let layers = layers(newest_descriptor(client(), onion)?, onion);
        (specifiers(&layers[2]).len() == 3).then_some(layers)
    })
}

#[test]
fn a_descriptor_has_the_lines_sizes_and_dates_of_c_tors() {
    let [key, _] = client_keys(CLIENT_SECRET);
    let private = format!("Flags=V3Auth ClientAuthV3={key}");
    let pow = "PoWDefensesEnabled=1";
    let kinds = [format!("{private} {pow}"), private, pow.to_owned(), String::new()];

    let (backend, address) = (echo(), kit::free_address().to_string());
    let tor = c_tor(80, &backend, &format!("HashedControlPassword {}", hashed_password()));
    let _service = start(&Config::new().instances(1).with(control_table(&address)));
    let mut controllers = [format!("127.0.0.1:{}", tor.control_port), address]
        .map(|address| Controller::logged_in(&address, LOGIN));
    let [theirs, ours] = controllers.each_mut().map(|controller| {
        kinds
            .each_ref()
            .map(|kind| controller.add(format!("NEW:BEST Port=80,{backend} {kind}").trim()))
    });

    // A fetch that comes too early waits for a minute.
    for onion in [&theirs[3], &ours[3]] {
        eventually("the last one is published", 180, || {
            reaches(client(), &format!("{onion}.onion"))
        });
    }
    for (kind, (theirs, ours)) in kinds.iter().zip(theirs.iter().zip(&ours)) {
        let [theirs, ours] = [theirs, ours].map(|onion| fetch(onion));
        for (theirs, ours) in theirs.iter().zip(&ours) {
            assert_eq!(form(ours), form(theirs), "{kind}");
        }
        assert_eq!(ours[2].contains("\npow-params v1 "), kind.contains(pow), "{}", ours[2]);
        assert_eq!(specifiers(&ours[2]), specifiers(&theirs[2]), "{kind}");
        let [their_certificates, our_certificates] = [&theirs, &ours].map(certificates);
        // In the first second of an hour, all of C tor's certificates end together.
        if their_certificates[1].1 > 0 {
            assert_eq!(our_certificates, their_certificates, "{kind}");
        }
        let sizes = [&theirs, &ours].map(|layers| layers.each_ref().map(String::len));
        println!("{kind:?}: bytes of C tor's layers and of ours: {sizes:?}");
    }
}
