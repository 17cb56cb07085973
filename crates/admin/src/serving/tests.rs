//! The socket, asked by its own client and by clients that misbehave.

mod process;
mod upgrades;

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustbalance_proxy::status::BackendCommand;
use rustbalance_status::FullStatus;
use rustbalance_types::clock;
use serde_json::json;

pub(super) use self::process::SampleProcess;
use super::client::{self, AskError};
use super::upgrade::tests::Old;
use super::{BindError, BindFailure, PathState};
use crate::{
    BackendRequest, CircuitId, ClusterCommand, SecretText, TurboCommand, VaultCommand, Verdict,
    VerdictRequest, limits,
};

/// Serve the socket of a [`SampleProcess`].
async fn serve(
    path: &Path,
    path_state: PathState,
    resumed: tokio::sync::watch::Receiver<()>,
) -> Result<(), BindError> {
    let process = Arc::new(SampleProcess { has_log: true, ..SampleProcess::default() });
    super::serve(path, path_state, process, Arc::new(Old::default()), resumed).await
}

/// A status with something in every list, and with what is not known.
pub(super) fn sample() -> FullStatus {
    let service = json!({ "name": "main", "onion": "example.onion", "state": "ready",
        "summary": "Aggregating 1/1 Instances. Master Onion: example.onion",
        "instances": [{ "engine": "remote", "name": "elsewhere", "state": "serving",
            "intro_points": 3 }],
        "descriptors": [{ "period": 20_779, "revision": 123, "variants": 1, "intro_points": 6,
            "size_bytes": 14_000, "hsdirs_ok": 8, "hsdirs_total": 8,
            "published_at": "2026-01-01T00:00:00Z" }],
        "backends": [{ "virtual": 80, "address": "127.0.0.1:8080", "state": "up", "open": 3,
            "check": "ok" }] });
    let cluster = json!({ "id": "0123456789abcdef0123456789abcdef", "node": "node-a", "member": 0,
        "role": "leader", "quorum": true, "publisher": "node-b", "token": 42,
        "next_draw_at": "2026-01-01T00:10:00Z", "takeovers_total": 1,
        "members": [
            { "node": "node-a", "member": 0, "state": "serving", "points": 3, "named": true },
            { "node": "node-b", "member": 7, "state": "serving", "points": 3, "named": true,
              "skew_ms": 3, "heard_ms": 210 }] });
    rustbalance_status::testing::status(json!({ "version": "0.1.0", "pid": 4711, "ready": true,
        "circuits": "native", "turbo": true, "io": "epoll", "tasks": 90,
        "look_ups": { "hanging": 1 }, "memory": { "max_bytes": 1 << 30 },
        "links": [{ "core": 0, "guard": 1, "bytes_in_total": 1, "bytes_out_total": 2 }],
        "daemons": [{ "name": "ctor-1", "guards": [0, 2] }],
        "services": [service], "cluster": cluster }))
}

/// Run `asking` on a thread of its own while the socket is served.
fn while_served<T: Send + 'static>(
    path: &Path,
    asking: impl FnOnce(PathBuf) -> T + Send + 'static,
) -> T {
    let driver = tokio::runtime::Builder::new_current_thread().enable_all().build();
    driver.expect("a driver").block_on(async {
        let mut served =
            std::pin::pin!(serve(path, PathState::Free, tokio::sync::watch::channel(()).1));
        // One poll binds the socket, or says why not.
        tokio::select! {
            biased;
            ended = &mut served => ended.expect("the socket can be made"),
            () = tokio::task::yield_now() => {}
        }
        let path = path.to_owned();
        let asked = tokio::task::spawn_blocking(move || asking(path));
        tokio::select! {
            _ = &mut served => panic!("it has ended"),
            answer = asked => answer.expect("no panic"),
        }
    })
}

/// What `serve` says at once.
fn refusal(path: &Path) -> BindFailure {
    let driver = tokio::runtime::Builder::new_current_thread().enable_all().build();
    driver.expect("a driver").block_on(async {
        let served = tokio::time::timeout(
            Duration::from_secs(60),
            serve(path, PathState::Free, tokio::sync::watch::channel(()).1),
        );
        served.await.expect("it has bound the socket").expect_err("it has bound the socket").failure
    })
}

/// A directory, and a path for a socket in it.
fn place() -> (tempfile::TempDir, PathBuf) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("admin.sock");
    (directory, path)
}

