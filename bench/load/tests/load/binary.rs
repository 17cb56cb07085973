//! `rb-load` as people and scripts meet it: output, files and exit codes.

use std::process::Command;

use kit::{Answer, Place, Program, Signal, assert_has};

use crate::server::{HELLO_SHA256, Server, url};

const RB_LOAD: &str = env!("CARGO_BIN_EXE_rb-load");

/// The binary with a proxy, a URL and more.
fn command(socks: &str, url: &str, more: &[&str]) -> Command {
    let mut command = Command::new(RB_LOAD);
    command.args(["--socks", socks, url]).args(more);
    command
}

/// Run it against a server of its own.
fn rb_load(port: u16, path: &str, more: &[&str]) -> Answer {
    Answer::of(&mut command(&Server::start_apart().address.to_string(), &url(port, path), more))
}

#[test]
fn success_is_zero_and_the_report_is_plain_text() {
    let hash = ["--clients", "3", "--requests", "20", "--expect-sha256", HELLO_SHA256];
    let answer = rb_load(80, "/hello", &hash);
    assert_eq!(answer.err, "", "it was over soon");
    let text = answer.ok();
    assert_has(&text, &["closed loop; 3 clients; kept circuits", "requests     20 in "]);
    assert_has(&text, &["20 succeeded, 0 failed", "received     220 bytes", "circuits     3 new"]);
    assert_has(&text, &["p99.9", "first byte, seconds", "####"]);
    assert!(!text.contains(".onion"), "a report may be passed on:\n{text}");
}

#[test]
fn a_failed_request_is_one_and_is_named() {
    let answer = rb_load(1000 + 0xF2, "/hello", &["--clients", "1", "--requests", "2"]);
    assert_has(&answer.out, &["SOCKS reply 0xF2: onion service introduction failed"]);
    answer.fails(1, &[]);
}

#[test]
fn json_is_one_object_with_numbers() {
    let more = ["--json", "--rate", "100", "--requests", "10", "--circuits", "fresh"];
    let answer = rb_load(80, "/status/503", &more);
    assert_eq!(answer.code, 1);
    let report: serde_json::Value = answer.out.parse().expect("the report is JSON");
    assert_eq!(report["load"], serde_json::json!({ "kind": "open", "rate": 100.0 }));
    assert_eq!((&report["circuits"], &report["circuits_new"]), (&"fresh".into(), &10.into()));
    assert_eq!((&report["requests"], &report["failed"]), (&10.into(), &10.into()));
    assert_eq!(report["failures"][0]["code"], "status-503");
    assert_eq!(report["first_byte"]["p50_s"], serde_json::Value::Null);
}

#[test]
fn a_csv_file_has_a_row_for_each_request() {
    let place = Place::new();
    rb_load(80, "/hello", &["--requests", "25", "--csv", &place.name("rows.csv")]).ok();
    let text = place.read("rows.csv");
    let (head, rows) = text.split_once('\n').expect("a head");
    let columns: Vec<&str> = head.split(',').collect();
    assert_eq!(columns[..3], ["intended_s", "start_s", "connected_s"]);
    assert_eq!(columns[3..7], ["first_byte_s", "last_byte_s", "bytes", "outcome"]);
    assert_eq!(rows.lines().count(), 25);
    for row in rows.lines() {
        let fields: Vec<&str> = row.split(',').collect();
        assert_eq!((fields.len(), fields[5], fields[6]), (columns.len(), "11", "ok"), "{row}");
    }
}

/// A file that exists is not overwritten, and not a request is sent.
#[test]
fn an_existing_file_is_73() {
    let (place, server) = (Place::new(), Server::start_apart());
    let mut command = command(&server.address.to_string(), &url(80, "/hello"), &["--csv"]);
    Answer::of(command.arg(place.write("rows.csv", "mine"))).fails(73, &["never overwritten"]);
    assert_eq!(place.read("rows.csv"), "mine");
    assert!(server.users().is_empty());
}

/// A mistyped command line is answered with what to write, and exit code 64.
#[test]
fn usage_is_64_with_a_sentence() {
    let good = url(80, "/");
    let https = good.replace("http://", "https://");
    let cases: &[(&str, &[&str], &str)] = &[
        (&https, &[], "https is not supported"),
        ("http://example.org/", &[], "onion services that you run yourself"),
        ("http://short.onion/", &[], "56 letters"),
        (&good, &["--clients", "2001"], "choose from 1 to 2000"),
        (&good, &["--rate", "2001"], "choose from 0.001 to 2000"),
        (&good, &["--duration", "25h"], "choose from 0.001 s to 86400 s"),
        (&good, &["--duration", "30"], "ms, s, m or h"),
        (&good, &["--rate", "1", "--hold"], "cannot be used with"),
        (&good, &["--hold", "--circuits", "fresh"], "keep their circuits"),
        (&good, &["--expect-sha256", "ab"], "64 hexadecimal digits"),
    ];
    for (url, more, sentence) in cases {
        Answer::of(&mut command("127.0.0.1:9", url, more)).fails(64, &[sentence]);
    }
    Answer::of(Command::new(RB_LOAD).arg(&good)).fails(64, &["--socks"]);
}

/// No proxy: 69, what to do, and no empty file is left behind.
#[test]
fn an_unreachable_proxy_is_69() {
    let listener = std::net::TcpListener::bind("127.0.0.4:0").expect("loopback");
    let gone = listener.local_addr().expect("bound").to_string();
    drop(listener);
    let place = Place::new();
    let mut command = command(&gone, &url(80, "/"), &["--csv", &place.name("rows.csv")]);
    Answer::of(&mut command).fails(69, &[&gone, "start tor"]);
    assert!(!place.path("rows.csv").exists());
}

#[test]
fn help_teaches() {
    let text = Answer::of(Command::new(RB_LOAD).arg("--help")).ok();
    assert!(text.contains("that you run yourself"), "{text}");
    assert_eq!(text.matches("rb-load --socks").count(), 3, "three examples: {text}");
}

/// Ctrl-C ends a run with its report and its rows; what succeeded until then is a success.
#[test]
fn an_interruption_ends_with_the_report() {
    let server = Server::start_apart();
    let more = ["--duration", "1h", "--requests", "10000000", "--clients", "2"];
    let load = Program::start(&mut command(&server.address.to_string(), &url(80, "/hello"), &more));
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    runtime.block_on(server.wait_for_requests(50));
    load.signal(Signal::SIGINT);
    assert_has(&load.finish(300).ok(), &["interrupted: ", " 0 failed"]);
}
