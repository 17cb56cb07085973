//! `key import` takes a key in each usual form, and names what is no identity key. arti's own
//! library writes the files of its key store.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use kit::{Answer, Place, assert_has};
use tor_key_forge::{EncodableItem, KeystoreItem};
use tor_llcrypto::pk::ed25519::{ExpandedKeypair, Keypair};

use crate::common::{CLIENT, SEED, with_input};

/// The address of [`SEED`], without `.onion`.
const ADDRESS: &str = "25njqamcweflpvkl73j4szahhihoc4xt3ktcgjnpaingr5yhkenl5sid";

/// What precedes the seed in PKCS#8 (RFC 8410).
const PKCS8_HEADER: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

const ARTI_KEY: &str = "ks_hs_id.ed25519_expanded_private";

fn expanded(seed: &[u8; 32]) -> ExpandedKeypair {
    ExpandedKeypair::from(&Keypair::from_bytes(seed))
}

fn tor_file(seed: &[u8; 32]) -> Vec<u8> {
    [b"== ed25519v1-secret: type0 ==\0\0\0".as_slice(), &expanded(seed).to_secret_key_bytes()]
        .concat()
}

fn arti_file(key: &impl EncodableItem) -> String {
    let Ok(KeystoreItem::Key(key)) = key.as_keystore_item() else { panic!("it is a key") };
    key.to_openssh_string("").expect("arti writes it")
}

fn pem(label: &str, bytes: &[u8]) -> String {
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", STANDARD.encode(bytes))
}

fn hex(bytes: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(bytes)
}

/// Breaks `text` into lines, as `base64` and `xxd -p` do.
fn wrapped(text: &str, width: usize) -> String {
    let lines = text.as_bytes().chunks(width);
    lines.map(|line| format!("{}\n", String::from_utf8_lossy(line))).collect()
}

/// Imports `source`, and checks that a new key exists exactly if the command succeeds.
fn import(place: &Place, source: &str) -> Answer {
    let said = place.rustbalance(["key", "import", source, "imported.key"]);
    let shown = place.rustbalance("key show imported.key");
    assert!(shown.out.starts_with(&said.out), "{said:?} {shown:?}");
    assert_eq!(std::fs::remove_file(place.path("imported.key")).is_ok(), said.code == 0);
    said
}

fn assert_imported(place: &Place, source: &str, what: &str) {
    let said = import(place, source);
    assert_eq!((said.out, said.err), (format!("{ADDRESS}.onion\n"), String::new()), "{what}");
}

#[test]
fn a_key_has_the_same_address_in_every_form_and_encoding() {
    let place = Place::new();
    let key = expanded(&SEED);
    let der = [PKCS8_HEADER, &SEED].concat();
    let blob = format!("ED25519-V3:{}", STANDARD.encode(key.to_secret_key_bytes()));
    for (form, bytes) in [
        ("tor", tor_file(&SEED)),
        ("arti", arti_file(&key).into()),
        (
            "arti, from Windows",
            format!("\u{feff}{}", arti_file(&key).replace('\n', " \r\n")).into(),
        ),
        ("PEM", pem("PRIVATE KEY", &der).into()),
        ("DER", der),
        ("control port", blob.into()),
        ("expanded key", key.to_secret_key_bytes().into()),
        ("seed and public key", [SEED, key.public().to_bytes()].concat()),
        ("seed", SEED.into()),
    ] {
        let with_colons = wrapped(&hex(&bytes), 2).replace('\n', ":");
        for (encoding, contents) in [
            ("base64", wrapped(&STANDARD.encode(&bytes), 76).into()),
            ("base64url", format!("\u{feff}\"{}\" \r\n", URL_SAFE_NO_PAD.encode(&bytes)).into()),
            ("hex", wrapped(&hex(&bytes), 60).into()),
            ("0xHEX", format!("0x{}", hex(&bytes).to_uppercase()).into()),
            ("hex with colons", with_colons.into()),
            ("plain", bytes.clone()),
        ] {
            place.write_private("source", contents);
            assert_imported(&place, "source", &format!("{form}, {encoding}"));
        }
    }
    let piped = with_input(place.command("key import - piped.key"), SEED);
    assert_eq!(piped.ok(), format!("{ADDRESS}.onion\n"));
}