#[test]
fn a_backend_is_taken_out_and_one_that_is_not_there_is_named() {
    let (_directory, path) = place();
    while_served(&path, |path| {
        let order = |address: &str, port, order| {
            let address = address.to_owned();
            BackendRequest { address, service: None, port, order }.send(&path)
        };
        assert_eq!(
            order("127.0.0.1:8080", Some(80), BackendCommand::Drain).expect("it is there"),
            1
        );
        let refused = order("127.0.0.1:8080", Some(81), BackendCommand::Drain);
        let refused = refused.expect_err("no such port");
        assert!(
            matches!(&refused, AskError::Refused { text, .. }
            if text == "there is no such backend as 127.0.0.1:8080"),
            "{refused}"
        );
    });
}

#[test]
fn a_circuit_is_closed_or_banned_by_its_id_and_one_that_is_not_open_is_named() {
    let (_directory, path) = place();
    while_served(&path, |path| {
        let close = |serial| client::close_circuit(&path, CircuitId { instance: 1, serial });
        close(42).expect("it is open");
        let refused = close(667).expect_err("it is not open");
        assert!(
            matches!(&refused, AskError::Refused { text, .. }
            if text == "there is no open circuit 1/667"),
            "{refused}"
        );
        let circuit = CircuitId { instance: 1, serial: 42 };
        let say = |verdict, seconds| {
            let lifetime = Duration::from_secs(seconds);
            VerdictRequest { circuit, verdict, lifetime }.send(&path)
        };
        say(Verdict::Banned, 600).expect("there is room");
        let refused = say(Verdict::Preferred, 600).expect_err("there is none").to_string();
        assert!(refused.contains("no such circuit is open"), "{refused}");
        let refused = say(Verdict::Banned, 1_000_000).expect_err("too long").to_string();
        assert!(refused.contains("at most 86400"), "{refused}");
    });
}

#[test]
fn events_the_log_level_and_turbo_are_asked_for_and_a_refusal_has_its_reason() {
    let (_directory, path) = place();
    while_served(&path, |path| {
        let numbers = |after| -> Vec<u64> {
            let events = client::events(&path, after).expect("an answer");
            events.into_iter().map(|event| event.number).collect()
        };
        assert_eq!((numbers(0), numbers(2), numbers(9)), (vec![1, 2, 3], vec![3], vec![]));
        assert_eq!(client::log_level(&path, None).expect("an answer"), "info");
        assert_eq!(client::log_level(&path, Some("info")).expect("it is right"), "info");
        let refused = client::log_level(&path, Some("infoo")).expect_err("a slip").to_string();
        assert!(refused.contains("\"infoo\" is no level; write off, error"), "{refused}");
        let wanted = client::turbo(&path, TurboCommand::Set(4)).expect("it can");
        assert!(wanted.enabled && wanted.instances == 4);
        let refused = client::turbo(&path, TurboCommand::Set(100)).expect_err("too many");
        assert!(refused.to_string().contains("1 to 99 instances"), "{refused}");
        let unlock = |text: Option<&str>| {
            let passphrase = text.map(|text| SecretText::new(text.to_owned()));
            VaultCommand::Unlock { passphrase }.send(&path)
        };
        assert!(unlock(None).expect("it answers").wants_passphrase);
        assert_eq!(unlock(Some("right")).expect("it is right").services, ["main"]);
        unlock(Some("wrong")).expect_err("it is wrong");
        let refused = VaultCommand::Lock { all: true }.send(&path);
        refused.expect_err("it is refused");
        let join = ClusterCommand::Join { ticket: SecretText::new("a ticket".to_owned()) };
        let refused = join.send(&path).expect_err("there is none").to_string();
        assert!(refused.contains("this is no node"), "{refused}");
        let refused = client::turbo(&path, TurboCommand::Set(99)).expect_err("it is not stored");
        assert!(refused.to_string().contains("disk full"), "{refused}");
    });
}

