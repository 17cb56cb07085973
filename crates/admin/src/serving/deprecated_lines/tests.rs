//! The answers that need an open circuit, a cluster or a flood. `tests/no_network/released/` sends
//! the lines to the real binary.

use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde_json::{Value, json};

use super::answer;
use crate::serving::tests::sample;
use crate::status::{ProcessStatus, VerifiedStatus};
use crate::{CircuitId, StatusSource, Verdict, VerdictRequest};

/// The one circuit that is open.
const OPEN: CircuitId = CircuitId { instance: 1, serial: 666 };

/// A node of a cluster that has lacked room for a verdict, and has room for one ban.
struct Flooded;

impl StatusSource for Flooded {
    fn status(&self) -> ProcessStatus {
        let mut status = sample();
        status.services[0].circuits.not_remembered_total = 1;
        status
    }

    fn set_verdict(&self, request: &VerdictRequest) -> usize {
        let lifetime = std::time::Duration::from_secs(600);
        usize::from(
            *request == VerdictRequest { circuit: OPEN, verdict: Verdict::Banned, lifetime },
        )
    }

    fn close_circuit(&self, circuit: CircuitId) -> BoxFuture<'static, bool> {
        futures::future::ready(circuit == OPEN).boxed()
    }

    fn verify(&self, _: Option<String>) -> BoxFuture<'static, Vec<VerifiedStatus>> {
        let held = |state| {
            json!({ "period": 1, "replica": 1, "position": 1, "asked": true, "relay": "",
                "state": state, "expected_revision": 1, "intro_points": 0, "points": [] })
        };
        let found = json!([{ "service": "main", "onion": "example.onion", "alarm": false,
            "verification": { "number": 1, "checked_at": "2026-01-01T00:00:00Z",
                "hsdirs": [held("unclaimed"), held("newest")] } }]);
        futures::future::ready(serde_json::from_value(found).expect("a verification")).boxed()
    }
}

/// The answer to a line.
fn ask(line: &Value) -> Value {
    let answer = futures::executor::block_on(answer(line.to_string().as_bytes(), &Flooded));
    answer.expect("it is a deprecated line")
}

#[test]
fn an_open_circuit_is_closed() {
    assert_eq!(ask(&json!({ "command": "circuit", "close": "1/666" })), json!({ "closed": true }));
}

#[test]
fn a_verdict_is_forwarded_and_one_without_room_is_refused() {
    let ban = |circuit| {
        ask(&json!({ "command": "circuit", "circuit": circuit, "verdict": "banned",
            "seconds": 600 }))
    };
    assert_eq!(ban("1/666"), json!({ "said": true }));
    let full = "the table of circuit verdicts is full";
    assert_eq!(ban("1/667"), json!({ "error": full }));
}

#[test]
fn an_unclaimed_descriptor_is_called_foreign() {
    let found = ask(&json!({ "command": "verify" }));
    let hsdirs = &found[0]["verification"]["hsdirs"];
    assert_eq!([&hsdirs[0]["state"], &hsdirs[1]["state"]], ["foreign", "newest"]);
}
