//! The two engines of clients' circuits, `[turbo] circuits = "native" | "arti"`. All other tests
//! run on the default, or on the engine that `RUSTBALANCE_TEST_CIRCUITS` names.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read as _, Write as _};
use std::time::Duration;

use rustbalance_lab::client::{fresh_user, sha256};
use rustbalance_lab::wait_until;
use rustbalance_types::clock;

use crate::arti_client::ArtiClient;
use crate::service::{Service, Spec, echo};

/// Exchanges of the visit whose cells are compared: more than any other circuit has.
const ROUNDS: usize = 12;
/// An upload that is larger than the buffers of all sockets on its way and back.
const UPLOAD_BYTES_MAX: usize = 48_000_000;
/// How far that upload runs ahead of the service: far more than the service accepts after its XOFF.
/// More would only take time, since C tor's XONs often allow no more than 300 kB/s after a stall.
const UPLOAD_LEAD_BYTES: usize = 6_000_000;

/// A service that sends back what it gets, on this engine.
fn echoing(engine: &str, vanguards: &'static str, lines: &str) -> Service {
    let turbo_lines = format!("circuits = {engine:?}\n{lines}");
    let spec =
        Spec { backends: vec![echo()], turbo_lines, vanguards: Some(vanguards), ..Spec::default() };
    let service = Service::start(&crate::lab().0, &spec);
    assert_eq!(service.status()["circuits"], engine);
    service
}

/// So many random bytes.
fn random(length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    rand::Rng::fill_bytes(&mut rand::rng(), &mut bytes);
    bytes
}

/// Circuits of the native engine that have closed because a peer broke the protocol.
fn violations(service: &Service) -> BTreeMap<String, u64> {
    let closed = service.status()["network"]["circuits_closed_total"].take();
    let mut closed: BTreeMap<String, u64> =
        serde_json::from_value(closed).expect("they are counts");
    closed.retain(|cause, count| *count > 0 && !["local", "destroyed"].contains(&cause.as_str()));
    closed
}

/// The cells of one visit as the guard sees them: `>` and `<`, each with a command. All have the
/// same size. Another circuit has to have the cells of the introduction point.
fn cells_of_a_visit(engine: &str, vanguards: &'static str) -> String {
    let log = "[log]\nformat = \"json\"\n\
        level = \"warn,rustbalance_link::creates=trace\"";
    let service = echoing(engine, vanguards, log);
    let stream = crate::lab().1.stream(&service.onion, 80, &fresh_user());
    let mut stream = stream.expect("the service can be reached");
    for length in [1, 498].repeat(ROUNDS / 2) {
        let (sent, mut back) = (random(length), vec![0; length]);
        stream.write_all(&sent).and_then(|()| stream.read_exact(&mut back)).expect("it is open");
        assert_eq!(back, sent);
    }
    let number = |line: &str, name: &str| -> Option<u64> {
        let (_, rest) = line.split_once(&format!("\"{name}\":"))?;
        rest.split(|letter: char| !letter.is_ascii_digit()).next()?.parse().ok()
    };
    wait_until("the log has the visit's last cell", 30, || {
        let mut circuits = BTreeMap::<u64, String>::new();
        for line in service.log().lines() {
            if let (Some(id), Some(command)) = (number(line, "circuit"), number(line, "command")) {
                let way = if line.contains("has left") { '>' } else { '<' };
                circuits.entry(id).or_default().push_str(&format!("{way}{command} "));
            }
        }
        // ESTABLISH_INTRO, INTRO_ESTABLISHED and INTRODUCE2, at the fourth relay in every mode.
        circuits.values().find(|cells| *cells == ">10 <11 >9 <3 >9 <3 >9 <3 >3 <3 <3 ")?;
        // From RENDEZVOUS1 on: with the EXTENDED2 before it, that cell would look like an exchange.
        let visit = format!(">3 {}", "<3 >3 ".repeat(ROUNDS + 1));
        circuits.into_values().find(|cells| cells.ends_with(&visit))
    })
    .unwrap_or_else(|error| panic!("{error}\n{}", service.log()))
}

