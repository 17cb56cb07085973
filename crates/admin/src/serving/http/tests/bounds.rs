//! Clients that send too much, too slowly, too often, or something else than HTTP.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use rustbalance_types::clock;

use super::{Served, answer, while_served};
use crate::limits;

/// Whether the server still answers.
fn is_well(served: &Served) -> bool {
    served.ask("GET /healthz", &[], "").status == 200
}

#[test]
fn a_thousand_idle_connections_keep_no_health_check_out() {
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE).expect("the process has one");
    setrlimit(Resource::RLIMIT_NOFILE, soft.max(4096).min(hard), hard).expect("up to the hard one");
    while_served(|served| {
        let idle: Vec<TcpStream> = (0..1000).map(|_| served.connect()).collect();
        assert!(is_well(served));
        // The oldest ones made room.
        assert_eq!((&idle[0]).read(&mut [0]).unwrap_or_default(), 0);
        assert!(is_well(served));
    });
}

#[test]
fn a_request_that_comes_too_slowly_is_cut() {
    while_served(|served| {
        let begun = clock::now();
        let mut slow = served.connect();
        slow.write_all(b"GET /healthz HTTP/1.1\r\nHost: ").expect("it reads");
        let _ = slow.read(&mut [0; 1024]);
        let (took, limit) =
            (clock::since(begun), Duration::from_secs(limits::HTTP_HEAD_SECONDS_MAX));
        assert!(took >= limit && took < limit * 10, "{took:?}");
        assert!(is_well(served));
    });
}

#[test]
fn a_body_that_is_too_large_is_refused_with_an_answer() {
    while_served(|served| {
        let body = "a".repeat(10 << 20);
        let answered = served.form("/login", "", &body);
        assert_eq!(answered.status, 413, "{answered:?}");
        assert_eq!(answered.header("cache-control"), Some("no-store"));
        // Without a length, it is cut where it is too long.
        let mut stream = served.connect();
        let head = format!(
            "POST /login HTTP/1.1\r\nHost: {}\r\n\
             Content-Type: application/x-www-form-urlencoded\r\n\
             Transfer-Encoding: chunked\r\nConnection: close\r\n\r\n{:x}\r\n",
            served.address,
            body.len()
        );
        stream.write_all(head.as_bytes()).expect("it reads");
        stream.write_all(body.as_bytes()).expect("it reads");
        assert_eq!(answer(&stream).status, 413);
        assert!(is_well(served));
    });
}

#[test]
fn what_is_no_http_is_refused_and_touches_nobody() {
    while_served(|served| {
        let long = format!("GET / HTTP/1.1\r\nA: {}\r\n\r\n", "a".repeat(64 << 10));
        for text in [
            "nonsense\r\n\r\n",
            "GET / HTTP/9.9\r\n\r\n",
            "GET / HTTP/1.1\r\nno colon\r\n\r\n",
            "POST / HTTP/1.1\r\nContent-Length: -1\r\n\r\n",
            "\u{16}\u{3}\u{1}\u{2}\0\u{1}\0\u{1}\u{fc}\u{3}\u{3}",
            &long,
        ] {
            let mut stream = served.connect();
            // The server may have closed before all is written.
            let _ = stream.write_all(text.as_bytes());
            let mut found = Vec::new();
            let _ = stream.read_to_end(&mut found);
            let found = String::from_utf8_lossy(&found);
            assert!(found.is_empty() || found.starts_with("HTTP/1.1 4"), "{text:.40}: {found}");
        }
        assert!(is_well(served));
    });
}

/// Open a stream of events, and read to its first event.
fn follow(served: &Served, line: &str) -> BufReader<TcpStream> {
    let mut stream = served.connect();
    let request = format!("GET /events HTTP/1.1\r\nHost: {}\r\n{line}\r\n\r\n", served.address);
    stream.write_all(request.as_bytes()).expect("it reads");
    let mut stream = BufReader::new(stream);
    let mut text = String::new();
    while !text.contains("\ndata: ") {
        assert_ne!(stream.read_line(&mut text).expect("it goes on"), 0, "{text}");
    }
    assert!(text.contains("event: live\n") && text.contains("Aggregating 1/1"), "{text}");
    stream
}

#[test]
fn open_pages_get_live_events_up_to_a_bound_and_until_the_logout() {
    while_served(|served| {
        let (cookie, csrf) = served.log_in();
        let mut page = follow(served, &cookie);
        let bearer = served.bearer();
        let others: Vec<_> = std::thread::scope(|scope| {
            let open = || follow(served, &bearer);
            let opened: Vec<_> =
                (1..limits::HTTP_EVENT_STREAMS_MAX).map(|_| scope.spawn(open)).collect();
            opened.into_iter().map(|one| one.join().expect("no panic")).collect()
        });
        let refused = served.ask("GET /events", &[&bearer], "");
        assert_eq!((refused.status, refused.header("retry-after")), (503, Some("5")));
        assert!(is_well(served));
        served.form("/logout", &cookie, &format!("csrf={csrf}"));
        let mut rest = Vec::new();
        page.read_to_end(&mut rest).expect("it ends");
        drop(others);
        follow(served, &bearer);
    });
}
