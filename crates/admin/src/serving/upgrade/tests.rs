//! The old process's side, with successors that keep to the dialogue and with others.

use std::io;
use std::os::unix::net::UnixStream;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use rustbalance_types::state_dir::StateDirError;
use rustbalance_types::sync::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};

use super::{HandoverTerms, Reply, Succession, SuccessionError, SuccessorRequest, serve_handover};
use crate::serving::request_line::RequestLine;
use crate::{AdminError, InheritedService, Revocation};

/// Remembers what is asked of it.
#[derive(Default)]
pub(crate) struct Old {
    /// What was called, in order.
    calls: Mutex<Vec<&'static str>>,
    /// How often it cannot go on.
    held: Mutex<usize>,
    /// Whether it goes on and on.
    refuses_to_drain: bool,
    /// Whether it cannot be taken over.
    refuses: bool,
}

impl Old {
    /// Something was called.
    fn note(&self, call: &'static str) {
        self.calls.lock().push(call);
    }
}

impl Succession for Old {
    fn offer(&self, _: Option<&str>) -> Result<HandoverTerms, SuccessionError> {
        self.note("offer");
        if self.refuses {
            Err(SuccessionError::Ending)
        } else {
            Ok(HandoverTerms {
                state_dir: "/state".into(),
                creates: 25,
                rest_ms: 10,
                services: vec!["main".to_owned()],
                stands_by: false,
            })
        }
    }

    fn release_state_dir(&self) -> Result<(), SuccessionError> {
        self.note("release");
        Ok(())
    }

    fn leave(&self) {
        self.note("leave");
    }

    fn drains(&self) -> BoxFuture<'static, ()> {
        if self.refuses_to_drain {
            futures::future::pending().boxed()
        } else {
            futures::future::ready(()).boxed()
        }
    }

    fn resume(&self) -> Result<(), SuccessionError> {
        self.note("resume");
        let mut held = self.held.lock();
        match held.checked_sub(1) {
            Some(less) => {
                *held = less;
                Err(StateDirError::InUse { path: "/state".into() }.into())
            }
            None => Ok(()),
        }
    }

    fn shares_links(&self) -> bool {
        false
    }

    fn send_links(&self, _: UnixStream) -> BoxFuture<'static, io::Result<()>> {
        futures::future::ready(Ok(())).boxed()
    }

    fn export_services(&self, _: bool) -> Result<Vec<InheritedService>, AdminError> {
        Ok(Vec::new())
    }

    fn keep_dashboard_stream(&self, _: UnixStream) {}

    fn keep_controllers_stream(&self, _: UnixStream) {}

    fn end_predecessor(&self) -> BoxFuture<'static, ()> {
        futures::future::ready(()).boxed()
    }

    fn follow(&self, _: Revocation) -> BoxFuture<'_, Option<bool>> {
        futures::future::ready(None).boxed()
    }

    fn successor_ended(&self) {}

    fn recent_visits(&self) -> serde_json::Value {
        serde_json::json!([])
    }
}

/// What the old process answers to these lines, after which the connection ends, and what was
/// asked of it.
fn told(old: &Old, lines: &str) -> (String, Vec<&'static str>) {
    let driver = tokio::runtime::Builder::new_current_thread().enable_time().build();
    let answers = driver.expect("a driver").block_on(async {
        let (mut new, side) = tokio::io::duplex(4096);
        let (read, write) = tokio::io::split(side);
        let asking = async {
            new.write_all(lines.as_bytes()).await.expect("it listens");
            new.shutdown().await.expect("it listens");
            let mut answers = String::new();
            new.read_to_string(&mut answers).await.expect("it ends");
            answers
        };
        let conversing = async {
            serve_handover(BufReader::new(read), write, old, None).await.expect("the other reads");
        };
        tokio::join!(asking, conversing).0
    });
    (answers, old.calls.lock().clone())
}

const OFFERED: &str = "{\"handover\":\"offered\",\"state_dir\":\"/state\",\"creates\":25,\
                       \"rest_ms\":10,\"services\":[\"main\"],\"stands_by\":false}\n";
const YOURS: &str = "{\"handover\":\"yours\"}\n";
const TAKE: &str = "{\"handover\":\"take\"}\n";
const PUBLISHED: &str = "{\"handover\":\"published\"}\n";

#[test]
fn the_old_process_leaves_once_the_new_one_has_published() {
    let old = Old { refuses_to_drain: true, ..Old::default() };
    let (answers, calls) = told(&old, &format!("{TAKE}{PUBLISHED}"));
    assert_eq!(answers, format!("{OFFERED}{YOURS}{{\"handover\":\"leaving\"}}\n"));
    assert_eq!(calls, ["offer", "release", "leave"]);
}

