//! `key csr`, read by the real OpenSSL.

use kit::{Answer, Place, assert_has};

use crate::common::{assert_only_says, under, with_input};

const NONCE: &str = "00ff10A0b1c2d3e4f5061728394a";

fn csr(place: &Place, key: &str, nonce: &str) -> Answer {
    place.rustbalance(["key", "csr", key, "--nonce", nonce])
}

/// Returns the text of OpenSSL about a request, from both outputs.
fn openssl(place: &Place, request: &str, arguments: &str) -> String {
    place.write("request.pem", request);
    place.shell(&format!("openssl {arguments} -in request.pem 2>&1 || true"))
}

/// Returns the hexadecimal value of an attribute, which has to be a set with an octet string.
fn attribute(place: &Place, request: &str, name: &str) -> String {
    let parsed = openssl(place, request, "asn1parse");
    let lines: Vec<&str> = parsed.lines().skip_while(|line| !line.ends_with(name)).collect();
    assert!(lines[1].contains("SET") && lines[2].contains("OCTET STRING"), "{parsed}");
    lines[2].rsplit(':').next().expect("a split has a part").to_owned()
}

/// Asserts that OpenSSL verifies the request with the address's key, and finds the address in it.
fn assert_proves(place: &Place, request: &str, onion: &str) {
    let text = openssl(place, request, "req -verify -noout -text");
    assert_has(&text, &["verify OK", &format!("DNS:{onion}\n")]);
    let address = data_encoding::BASE32_NOPAD.decode(onion[..56].to_uppercase().as_bytes());
    let public_key = data_encoding::HEXLOWER.encode(&address.expect("an address is base32")[..32]);
    assert_has(&text.replace([' ', '\n', ':'], ""), &[&format!("pub{public_key}")]);
    assert_eq!(attribute(place, request, "2.23.140.41"), NONCE.to_uppercase());
}

#[test]
fn openssl_verifies_the_request_of_a_key_and_of_its_sealed_copy() {
    let place = Place::new();
    let onion = place.new_key("master.key");
    let plain = csr(&place, "master.key", NONCE);
    assert_eq!((plain.code, plain.err.as_str()), (0, ""));
    assert_proves(&place, &plain.out, &onion);
    // OpenSSL can fail: with another character in the signature, it does.
    let mut forged = plain.out.clone();
    let at = forged.find("-----END").expect("PEM has an end") - 70;
    let at = at + usize::from(forged.as_bytes()[at] == b'\n');
    forged.replace_range(at..=at, if forged.as_bytes()[at] == b'A' { "B" } else { "A" });
    assert!(openssl(&place, &forged, "req -verify -noout").contains("verify failure"));

    let with_passphrase = |line: &str| {
        with_input(place.command(format!("{line} --passphrase-fd 0")), "correct horse\n").ok()
    };
    with_passphrase("key seal master.key sealed.key");
    let sealed = with_passphrase(&format!("key csr sealed.key --nonce {NONCE}"));
    assert_proves(&place, &sealed, &onion);
    let ours = [&plain.out, &sealed].map(|request| attribute(&place, request, "2.23.140.42"));
    assert!(ours[0] != ours[1] && ours[0].len() == 32, "{ours:?}");

    // In a session without a terminal, no passphrase can be asked for.
    let mut command =
        under(&place, "setsid --wait", ["key", "csr", "--nonce", NONCE, "sealed.key"]);
    assert_only_says(Answer::of(&mut command), 1, &["it is sealed"]);
}

#[test]
fn a_wrong_nonce_and_credentials_are_refused_with_the_reason() {
    let place = Place::new();
    place.new_key("master.key");
    place.rustbalance("key derive master.key main.periods --periods 3").ok();
    for (key, nonce, code, words) in [
        ("master.key", "", 64, "this one has 0"),
        ("master.key", &NONCE[..14], 64, "this one has 7"),
        ("master.key", &"ab".repeat(129), 64, "this one has 129"),
        ("master.key", &NONCE[1..], 64, "two hexadecimal digits"),
        ("master.key", &format!("0x{NONCE}"), 64, "two hexadecimal digits"),
        ("master.key", &format!("+1{NONCE}"), 64, "two hexadecimal digits"),
        ("master.key", &format!("aä1{NONCE}"), 64, "two hexadecimal digits"),
        ("main.periods", NONCE, 1, "only the master key can sign"),
        ("missing.key", NONCE, 1, "missing.key"),
    ] {
        assert_only_says(csr(&place, key, nonce), code, &[words]);
    }
    for bytes in [8, 128] {
        let request = csr(&place, "master.key", &"ab".repeat(bytes)).out;
        assert!(openssl(&place, &request, "req -verify -noout").contains("verify OK"), "{bytes}");
    }
}
