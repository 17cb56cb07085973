//! The bounds of `[defence]` on a client's circuit.

use std::io::{Read as _, Write as _};

use rustbalance_lab::client::fresh_user;
use rustbalance_lab::wait_until;

use crate::service::{Service, Spec, echo};

#[test]
fn a_circuit_closes_at_its_bytes_and_at_its_age() {
    let (lab, client) = crate::lab();
    let service_lines = "[defence]\ncircuit_bytes_max = 100000\ncircuit_age_max_s = 20".to_owned();
    let service =
        Service::start(lab, &Spec { backends: vec![echo()], service_lines, ..Spec::default() });
    let found = |check: &str| service.status()["defence_total"][check].as_u64();
    let open = || {
        let stream = || client.stream(&service.onion, 80, &fresh_user()).ok();
        wait_until("a client is served", 120, stream).expect("it is")
    };
    let (mut stream, mut chunk) = (open(), [7; 20_000]);
    let mut echoes = || stream.write_all(&chunk).is_ok() && stream.read_exact(&mut chunk).is_ok();
    assert_eq!((0..10).take_while(|_| echoes()).count(), 2, "both directions count");
    assert_eq!(found("circuit_bytes"), Some(1));

    let mut stream = open();
    let mut echoes = || stream.write_all(b"x").is_ok() && stream.read_exact(&mut [0]).is_ok();
    assert!(echoes());
    wait_until("it closes", 90, || (!echoes()).then_some(())).expect("it is too old");
    assert!(found("circuit_age") >= Some(1) && found("circuit_bytes") == Some(1));
    assert!(service.log().contains("circuit_age_max_s"), "{}", service.log());
}
