//! `key csr`, read by the real OpenSSL.

use std::process::Command;

use rustbalance_lab::require;
use rustbalance_vault::OnionAddress;
use support::program::{Answer, Place};

const NONCE: &str = "00ff10A0b1c2d3e4f5061728394a";

fn csr(place: &Place, key: &str, nonce: &str) -> Answer {
    place.rustbalance(&["key", "csr", key, "--nonce", nonce])
}

/// What OpenSSL says of a request, on both outputs.
fn openssl(place: &Place, request: &str, arguments: &str) -> String {
    require(&["openssl"]).expect("scripts/setup installs OpenSSL");
    std::fs::write(place.path("request.pem"), request).expect("the place is writable");
    let mut command = Command::new("openssl");
    command.args(arguments.split(' ')).arg("-in").arg(place.path("request.pem"));
    let output = command.output().expect("OpenSSL is installed");
    String::from_utf8([output.stdout, output.stderr].concat()).expect("OpenSSL prints text")
}

/// The hexadecimal value of an attribute, which has to be a set with an octet string.
fn attribute(place: &Place, request: &str, name: &str) -> String {
    let parsed = openssl(place, request, "asn1parse");
    let lines: Vec<&str> = parsed.lines().skip_while(|line| !line.ends_with(name)).collect();
    assert!(lines[1].contains("SET") && lines[2].contains("OCTET STRING"), "{parsed}");
    lines[2].rsplit(':').next().expect("a split has a part").to_owned()
}

/// OpenSSL verifies the request with the key that the address is, and finds the address in it.
fn assert_proves(place: &Place, request: &str, onion: &str) {
    let text = openssl(place, request, "req -verify -noout -text");
    assert!(text.contains("verify OK") && text.contains(&format!("DNS:{onion}\n")), "{text}");
    let address: OnionAddress = onion.parse().expect("`key new` prints an address");
    let public_key = address.public_key().map(|byte| format!("{byte:02x}")).join(":");
    assert!(text.replace([' ', '\n'], "").contains(&format!("pub:{public_key}")), "{text}");
    assert_eq!(attribute(place, request, "2.23.140.41"), NONCE.to_uppercase());
}

#[test]
fn openssl_verifies_the_request_of_a_key_and_of_its_sealed_copy() {
    let place = Place::new();
    let onion = place.rustbalance(&["key", "new", "master.key"]).out;
    let plain = csr(&place, "master.key", NONCE);
    assert_eq!((plain.code, plain.err.as_str()), (0, ""));
    assert_proves(&place, &plain.out, onion.trim());
    // OpenSSL can fail: with another character in the signature, it does.
    let mut forged = plain.out.clone();
    let at = forged.find("-----END").expect("PEM has an end") - 70;
    let at = at + usize::from(forged.as_bytes()[at] == b'\n');
    forged.replace_range(at..=at, if forged.as_bytes()[at] == b'A' { "B" } else { "A" });
    assert!(openssl(&place, &forged, "req -verify -noout").contains("verify failure"));

    std::fs::write(place.path("passphrase"), "correct horse\n").expect("the place is writable");
    let with_passphrase = |arguments: &[&str]| {
        let mut command = place.command(&[arguments, &["--passphrase-fd", "0"]].concat());
        let input = std::fs::File::open(place.path("passphrase")).expect("the test wrote it");
        let output = command.stdin(input).output().expect("the binary was built");
        assert!(output.status.success(), "{arguments:?}: {output:?}");
        String::from_utf8(output.stdout).expect("the command prints text")
    };
    with_passphrase(&["key", "seal", "master.key", "sealed.key"]);
    let sealed = with_passphrase(&["key", "csr", "sealed.key", "--nonce", NONCE]);
    assert_proves(&place, &sealed, onion.trim());
    let ours = [&plain.out, &sealed].map(|request| attribute(&place, request, "2.23.140.42"));
    assert!(ours[0] != ours[1] && ours[0].len() == 32, "{ours:?}");

    // In a session without a terminal, no passphrase can be asked for.
    let mut command = Command::new("setsid");
    command.arg("--wait").arg(support::binary()).args(["key", "csr", "--nonce", NONCE]);
    let locked = command.arg(place.path("sealed.key")).output().expect("util-linux is installed");
    let says_why = String::from_utf8_lossy(&locked.stderr).contains("it is sealed");
    assert!(locked.status.code() == Some(1) && locked.stdout.is_empty() && says_why, "{locked:?}");
}

#[test]
fn a_wrong_nonce_and_credentials_are_refused_with_the_reason() {
    let place = Place::new();
    place.rustbalance(&["key", "new", "master.key"]);
    place.rustbalance(&["key", "derive", "master.key", "main.periods", "--periods", "3"]);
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
        let said = csr(&place, key, nonce);
        assert!(said.code == code && said.out.is_empty() && said.err.contains(words), "{said:?}");
    }
    for bytes in [8, 128] {
        let request = csr(&place, "master.key", &"ab".repeat(bytes)).out;
        assert!(openssl(&place, &request, "req -verify -noout").contains("verify OK"), "{bytes}");
    }
}