#[test]
fn what_is_ambiguous_or_no_identity_key_is_named_and_gives_no_address() {
    let place = Place::new();
    let key = expanded(&SEED);
    let (secret, public) = (key.to_secret_key_bytes(), key.public().to_bytes());
    let public_file = [b"== ed25519v1-public: type0 ==\0\0\0".as_slice(), &public].concat();
    let body: String = arti_file(&key).lines().filter(|line| !line.starts_with('-')).collect();
    let mut flipped = STANDARD.decode(body).expect("arti writes base64");
    let scalar_at = flipped.windows(64).position(|window| window == secret).expect("it is plain");
    flipped[scalar_at + 5] ^= 1;
    let mut clamped = SEED;
    (clamped[0], clamped[31]) = (0x98, 0x41);
    let utf16 = format!("\u{feff}{}", hex(&SEED));
    let refusals: [(Vec<u8>, &str); 20] = [
        (public.into(), "but also a public key"),
        (secret[..32].into(), "may be a seed, but also"),
        (STANDARD.encode([[0xff; 32], SEED].concat()).into(), "with ED25519-V3: before it"),
        (hex(&public).into(), "but also a public key"),
        (STANDARD.encode(public).into(), "but also a public key"),
        (hex(&clamped).into(), "may be a seed, but also"),
        (STANDARD.encode(public_file).into(), "this is a public key"),
        (hex(&[&secret[..32], &public].concat()).into(), "without a nonce prefix"),
        (hex(&secret[..43]).into(), "of 43 bytes"),
        (hex(&tor_file(&SEED)[..64]).into(), "this one has 64"),
        (format!("{ADDRESS}.onion\n").into(), "an onion address"),
        (format!("{ADDRESS}:descriptor:x25519:{}", "A".repeat(52)).into(), "authorized client"),
        (arti_file(&Keypair::from_bytes(&SEED)).into(), "an SSH key"),
        (arti_file(key.public()).into(), "a public key"),
        (pem("OPENSSH PRIVATE KEY", &flipped).into(), "damaged"),
        (arti_file(&key).repeat(2).into(), "several private keys"),
        (pem("RSA PRIVATE KEY", &SEED).into(), "version 2"),
        (utf16.encode_utf16().flat_map(u16::to_le_bytes).collect(), "UTF-16"),
        ("a sentence of sixty-four bytes, which no one would take for keys".into(), "64 bytes in"),
        (Vec::new(), "0 bytes"),
    ];
    for (contents, words) in refusals {
        place.write_private("source", contents);
        import(&place, "source").fails(1, &[words]);
    }
    let blinded = "ks_hs_blind_id+20000_1440_43200.ed25519_expanded_private";
    place.write_private(blinded, arti_file(&key));
    import(&place, blinded).fails(1, &["blinded key"]);
    place.write_private(ARTI_KEY, arti_file(&key));
    place.rustbalance(["key", "show", ARTI_KEY]).fails(1, &["rustbalance key import"]);
}