#[test]
fn the_api_is_spoken_on_the_socket_as_well_and_needs_no_token_there() {
    let (_directory, path) = place();
    while_served(&path, |path| {
        let ask = |head: &str, body: &str| {
            let mut stream = UnixStream::connect(&path).expect("it listens");
            let length = body.len();
            write!(stream, "{head} HTTP/1.1\r\nHost: x\r\nContent-Length: {length}\r\n\r\n{body}")
                .expect("it reads");
            let mut answer = String::new();
            stream.read_to_string(&mut answer).expect("it answers and closes");
            answer
        };
        let status = ask("GET /api/v1/status", "");
        assert!(status.starts_with("HTTP/1.1 200 OK\r\n"), "{status}");
        let document = status.split("\r\n\r\n").nth(1).expect("it has a body");
        let document: FullStatus = serde_json::from_str(document).expect("the status");
        assert_eq!(document, sample());
        assert!(ask("POST /api/v1/backends/order", "{}").starts_with("HTTP/1.1 400 "));
        assert!(ask("GET /", "").starts_with("HTTP/1.1 404 "), "no pages here");
        assert!(ask("GET /api/v1/vault/order", "").contains("this method is not allowed here"));
        let unlock = "{\"order\":\"unlock\",\"passphrase\":\"right\"}";
        let refused = ask("POST /api/v1/vault/order", unlock);
        assert!(refused.contains("unknown field `passphrase`"), "{refused}");
        assert_eq!(client::status(&path).expect("the other requests go on"), sample());
    });
}

#[test]
fn the_status_arrives_as_it_is_and_the_socket_is_ours_alone() {
    let (_directory, path) = place();
    let (status, mode) = while_served(&path, |path| {
        let mode = std::fs::metadata(&path).expect("it is there").permissions().mode();
        (client::status(&path).expect("an answer"), mode & 0o777)
    });
    assert_eq!((status, mode), (sample(), 0o600));
    assert!(!path.exists(), "the socket goes away with its server");
}

#[test]
fn the_document_has_the_fields_of_the_contract_and_null_for_what_is_not_known() {
    let json = serde_json::to_value(sample()).expect("JSON");
    let pointers = [
        ("/io", "\"epoll\""),
        ("/clock_skew_ms", "null"),
        ("/links/0/guard", "1"),
        ("/daemons/0/guards/1", "2"),
        ("/links/0/creates_refused_total", "null"),
        ("/services/0/state", "\"ready\""),
        ("/services/0/reason", "null"),
        ("/services/0/instances/0/engine", "\"remote\""),
        ("/services/0/instances/0/state", "\"serving\""),
        ("/services/0/instances/0/core", "null"),
        ("/services/0/instances/0/bytes_in_total", "null"),
        ("/services/0/instances/0/handed_off_total", "null"),
        ("/services/0/descriptors/0/hsdirs_ok", "8"),
        ("/services/0/descriptors/0/published_at", "\"2026-01-01T00:00:00Z\""),
        ("/services/0/backends/0/virtual", "80"),
        ("/services/0/backends/0/state", "\"up\""),
    ];
    for (pointer, expected) in pointers {
        let found = json.pointer(pointer).unwrap_or_else(|| panic!("{pointer} is missing"));
        assert_eq!(found.to_string(), expected, "{pointer}");
    }
}

#[test]
fn descriptors_can_be_asked_for_alone() {
    let (_directory, path) = place();
    let answer = while_served(&path, |path| client::descriptors(&path).expect("an answer"));
    assert_eq!(answer[0].service, "main");
    assert_eq!(answer[0].descriptors[0].descriptor.revision, 123);
}

/// What comes back for a line.
fn say(path: &Path, line: &[u8]) -> String {
    let mut stream = UnixStream::connect(path).expect("it listens");
    stream.write_all(line).expect("it reads");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("it answers and closes");
    answer
}

#[test]
fn a_line_asks_for_the_status_and_what_is_not_understood_is_answered_with_an_error() {
    let (_directory, path) = place();
    while_served(&path, |path| {
        let status: FullStatus =
            serde_json::from_str(&say(&path, b"{\"command\":\"status\"}\n")).expect("the status");
        assert_eq!(status, sample());
        let refused = say(&path, b"{\"command\":\"explode\"}\n");
        assert!(refused.starts_with("{\"error\":") && refused.contains("explode"), "{refused}");
        let refused = say(&path, b"{\"command\":\"unlock\",\"bytes\":1000000}\n");
        assert!(refused.contains("the passphrase is too long"), "{refused}");
        let refused = say(&path, b"{\"command\":\"unlock\",\"bytes\":1}\n\xff");
        assert!(refused.contains("not valid UTF-8"), "{refused}");
    });
}