#[test]
fn a_successor_that_ends_changes_nothing() {
    let old = Old::default();
    assert_eq!(told(&old, ""), (OFFERED.to_owned(), vec!["offer", "resume"]));
    // One that is still ending holds the directory for a moment.
    let old = Old { held: Mutex::new(2), ..Old::default() };
    let (answers, calls) = told(&old, TAKE);
    assert_eq!(answers, format!("{OFFERED}{YOURS}"));
    assert_eq!(calls, ["offer", "release", "resume", "resume", "resume"]);
}

#[test]
fn a_successor_that_is_silent_and_alive_is_left_with_the_service() {
    let old = Old { held: Mutex::new(usize::MAX), ..Old::default() };
    let (_, calls) = told(&old, TAKE);
    assert_eq!(calls.last(), Some(&"leave"));
}

#[test]
fn what_comes_out_of_turn_takes_nothing() {
    for lines in [PUBLISHED, "{\"handover\":\"yours\"}\n", "nonsense\n"] {
        let old = Old::default();
        assert_eq!(told(&old, lines), (OFFERED.to_owned(), vec!["offer", "resume"]), "{lines}");
    }
    let old = Old::default();
    let (_, calls) = told(&old, &format!("{TAKE}{TAKE}"));
    assert_eq!(calls, ["offer", "release", "resume"]);
}

#[test]
fn a_refusal_is_told_and_ends_it() {
    let old = Old { refuses: true, ..Old::default() };
    let (answers, calls) = told(&old, TAKE);
    assert_eq!(answers, "{\"error\":\"the running process is already shutting down\"}\n");
    assert_eq!(calls, ["offer"]);
}

#[test]
fn the_connection_lasts_until_one_of_the_two_has_ended() {
    let old = Old::default();
    let driver = tokio::runtime::Builder::new_current_thread().enable_time().build();
    driver.expect("a driver").block_on(async {
        let (mut new, side) = tokio::io::duplex(4096);
        let (read, write) = tokio::io::split(side);
        let mut conversing =
            std::pin::pin!(serve_handover(BufReader::new(read), write, &old, None));
        new.write_all(format!("{TAKE}{PUBLISHED}").as_bytes()).await.expect("it listens");
        let mut told = String::new();
        let answers = async {
            while !told.contains("draining") {
                let mut some = [0; 256];
                let length = new.read(&mut some).await.expect("it tells");
                told.push_str(std::str::from_utf8(&some[..length]).expect("it is text"));
            }
        };
        tokio::select! {
            ended = &mut conversing => panic!("{ended:?} before the new process has"),
            () = answers => {}
        }
        assert!(futures::poll!(&mut conversing).is_pending(), "the old one lives");
        drop(new);
        conversing.await.expect("it ends with the other");
    });
}

/// Asserts that `line` is read as a `T`, and is written again as it was.
pub(crate) fn assert_unchanged<T: Serialize + DeserializeOwned>(line: &str) {
    let message: T = serde_json::from_str(line).unwrap_or_else(|error| panic!("{line}: {error}"));
    assert_eq!(serde_json::to_string(&message).expect("a message is JSON"), line);
}

/// The lines are those of the release 0.6.0, which may be the other process.
#[test]
fn the_lines_of_a_release_are_read_and_written_unchanged() {
    assert_unchanged::<SuccessorRequest>(TAKE.trim_end());
    assert_unchanged::<SuccessorRequest>(PUBLISHED.trim_end());
    for line in [
        OFFERED.trim_end(),
        &OFFERED.replace("}\n", r#","links":true}"#),
        YOURS.trim_end(),
        r#"{"handover":"leaving"}"#,
        r#"{"handover":"leaving","links":true}"#,
        r#"{"handover":"draining"}"#,
    ] {
        assert_unchanged::<Reply>(line);
    }
}

/// The lines are those of the release 0.6.0, which may be the other process.
#[test]
fn the_first_line_of_each_connection_of_a_release_is_read_and_written_unchanged() {
    for line in [
        r#"{"command":"handover","links":"version=1"}"#,
        r#"{"command":"inherit_services"}"#,
        r#"{"command":"inherit_bound_services"}"#,
        r#"{"command":"links"}"#,
        r#"{"command":"controllers"}"#,
        r#"{"command":"revocations"}"#,
        r#"{"command":"visits"}"#,
    ] {
        assert_unchanged::<RequestLine>(line);
    }
}
