//! Drives [`StandingState`] with a poll each second.

use std::time::{Duration, Instant};

use rustbalance_types::clock;

use super::BackendStanding::{self, Answers, Impaired, Silent, Unreachable, Untried};
use super::{BackendSigns, StandingState};

struct PolledNode {
    state: StandingState,
    signs: BackendSigns,
    now: Instant,
}

impl PolledNode {
    fn beside(elsewhere: Option<BackendStanding>) -> PolledNode {
        let mut state = StandingState::default();
        state.note_elsewhere(elsewhere);
        let signs =
            BackendSigns { has_open_port: true, passed_on_total: Some(0), ..Default::default() };
        PolledNode { state, signs, now: clock::now() }
    }

    fn silent_beside(elsewhere: Option<BackendStanding>) -> PolledNode {
        let mut node = PolledNode::beside(elsewhere);
        node.signs.requests_total = 2;
        assert_eq!(node.after(10), Answers);
        assert_eq!(node.after(1), Silent);
        node
    }

    fn after(&mut self, seconds: u64) -> BackendStanding {
        for _ in 0..seconds {
            self.now += Duration::from_secs(1);
            self.state.note(self.signs, self.now);
        }
        self.state.own()
    }

    /// Sends a client after each `pause`, to a backend that hangs. Returns those that it has kept.
    fn lost_among(&mut self, clients: u64, pause: u64) -> Vec<u64> {
        let mut lost = Vec::new();
        for client in 1..=clients {
            if self.state.passes_clients_on() {
                self.signs.passed_on_total = self.signs.passed_on_total.map(|total| total + 1);
            } else {
                self.signs.requests_total += 1;
                lost.push(client);
            }
            self.after(pause);
        }
        lost
    }
}

#[test]
fn one_long_poll_is_no_silence_and_neither_are_many_among_answers() {
    let mut node = PolledNode::beside(Some(Answers));
    node.signs.requests_total = 1;
    assert_eq!(node.after(3600), Answers);
    for _ in 0..10 {
        node.signs.requests_total += 100;
        assert_eq!(node.after(9), Answers);
        node.signs.answers_total += 1;
        assert_eq!(node.after(1), Answers);
    }
}

#[test]
fn clients_that_leave_early_end_the_suspicion() {
    let mut node = PolledNode::beside(Some(Answers));
    node.signs.requests_total = 5;
    node.after(4);
    node.signs.requests_total = 0;
    assert_eq!(node.after(60), Answers);
}

#[test]
fn clients_move_only_to_a_better_node_and_return_with_a_late_answer() {
    for (elsewhere, moves) in [
        (Some(Answers), true),
        (Some(Untried), true),
        (Some(Impaired), false),
        (Some(Silent), false),
        (Some(Unreachable), false),
        (None, false),
    ] {
        let mut node = PolledNode::silent_beside(elsewhere);
        assert_eq!(node.state.passes_clients_on(), moves, "{elsewhere:?}");
        node.signs.answers_total += 1;
        assert_eq!(node.after(1), Answers);
        assert!(!node.state.passes_clients_on());
    }
}

#[test]
fn trials_become_rare_and_never_end() {
    let lost = PolledNode::silent_beside(Some(Answers)).lost_among(2000, 1);
    assert_eq!(lost, [61, 133, 277, 565, 1141, 1742]);
}

#[test]
fn a_quiet_service_does_not_risk_each_of_its_visitors() {
    assert_eq!(PolledNode::silent_beside(Some(Answers)).lost_among(50, 3600), [21, 42]);
}

#[test]
fn a_standby_is_offered_again_without_clients_of_its_own() {
    let mut node = PolledNode::silent_beside(Some(Answers));
    node.signs.passed_on_total = None;
    assert_eq!(node.after(59), Silent);
    assert_eq!(node.after(1), Untried);
    assert!(!node.state.own().serves());
}

#[test]
fn a_rest_ends_when_no_other_node_is_better() {
    let mut node = PolledNode::silent_beside(Some(Answers));
    assert_eq!(node.after(30), Silent);
    node.state.note_elsewhere(Some(Silent));
    assert_eq!(node.after(1), Untried);
}

#[test]
fn time_outs_count_once_they_last_and_end_with_a_connection() {
    let mut node = PolledNode::beside(Some(Answers));
    node.signs.has_timeout = true;
    node.signs.has_open_port = false;
    assert_eq!(node.after(5), Answers);
    assert_eq!(node.after(1), Unreachable);
    assert!(node.state.passes_clients_on());
    node.signs.answers_total += 1;
    assert_eq!(node.after(1), Impaired, "an overloaded backend still serves some");
    node.signs.has_open_port = true;
    assert_eq!(node.after(60), Impaired, "so does another port");
    node.signs.has_timeout = false;
    assert_eq!(node.after(1), Answers);
}
