//! The two engines of clients' circuits, `[turbo] circuits = "native" | "arti"`. All other tests
//! run on the default, or on the engine that `RUSTBALANCE_TEST_CIRCUITS` names.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read as _, Write as _};
use std::time::Duration;

use kit::{Config, Json as _, Process, Value, clock, echoes};
use support::arti_client::ArtiClient;

use crate::scene::{NATIVE, Steps as _, echoing, lab, links_in_use, random, side_by_side, start};

const ENGINES: [&str; 2] = ["native", "arti"];
/// Exchanges of the visit whose cells are compared: more than any other circuit has.
const ROUNDS: usize = 12;
/// An upload that is larger than the buffers of all sockets on its way and back.
const UPLOAD_BYTES_MAX: usize = 48_000_000;
/// How far that upload runs ahead of the service: far more than the service accepts after its XOFF.
/// More would only take time, since C tor's XONs often allow no more than 300 kB/s after a stall.
const UPLOAD_LEAD_BYTES: usize = 6_000_000;

/// Starts a service that sends back what it gets, on this engine.
fn start_on(engine: &str, vanguards: &str, lines: &str) -> Process {
    let config = echoing().set("turbo.circuits", engine).vanguards(vanguards);
    let service = config.with(lines).start(lab());
    assert_eq!(service.status()["circuits"], engine);
    service
}

/// Asserts that the native engine has closed no circuit because a peer broke the protocol.
#[track_caller]
fn assert_no_violations(service: &Process) {
    let closed = service.status()["network"]["circuits_closed_total"].take();
    for (cause, count) in closed.as_object().expect("circuits are counted by cause") {
        assert!(*count == 0 || cause == "local" || cause == "destroyed", "{closed}");
    }
}

/// Returns the cells of each circuit in a log: `>` and `<`, each with a command.
fn cells(log: &str) -> Vec<String> {
    let mut circuits = BTreeMap::<u64, String>::new();
    for line in log.lines() {
        let fields = line.parse::<Value>().unwrap_or_default()["fields"].take();
        if let (Some(id), Some(command)) = (fields["circuit"].as_u64(), fields["command"].as_u64())
        {
            let way = if line.contains("has left") { '>' } else { '<' };
            circuits.entry(id).or_default().push_str(&format!("{way}{command} "));
        }
    }
    circuits.into_values().collect()
}

/// Returns the cells of one visit as the guard sees them. All have the same size. Another circuit
/// has to have the cells of the introduction point.
fn cells_of_a_visit(engine: &str, vanguards: &str) -> String {
    let log = "[log]\nformat = 'json'\nlevel = 'warn,rustbalance_link::creates=trace'";
    let service = start_on(engine, vanguards, log);
    let mut stream = service.open();
    assert!([1, 498].repeat(ROUNDS / 2).into_iter().all(|length| echoes(&mut stream, length)));
    service.wait_until("the log has the visit's last cell", 30, || {
        let circuits = cells(&service.err());
        // ESTABLISH_INTRO, INTRO_ESTABLISHED and INTRODUCE2, at the fourth relay in every mode.
        circuits.iter().find(|cells| *cells == ">10 <11 >9 <3 >9 <3 >9 <3 >3 <3 <3 ")?;
        // From RENDEZVOUS1 on: with the EXTENDED2 before it, that cell would look like an exchange.
        let visit = format!(">3 {}", "<3 >3 ".repeat(ROUNDS + 1));
        circuits.into_iter().find(|cells| cells.ends_with(&visit))
    })
}

/// Proves that a guard sees the same cells of a visit with both engines, in every mode of
/// vanguards: CREATE2, an EXTEND2 for each further hop, RENDEZVOUS1, BEGIN and CONNECTED, DATA.
#[test]
fn a_visit_has_the_same_cells_on_both_engines() {
    for (vanguards, extensions) in [("disabled", 3), ("lite", 3), ("full", 4)] {
        let (stem, visit) = (">9 <3 ".repeat(extensions), "<3 >3 ".repeat(ROUNDS + 1));
        let expected = format!(">10 <11 {stem}>3 {visit}");
        let found = side_by_side(ENGINES, |engine| cells_of_a_visit(engine, vanguards));
        assert_eq!(found, [expected.as_str(); 2], "{vanguards}");
    }
}

/// Proves that arti's client gets its bytes back through both engines, with congestion control and
/// with fixed windows: more of them than either window has.
#[test]
fn an_arti_client_uploads_and_downloads_with_both_kinds_of_flow_control() {
    let tables = ["", "[arti.override_net_params]\ncc_alg = 0"];
    let clients = side_by_side(tables, |tables| ArtiClient::start_with(lab(), tables));
    for service in side_by_side(ENGINES, |engine| start_on(engine, "lite", "")) {
        for client in &clients {
            let sent = random(700_000);
            let back = service.expect(client.echo(&service.onion, &sent));
            assert!(back == sent, "{}", service.report());
        }
        assert_no_violations(&service);
    }
}

/// Proves that flow control works with C tor's client in both directions: its application sends
/// until everything on the way is full, and reads only then. C tor reads from its application for
/// as long as that keeps up, so only the service's count shows that the upload was stopped.
#[test]
fn a_c_tor_client_that_reads_late_is_stopped_and_loses_nothing() {
    let service = start_on("native", "lite", "");
    let mut stream = service.open();
    stream.set_timeout(Duration::from_secs(2)).expect("the timeout is not zero");
    let taken = || service.status()["network"]["bytes_in_total"].number();
    let (block, before, mut sent) = (random(65_521), taken(), 0);
    let mut moved = (before, clock::now());
    let taken = service.wait_until("the upload stands still", 120, || {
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
    println!("the service has taken {taken} of {sent} bytes");
    assert!(taken < sent as u64, "nothing stops the client");
    let mut back = vec![0; sent];
    stream.set_timeout(Duration::from_secs(60)).expect("the timeout is not zero");
    service.expect(stream.read_exact(&mut back));
    assert!(back.chunks(block.len()).all(|piece| block.starts_with(piece)), "of {sent} bytes");
    assert_no_violations(&service);
}

/// Proves that the links to the guards in use lie on different cores, whichever core has asked.
#[test]
fn the_links_to_guards_lie_on_different_cores() {
    let service = start(&Config::new().instances(4).with(NATIVE));
    let cores = service.wait_until("two links have circuits", 60, || {
        service.visit(1);
        let cores = Vec::from_iter(links_in_use(&service.status()).map(|it| it["core"].as_u64()));
        (cores.len() >= 2).then_some(cores)
    });
    assert_eq!(BTreeSet::from_iter(&cores).len(), cores.len(), "{:#}", service.status());
}
