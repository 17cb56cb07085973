//! The library leaves its host alone, and the host cannot change what guards see.

use std::sync::Arc;

use kit::Place;
use rustbalance::{Launch, MasterKey, RedactingWriter};
use rustls::crypto::{CryptoProvider, ring};
use support::client_hello;

#[test]
fn guards_see_the_binarys_client_hello_whichever_provider_the_program_has() {
    let of_this_program = || {
        let place = Place::new();
        client_hello::record(|arti| {
            place.configure(format!("state_dir = 'state'\nadded_services_max = 1\n{arti}"));
            Launch::new_full(super::load(&place)).spawn(drop).expect("the file is right")
        })
    };
    let expected = client_hello::of_the_binary();
    assert_eq!(of_this_program(), expected);
    let other = CryptoProvider {
        cipher_suites: vec![ring::cipher_suite::TLS13_CHACHA20_POLY1305_SHA256],
        kx_groups: vec![ring::kx_group::SECP384R1],
        ..rustbalance_types::tls::provider()
    };
    other.install_default().expect("the library has installed no provider");
    assert_eq!(of_this_program(), expected);
}

#[test]
fn no_feature_of_ours_removes_a_programs_log_lines() {
    let tree = super::dependencies("rustbalance");
    assert!(tree.lines().any(|line| line.starts_with("tracing v") && line.contains("std")));
    assert_eq!(tree.lines().find(|line| line.contains("max_level")), None);
}

#[test]
fn a_programs_log_is_redacted_also_in_colour() {
    let place = Place::new();
    let file = Arc::new(std::fs::File::create(place.path("log")).expect("there is room"));
    let writer = move || RedactingWriter::new(Arc::clone(&file));
    let subscriber = tracing_subscriber::fmt().with_ansi(true).with_writer(writer).finish();
    let onion = MasterKey::generate().onion_address();
    tracing::subscriber::with_default(subscriber, || tracing::warn!(%onion, "visit {onion}"));
    let log = place.read("log");
    assert_eq!(log.matches("[redacted].onion").count(), 2, "{log:?}");
}
