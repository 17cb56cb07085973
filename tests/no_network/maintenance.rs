//! A backend that returns from maintenance is checked before it gets streams, and one that only
//! closes shows it. The streams come from a listener, which needs no Tor.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::SocketAddr;
use std::sync::Arc;

use kit::{Process, assert_has, backend, free_address};
use rustbalance_types::sync::Mutex;

use crate::common::{connect, get, hello};

/// Starts a web server that answers each request with the status in `status`, and with `name`.
/// While a test holds that lock, the server answers nothing.
fn web_server(name: &'static str, status: Arc<Mutex<u16>>) -> String {
    backend(move |mut stream| {
        let head = BufReader::new(&stream).lines().map_while(Result::ok);
        head.take_while(|line| !line.is_empty()).for_each(drop);
        let status = *status.lock();
        let _ = write!(stream, "HTTP/1.0 {status} Whatever\r\n\r\n{name}");
    })
}

/// Returns the names of the servers that answer four requests.
fn visit(front: SocketAddr) -> String {
    (0..4).map(|_| get(front).and_then(|mut answer| answer.pop()).unwrap_or('-')).collect()
}

fn wait_for_backend(process: &Process, at: usize, state: &str, check: &str) {
    process.wait_for_main(check, 90, |main| {
        main["backends"][at]["state"] == state && main["backends"][at]["check"] == check
    });
}

#[test]
fn a_backend_gets_no_stream_between_its_maintenance_and_a_good_check() {
    let (status, front) = (Arc::new(Mutex::new(200)), free_address());
    let mended = web_server("m", Arc::clone(&status));
    let other = web_server("o", Arc::new(Mutex::new(200)));
    // No regular check comes during the test.
    let check = "check = { path = '/', interval_s = 3600, timeout_s = 60 }";
    let process = hello().backends([&mended, &other]).port(check).listen(front).start_offline();
    wait_for_backend(&process, 0, "up", "ok");
    wait_for_backend(&process, 1, "up", "ok");

    process.ask(["backend", "maintenance", &mended]);
    process.ask("reload");
    let mut held = status.lock();
    *held = 502;
    process.ask(["backend", "ready", &mended]);
    wait_for_backend(&process, 0, "down", "not checked since its maintenance");
    assert_eq!(visit(front), "oooo");
    drop(held);
    wait_for_backend(&process, 0, "down", "status 502");
    assert_eq!(visit(front), "oooo");

    process.ask(["backend", "maintenance", &mended]);
    *status.lock() = 200;
    process.ask(["backend", "ready", &mended]);
    wait_for_backend(&process, 0, "up", "ok");
    process.ask(["backend", "drain", &other]);
    assert_eq!(visit(front), "mmmm");
}

#[test]
fn a_tunnel_to_a_dead_server_fails_its_clients_and_its_row_says_so() {
    let front = free_address();
    let process = hello().backends([backend(drop)]).listen(front).start_offline();
    for _ in 0..3 {
        assert_eq!(connect(front).and_then(|mut stream| stream.read(&mut [0]).ok()), Some(0));
    }
    process.wait_for("three have failed", 90, |status| status["recent"]["failed"] == 3);
    assert_has(&process.ask("backend list"), &["closed it without an answer"]);
}