#[test]
fn no_command_prints_a_key_that_stands_in_place_of_its_file() {
    let place = Place::new();
    let key = expanded(&SEED);
    let in_pem = pem("PRIVATE KEY", &[PKCS8_HEADER, &SEED].concat());
    for text in [
        hex(&SEED),
        // `key import` finds these 32 bytes ambiguous.
        hex(&key.public().to_bytes()),
        URL_SAFE_NO_PAD.encode(SEED),
        STANDARD.encode(key.to_secret_key_bytes()),
        format!("ED25519-V3:{}", STANDARD.encode(key.to_secret_key_bytes())),
        wrapped(&STANDARD.encode(tor_file(&SEED)), 76),
        STANDARD.encode(&in_pem),
        in_pem,
        arti_file(&key),
    ] {
        let commands: [&[&str]; 6] = [
            &["key", "import", &text, "master.key"],
            &["key", "import", "master.key", &text],
            &["key", "import", "source", "master.key", &text],
            &["key", "show", &text],
            &["key", "seal", &text, "sealed.key"],
            &["service", "add", "--key", &text],
        ];
        for command in commands {
            let said = place.rustbalance(command);
            let printed = format!("{}{}", said.out, said.err);
            let is_printed = text.lines().any(|line| printed.contains(&line[..line.len().min(40)]));
            assert!(said.code != 0 && !is_printed, "{command:?}: {said:?}");
            if command == commands[0] {
                assert_has(&said.err, &["looks like a key"]);
            }
        }
    }

    // A file may have such a name.
    let name = hex(&SEED);
    place.new_key(&format!("./{name}"));
    place.rustbalance(["key", "csr", &name, "--nonce", &hex(&[7; 32])]).ok();
}

#[test]
fn a_directory_is_imported_if_it_holds_one_key() {
    let place = Place::new();
    let other = [7; 32];
    let site = "arti/keystore/hss/site";
    place.write_private(&format!("{site}/{ARTI_KEY}"), arti_file(&expanded(&SEED)));
    let blinded = format!("{site}/ks_hs_blind_id+20000_1440_43200.ed25519_expanded_private");
    place.write_private(&blinded, arti_file(&expanded(&other)));
    place.write_private("tor/site/hs_ed25519_secret_key", tor_file(&SEED));
    let of_onionbalance = format!("onionbalance/{ADDRESS}.key");
    place.write_private(&of_onionbalance, pem("PRIVATE KEY", &[PKCS8_HEADER, &SEED].concat()));
    for directory in [site, "arti/keystore/", "./arti", "tor", "onionbalance"] {
        assert_imported(&place, directory, directory);
    }

    place.write_private("tor/site/authorized_clients/one.auth", CLIENT);
    place.rustbalance("key import tor copy/master.key").ok();
    assert!(place.has("copy/authorized_clients/one.auth"));

    import(&place, ".").fails(1, &["has 3 keys"]);
    import(&place, "copy").fails(1, &["give the key's file"]);
    place.write_private(&of_onionbalance, tor_file(&other));
    import(&place, "onionbalance").fails(1, &["not of the address in its name"]);
    place.set_mode("arti/keystore", 0o777);
    import(&place, "arti").fails(1, &["other users can write"]);
}

#[test]
fn a_key_must_have_the_address_that_is_stated_or_lies_beside_it() {
    let place = Place::new();
    let onion = format!("{ADDRESS}.onion");
    let public = expanded(&SEED).public().to_bytes();
    let public_file = [b"== ed25519v1-public: type0 ==\0\0\0".as_slice(), &public].concat();
    let mut damaged = tor_file(&SEED);
    damaged[40] ^= 1;
    place.write_private("one/hostname", format!("{onion}\n"));
    place.write_private("two/hs_ed25519_public_key", public_file);
    let named = format!("{ADDRESS}.key");
    for source in ["one/hs_ed25519_secret_key", "two/hs_ed25519_secret_key", &named] {
        place.write_private(source, &damaged);
        import(&place, source).fails(1, &["not of the address in"]);
        place.rustbalance(["key", "show", source]).fails(1, &["not of the address in"]);
    }
    import(&place, "two").fails(1, &["hs_ed25519_public_key"]);

    let stated = |source: &str, address: &str| {
        place.rustbalance(["key", "import", source, "stated.key", "--address", address])
    };
    stated(&named, &onion).fails(1, &["--address"]);
    let mut seed = SEED;
    (seed[0], seed[31]) = (0x98, 0x41);
    place.write_private("seed", seed);
    place.write_private("expanded", tor_file(&seed));
    let address = import(&place, "expanded").ok();
    import(&place, "seed").fails(1, &[address.trim(), "--address"]);
    stated("seed", &onion).fails(1, &["may be a seed"]);
    assert_eq!(stated("seed", address.trim()).ok(), address);
}
