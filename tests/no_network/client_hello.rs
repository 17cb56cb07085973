//! The first packet of a link, beside that of the machine's own tor.

use std::process::Command;

use kit::{Answer, Place};
use support::client_hello::{of_the_binary, of_the_binary_with, of_tor};

use crate::common::{RUN, configured, hello};

#[test]
fn the_client_hello_is_that_of_the_machines_tor() {
    let ours = of_the_binary();
    println!("{ours:#?}");
    assert_eq!(ours, of_tor(&mut Command::new("tor"), &Place::new().path("tor")));
}

#[test]
fn both_programs_follow_the_machines_openssl_cnf() {
    let place = Place::new();
    let default = of_the_binary();
    // Both programs set suites and groups themselves, so those lines must have no effect.
    for settings in [
        "SignatureAlgorithms = rsa_pss_rsae_sha256:RSA+SHA256\nGroups = P-384\n\
         CipherString = HIGH:@SECLEVEL=3\nCiphersuites = TLS_AES_256_GCM_SHA384",
        "MaxProtocol = TLSv1.2\nOptions = -SessionTicket",
    ] {
        let sections = "openssl_conf = init\n[init]\nssl_conf = ssl\n[ssl]\nsystem_default = all";
        let file = place.write("openssl.cnf", format!("{sections}\n[all]\n{settings}\n"));
        let ours = of_the_binary_with(&[("OPENSSL_CONF", &file)]);
        let theirs = of_tor(Command::new("tor").env("OPENSSL_CONF", &file), &place.path("tor"));
        assert_eq!(ours, theirs, "{settings}");
        assert_ne!(ours, default, "{settings}");
    }
}

#[test]
fn an_openssl_without_ciphers_is_named_at_the_start() {
    let place = configured(hello());
    let text =
        "openssl_conf = init\n[init]\nproviders = all\n[all]\nbase = base\n[base]\nactivate = 1";
    let file = place.write("openssl.cnf", text);
    Answer::of(place.command(RUN).env("OPENSSL_CONF", file)).fails(78, &["check openssl.cnf"]);
}