#[test]
fn a_line_without_end_is_cut_and_silent_connections_do_not_keep_others_out_for_ever() {
    let (_directory, path) = place();
    while_served(&path, |path| {
        // Every slot but one is taken by a client that sends nothing.
        let connect = || UnixStream::connect(&path).expect("it listens");
        let silent: Vec<_> = (1..limits::ADMIN_CONNECTIONS_MAX).map(|_| connect()).collect();
        let mut endless = connect();
        let line = vec![b' '; limits::ADMIN_REQUEST_BYTES_MAX];
        endless.write_all(&line).expect("there is room");
        let mut answer = String::new();
        BufReader::new(endless).read_line(&mut answer).expect("an answer");
        assert!(answer.starts_with("{\"error\":"), "{answer}");
        client::status(&path).expect("the last slot is free again");
        // Now all are taken: the next one is served when a silent one has made room.
        let _last = connect();
        assert!(say(&path, b"{\"command\":\"status\"}\n").contains("example.onion"));
        for mut one in silent {
            // Nothing but an end: closed to make room, or by the deadline.
            one.set_read_timeout(Some(Duration::from_secs(60))).expect("a socket");
            assert_eq!(one.read(&mut [0]).expect("a close"), 0);
        }
    });
}

#[test]
fn idle_connections_make_room_for_a_request_before_their_deadline() {
    let (_directory, path) = place();
    while_served(&path, |path| {
        let connect = || UnixStream::connect(&path).expect("it listens");
        // This connection's deadline comes first, and it is not idle.
        let mut slow = connect();
        slow.write_all(b"{").expect("there is room");
        let _idle: Vec<_> = (0..limits::ADMIN_CONNECTIONS_MAX).map(|_| connect()).collect();
        client::status(&path).expect("an idle connection has made room");
        slow.write_all(b"\"command\":\"status\"}\n").expect("no deadline has passed");
        let mut answer = String::new();
        BufReader::new(slow).read_line(&mut answer).expect("an answer");
        assert!(answer.contains("example.onion"), "{answer}");
    });
}

#[test]
fn a_socket_of_a_dead_process_is_replaced_and_one_of_a_live_one_is_not() {
    let (_directory, path) = place();
    let live = UnixListener::bind(&path).expect("a new socket");
    assert!(matches!(refusal(&path), BindFailure::InUse));
    assert!(path.exists());
    drop(live);
    assert!(path.exists(), "std leaves the file, as a killed process does");
    while_served(&path, |path| client::status(&path).expect("an answer"));
}

#[test]
fn a_file_that_is_no_socket_is_never_removed() {
    let (_directory, path) = place();
    std::fs::write(&path, "a master key").expect("a new file");
    assert!(matches!(refusal(&path), BindFailure::NotASocket));
    assert_eq!(std::fs::read_to_string(&path).expect("it is still there"), "a master key");
    // Nor is a link to a socket followed.
    let link = path.with_file_name("link.sock");
    std::os::unix::fs::symlink(&path, &link).expect("a new link");
    assert!(matches!(refusal(&link), BindFailure::NotASocket));
}

#[test]
fn a_socket_whose_file_was_removed_is_made_anew() {
    let (_directory, path) = place();
    while_served(&path, |path| {
        std::fs::remove_file(&path).expect("it is there");
        let begun = clock::now();
        while client::status(&path).is_err() {
            assert!(clock::since(begun) < Duration::from_secs(60), "it comes back");
            std::thread::yield_now();
        }
    });
}

#[test]
fn a_socket_that_another_process_has_put_there_is_not_removed_at_the_end() {
    let (_directory, path) = place();
    let other = while_served(&path, |path| {
        std::fs::remove_file(&path).expect("it is there");
        UnixListener::bind(&path).expect("a new socket")
    });
    assert!(path.exists());
    drop(other);
}

#[test]
fn nobody_and_silence_are_told_apart() {
    let (_directory, path) = place();
    let nobody = client::status(&path).expect_err("nobody listens");
    assert!(matches!(nobody, AskError::NotListening { .. }));
    assert!(nobody.to_string().contains(&path.display().to_string()), "{nobody}");
    let _mute = UnixListener::bind(&path).expect("a new socket");
    let silent = client::status(&path).expect_err("nobody answers");
    assert!(matches!(silent, AskError::Silent { .. }), "{silent}");
}
