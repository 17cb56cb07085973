//! The login reaches the `outbound_proxy`, and a proxy that gives no connection is named with its
//! answer. The proxy is a script of the test, and connects to nothing.

use std::io::{Read as _, Write as _};

use kit::{Place, Process, assert_has, assert_lacks, backend, free_address};
use support::unfolded;

use crate::common::{assert_line, configured, has_line, hello};

/// Each message that a proxy expects, with its answer.
type Script = Vec<(&'static [u8], &'static [u8])>;

/// The request for the one relay of `NO_NETWORK`, with the login `ops:blue@door`.
const CONNECT: &[u8] = b"CONNECT 127.0.0.1:1 HTTP/1.1\r\nHost: 127.0.0.1:1\r\n\
    Proxy-Authorization: Basic b3BzOmJsdWVAZG9vcg==\r\n\r\n";
const SOCKS5_METHODS: (&[u8], &[u8]) = (&[5, 2, 2, 0], &[5, 2]);
const SOCKS5_LOGIN: &[u8] = b"\x01\x03ops\x09blue@door";
const SOCKS5_CONNECT: &[u8] = &[5, 1, 0, 1, 127, 0, 0, 1, 0, 1];
const SOCKS4_CONNECT: &[u8] = b"\x04\x01\0\x01\x7f\0\0\x01ops\0";
const HTTP: &str = "http://ops:blue%40door@";
const SOCKS5: &str = "socks5://ops:blue%40door@";

/// Starts a proxy that closes a connection at the first byte that is not in its script.
fn proxy(script: Script) -> String {
    backend(move |mut stream| {
        for (expected, answer) in &script {
            let mut asked = vec![0; expected.len()];
            if stream.read_exact(&mut asked).is_err() || asked != *expected {
                return;
            }
            let _ = stream.write_all(answer);
        }
        let _ = stream.read(&mut [0]);
    })
}

fn place(login: &str, address: &str) -> Place {
    configured(hello().set("arti.channel.outbound_proxy", format!("{login}{address}")))
}

fn says(place: &Place, command: &str) -> String {
    unfolded(&place.run(command).out)
}

/// Asserts that `doctor`, the log and the status name a proxy with its answer, and hide its login.
fn assert_named(login: &str, address: &str, answer: &str) {
    let (place, name) = (place(login, address), format!("the outbound_proxy {address} "));
    let before = says(&place, "doctor");
    let process = Process::start(&place);
    process.wait_until(answer, 90, || has_line(&process.err(), &[&name, answer]));
    for text in [before, process.err(), says(&place, "status"), says(&place, "doctor")] {
        assert_line(&text, &[&name, answer]);
        assert_lacks(&text, &["door"]);
    }
}

#[test]
fn each_kind_of_proxy_gets_its_login() {
    let granted: &[u8] = &[5, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    let cases: [(&str, Script); 3] = [
        (HTTP, vec![(CONNECT, b"HTTP/1.1 200 OK\r\n\r\n")]),
        (SOCKS5, vec![SOCKS5_METHODS, (SOCKS5_LOGIN, &[1, 0]), (SOCKS5_CONNECT, granted)]),
        ("socks4://ops@", vec![(SOCKS4_CONNECT, &[0, 0x5a, 0, 0, 0, 0, 0, 0])]),
    ];
    for (login, script) in cases {
        let place = place(login, &proxy(script));
        assert_has(&says(&place, "doctor"), &["reaches a relay"]);
        let process = Process::start(&place);
        process
            .wait_for(login, 90, |status| status["network"]["connected_total"].as_u64() > Some(0));
    }
}

#[test]
fn a_proxy_that_gives_no_connection_is_named_with_its_answer() {
    let not_allowed: &[u8] = &[5, 2, 0, 1, 0, 0, 0, 0, 0, 0];
    let accepted: (&[u8], &[u8]) = (SOCKS5_LOGIN, &[1, 0]);
    let cases = [
        (HTTP, proxy(vec![(CONNECT, b"HTTP/1.1 407 No\r\n\r\n<p>")]), "407; it refuses the login"),
        (HTTP, proxy(vec![(CONNECT, b"HTTP/1.1 403 No\r\n\r\n")]), "the HTTP status 403"),
        (HTTP, free_address().to_string(), "cannot be reached (connection refused)"),
        (HTTP, proxy(vec![(SOCKS5_CONNECT, b"")]), "closes the connection"),
        (SOCKS5, proxy(vec![SOCKS5_METHODS, (SOCKS5_LOGIN, &[1, 1])]), "refuses the login"),
        (SOCKS5, proxy(vec![SOCKS5_METHODS, accepted, (SOCKS5_CONNECT, not_allowed)]), "ALLOWED"),
        ("socks5://", proxy(vec![(&[5, 1, 0], &[5, 255])]), "asks for a login"),
    ];
    std::thread::scope(|scope| {
        for (login, address, answer) in &cases {
            scope.spawn(|| assert_named(login, address, answer));
        }
    });
}