/// Proves that a guard sees the same cells of a visit with both engines, in every mode of
/// vanguards: CREATE2, an EXTEND2 for each further hop, RENDEZVOUS1, BEGIN and CONNECTED, DATA.
#[test]
fn a_visit_has_the_same_cells_on_both_engines() {
    for (vanguards, extensions) in [("disabled", 3), ("lite", 3), ("full", 4)] {
        let (stem, visit) = (">9 <3 ".repeat(extensions), "<3 >3 ".repeat(ROUNDS + 1));
        for engine in ["native", "arti"] {
            let cells = cells_of_a_visit(engine, vanguards);
            assert_eq!(cells, format!(">10 <11 {stem}>3 {visit}"), "{engine}, {vanguards}");
        }
    }
}

/// Proves that arti's client gets its bytes back through both engines, with congestion control and
/// with fixed windows: more of them than either window has.
#[test]
fn an_arti_client_uploads_and_downloads_with_both_kinds_of_flow_control() {
    let lab = &crate::lab().0;
    let fixed = "[arti.override_net_params]\ncc_alg = 0";
    let clients = [ArtiClient::start(lab), ArtiClient::start_with(lab, fixed)];
    for engine in ["native", "arti"] {
        let service = echoing(engine, "lite", "");
        for client in &clients {
            let sent = random(700_000);
            let back = client.echo(&service.onion, &sent);
            let back = back.unwrap_or_else(|error| panic!("{engine}: {error}\n{}", service.log()));
            assert_eq!(sha256(&back), sha256(&sent), "{engine}");
        }
        assert_eq!(violations(&service), BTreeMap::new(), "{engine}");
    }
}

/// Proves that flow control works with C tor's client in both directions: its application sends
/// until everything on the way is full, and reads only then. C tor reads from its application for
/// as long as that keeps up, so only the service's count shows that the upload was stopped.
#[test]
fn a_c_tor_client_that_reads_late_is_stopped_and_loses_nothing() {
    let service = echoing("native", "lite", "");
    let stream = crate::lab().1.stream(&service.onion, 80, &fresh_user());
    let mut stream = stream.expect("the service can be reached");
    stream.set_timeout(Duration::from_secs(2)).expect("it is a socket");
    let taken = || service.status()["network"]["bytes_in_total"].as_u64().expect("it is a count");
    let (block, before, mut sent) = (random(65_521), taken(), 0);
    let mut moved = (before, clock::now());
    let taken = wait_until("the upload stands still", 120, || {
        let sent_max = UPLOAD_BYTES_MAX.min((moved.0 - before) as usize + UPLOAD_LEAD_BYTES);
        while sent < sent_max
            && let Ok(length) = stream.write(&block[sent % block.len()..])
        {
            sent += length;
        }
        if taken() > moved.0 + 50_000 {
            moved = (taken(), clock::now());
        }
        // The service alone buffers this much, so an earlier pause is not the work of flow control.
        let may_be_full = moved.0 - before > 1_000_000;
        (may_be_full && clock::since(moved.1) > Duration::from_secs(1)).then(|| taken() - before)
    });
    let taken = taken.unwrap_or_else(|error| panic!("{error}\n{:#}", service.status()));
    println!("the service has taken {taken} of {sent} bytes");
    assert!(taken < sent as u64, "nothing stops the client");
    let mut back = vec![0; sent];
    stream.set_timeout(Duration::from_secs(60)).expect("it is a socket");
    stream.read_exact(&mut back).unwrap_or_else(|error| panic!("{error}\n{:#}", service.status()));
    assert!(back.chunks(block.len()).all(|piece| block.starts_with(piece)), "of {sent} bytes");
    assert_eq!(violations(&service), BTreeMap::new());
}

/// Proves that the links to the guards in use lie on different cores, whichever core has asked.
#[test]
fn the_links_to_guards_lie_on_different_cores() {
    let turbo_lines = "circuits = \"native\"".to_owned();
    let spec = Spec { instances: 4, turbo_lines, ..Spec::default() };
    let service = Service::start(&crate::lab().0, &spec);
    let cores = wait_until("two links have circuits", 60, || {
        crate::lab().1.fetch_fresh(&service.onion, 80, "/").expect("the built-in page comes");
        let links = service.status()["links"].as_array()?.clone();
        let used = links.iter().filter(|link| link["circuits"].as_u64() > Some(0));
        let cores: Vec<_> = used.map(|link| link["core"].as_u64()).collect();
        (cores.len() >= 2).then_some(cores)
    });
    let cores = cores.unwrap_or_else(|error| panic!("{error}\n{:#}", service.status()));
    assert_eq!(BTreeSet::from_iter(&cores).len(), cores.len(), "{:#}", service.status());
}
