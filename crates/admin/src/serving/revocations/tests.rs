//! The new process's side, with old processes that cannot take a revocation.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::Arc;

use super::{Greeting, OldProcess, Revocation, RevocationAnswer, Unreached};
use crate::serving::upgrade::tests::assert_unchanged;

/// Connect to a process that answers the first line with `greeting`; also returns its end.
fn connect(greeting: &str) -> (Arc<OldProcess>, UnixStream) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("admin.sock");
    let listener = UnixListener::bind(&path).expect("the path is free");
    std::thread::scope(|scope| {
        let old = scope.spawn(|| {
            let (mut stream, _) = listener.accept().expect("the new process connects");
            BufReader::new(&stream)
                .read_line(&mut String::new())
                .expect("the new process sends a line");
            writeln!(stream, "{greeting}").expect("the new process waits for the answer");
            stream
        });
        (OldProcess::connect(&path), old.join().expect("no panic"))
    })
}

fn close(old: &Arc<OldProcess>) -> Result<bool, Unreached> {
    let driver = tokio::runtime::Builder::new_current_thread().build().expect("a driver");
    driver.block_on(Arc::clone(old).send(Revocation::Close { circuit: "0/1".to_owned() }))
}

#[test]
fn a_process_that_has_ended_has_no_circuit() {
    let (old, end) = connect(r#"{"next_serial":7}"#);
    assert!(old.is_connected() && old.next_serial() == 7);
    drop(end);
    assert_eq!(close(&old), Ok(false));
    assert!(!old.is_connected());
}

#[test]
fn a_late_answer_is_no_receipt_for_the_next_line() {
    let (old, mut end) = connect(r#"{"next_serial":7}"#);
    assert!(matches!(close(&old), Err(Unreached::Connection(_))));
    let last_line = BufReader::new(&end).lines().nth(2).expect("three lines have come");
    assert_eq!(last_line.expect("it is text"), r#"{"drain":"finish"}"#);
    writeln!(end, r#"{{"found":true}}"#).expect("the connection is open");
    assert!(matches!(close(&old), Err(Unreached::Connection(_))));
    drop(end);
    assert!(old.is_connected() && !old.is_connected(), "the end is behind the answer");
}

/// The lines are those of the release 0.6.0, which may be the other process.
#[test]
fn the_lines_of_a_release_are_read_and_written_unchanged() {
    for line in [
        r#"{"clients":{"onion":"a.onion","update":{"entries":{}}}}"#,
        r#"{"verdict":{"circuit":"1/7","verdict":"banned","seconds":60}}"#,
        r#"{"close":{"circuit":"1/7"}}"#,
        r#"{"backend":{"address":"127.0.0.1:80","service":"main","port":80,"order":"drain"}}"#,
        r#"{"admission":{"service":null,"limits":{"rate":5,"effort":9,"seconds":60}}}"#,
    ] {
        assert_unchanged::<Revocation>(line);
    }
    assert_unchanged::<Greeting>(r#"{"next_serial":42}"#);
    assert_unchanged::<RevocationAnswer>(r#"{"found":true}"#);
}

/// A later release has to send these lines too, or an old process of this one cuts its streams.
#[test]
fn the_commands_of_a_drain_keep_their_form() {
    for line in [
        r#"{"drain":"keep_streams"}"#,
        r#"{"drain":{"configure":{"onion":"a.onion","settings":{}}}}"#,
        r#"{"drain":{"retain":{"onions":["a.onion"],"finishes_streams":false}}}"#,
        r#"{"drain":{"holds_keys":{"onions":["a.onion"],"all":true}}}"#,
        r#"{"drain":"finish"}"#,
        r#"{"drain":{"stop":{"cause":"the keys are wiped"}}}"#,
    ] {
        assert_unchanged::<Revocation>(line);
    }
}

#[test]
fn a_process_that_refuses_to_stop_counts_as_holding_keys_until_it_has_ended() {
    let (old, mut end) = connect(r#"{"next_serial":7}"#);
    let mut refuse = || writeln!(end, r#"{{"error":"unknown line"}}"#).expect("it is open");
    refuse();
    assert!(old.holds_keys(Vec::new(), false));
    refuse();
    assert!(!old.stop("a test"));
    drop(end);
    assert!(!old.holds_keys(Vec::new(), false) && old.stop("a test"));
}
