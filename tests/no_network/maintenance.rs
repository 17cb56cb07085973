//! A backend that returns from maintenance is checked before it gets streams, and one that only
//! closes shows it. The streams come from a listener, which needs no Tor.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use rustbalance_types::sync::Mutex;
use support::free_address;
use support::program::{NO_NETWORK, Place};
use support::running::Process;

/// Starts a web server that answers each request with the status in `status`, and with `name`.
/// While a test holds that lock, the server answers nothing.
fn web_server(name: &'static str, status: Arc<Mutex<u16>>) -> String {
    let serve = move |mut stream: TcpStream| {
        let head = BufReader::new(&stream).lines().map_while(Result::ok);
        head.take_while(|line| !line.is_empty()).for_each(drop);
        let status = *status.lock();
        let _ = write!(stream, "HTTP/1.0 {status} Whatever\r\n\r\n{name}");
    };
    rustbalance_lab::backend(serve).expect("loopback has ports")
}

/// Returns the names of the servers that answer four requests.
fn visit(front: SocketAddr) -> String {
    let request = |_| {
        let mut stream = TcpStream::connect(front).expect("it listens");
        stream.set_read_timeout(Some(Duration::from_secs(30))).expect("it is a socket");
        stream.write_all(b"GET / HTTP/1.0\r\n\r\n").expect("it reads");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("a server answers");
        answer.pop().unwrap_or('-')
    };
    (0..4).map(request).collect()
}

#[test]
fn a_backend_gets_no_stream_between_its_maintenance_and_a_good_check() {
    let status = Arc::new(Mutex::new(200));
    let mended = web_server("m", Arc::clone(&status));
    let other = web_server("o", Arc::new(Mutex::new(200)));
    let front = free_address();
    let place = Place::new();
    // No regular check comes during the test.
    place.configure(&format!(
        "state_dir = 'state'\n[turbo]\ninstances = 1\n[[listen]]\naddress = '{front}'\n\
         virtual = 80\n[[service]]\n[[service.port]]\nvirtual = 80\n\
         backends = ['{mended}', '{other}']\n\
         [service.port.check]\npath = '/'\ninterval_s = 3600\ntimeout_s = 60\n{NO_NETWORK}"
    ));
    let does = |words: &[&str]| {
        let answer = place.rustbalance(&[words, &["--config", "rustbalance.toml"]].concat());
        assert_eq!(answer.code, 0, "{answer:?}");
    };
    let mut process = Process::start(&place);
    let mut wait_for = |at: usize, state: &str, check: &str| {
        process.wait_for(check, |process| {
            let backend = process.status()?["services"][0]["backends"][at].take();
            (backend["state"] == state && backend["check"] == check).then_some(())
        });
    };
    wait_for(0, "up", "ok");
    wait_for(1, "up", "ok");

    does(&["backend", "maintenance", &mended]);
    does(&["reload"]);
    let mut held = status.lock();
    *held = 502;
    does(&["backend", "ready", &mended]);
    wait_for(0, "down", "not checked since its maintenance");
    assert_eq!(visit(front), "oooo");
    drop(held);
    wait_for(0, "down", "status 502");
    assert_eq!(visit(front), "oooo");

    does(&["backend", "maintenance", &mended]);
    *status.lock() = 200;
    does(&["backend", "ready", &mended]);
    wait_for(0, "up", "ok");
    does(&["backend", "drain", &other]);
    assert_eq!(visit(front), "mmmm");
}

#[test]
fn a_tunnel_to_a_dead_server_fails_its_clients_and_its_row_says_so() {
    let tunnel = rustbalance_lab::backend(drop).expect("loopback has ports");
    let (place, front) = (Place::new(), free_address());
    place.configure(&format!(
        "state_dir = 'state'\n[turbo]\ninstances = 1\n[[listen]]\naddress = '{front}'\n\
         virtual = 80\n[[service]]\n[[service.port]]\nvirtual = 80\n\
         backends = ['{tunnel}']\n{NO_NETWORK}"
    ));
    let mut process = Process::start(&place);
    for _ in 0..3 {
        let read = TcpStream::connect(front).and_then(|mut stream| stream.read(&mut [0]));
        assert_eq!(read.ok(), Some(0));
    }
    process.wait_for("three have failed", |process| {
        (process.status()?["recent"]["failed"] == 3).then_some(())
    });
    let listed = place.rustbalance(&["backend", "list", "--config", "rustbalance.toml"]);
    assert!(listed.out.contains("closed it without an answer"), "{listed:?}");
}
