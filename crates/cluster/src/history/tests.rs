//! The real scheduler decides, the state applies its decisions, and a history reports them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rustbalance_policy::roulette::{Rules, Scheduler, Selection};
use rustbalance_status::{
    RouletteLevel, SelectionEvent, SelectionEventKind as Kind, SelectionReason as Reason,
};

use super::SelectionHistory;
use crate::candidates::MachineSets;
use crate::candidates::tests::offer;
use crate::changes::ChangeNote;
use crate::command::{Command, MemberId, Name32, Outcome};
use crate::limits::{CLUSTER_SELECTION_EVENTS_MAX, CLUSTER_SELECTION_EVENTS_MIN};
use crate::link::ClusterId;
use crate::member::Serves;
use crate::protocol::{Report, Served};
use crate::reasons::DecisionInputs;
use crate::state::State;
use crate::state::tests::{admit, apply};

const CLUSTER: ClusterId = [1; 16];

/// Four members with the IDs 1 to 4. Member 1 keeps the history.
struct ObservedCluster {
    rules: Rules,
    scheduler: Scheduler,
    state: State,
    reports: BTreeMap<MemberId, Report>,
    services: BTreeMap<MemberId, Serves>,
    history: SelectionHistory,
    now: u64,
}

impl ObservedCluster {
    fn new(level: RouletteLevel) -> ObservedCluster {
        let epoch = Duration::from_secs(600);
        let rules =
            Rules { level, draw: Some(2), epoch, standby: 2, replaces: true, swaps_per_hour: 12 };
        let mut cluster = ObservedCluster {
            rules,
            scheduler: Scheduler::new(rules),
            state: State::default(),
            reports: BTreeMap::new(),
            services: (1..=4).map(|id| (id, Arc::new(vec![offer("a.onion", 100)]))).collect(),
            history: SelectionHistory::default(),
            now: 1_800_000_000,
        };
        (1..=4).for_each(|machine| cluster.commit(&admit(machine)));
        assert_eq!(cluster.poll(), []);
        cluster
    }

    fn commit(&mut self, command: &Command) {
        let index = self.state.last() + 1;
        apply(&mut self.state, index, command);
    }

    fn select(&mut self, selection: Selection, reason: Option<Reason>) {
        let note = reason.map(|reason| ChangeNote { at: self.now, reason });
        let last = self.state.last();
        let command = Command::Select { expect: last, selection, note };
        assert_eq!(apply(&mut self.state, last + 1, &command), Outcome::Done);
    }

    /// Commits a draw of one machine, without the scheduler.
    fn draw(&mut self, machine: u8, reason: Reason) {
        let epoch = self.state.selection().epoch + 1;
        let named = vec![Name32([machine; 32])];
        self.select(Selection { epoch, published: named, ..Selection::default() }, Some(reason));
    }

    fn poll(&mut self) -> Vec<SelectionEvent> {
        self.history.poll(CLUSTER, 1, &self.state, self.now)
    }

    /// Runs the leader until the next event, which must have this kind and reason.
    fn expect(&mut self, kind: Kind, reason: Reason) -> SelectionEvent {
        let mut rng = StdRng::seed_from_u64(1);
        for _ in 0..3600 {
            self.now += 1;
            let sets = MachineSets::new(&self.state, &self.reports, &self.services);
            let now = Duration::from_secs(self.now);
            let ObservedCluster { rules, state, services, scheduler, .. } = self;
            if let Some(selection) = scheduler.decide(now, state.selection(), sets.pool(), &mut rng)
            {
                let why =
                    DecisionInputs { rules, state, pool: sets.pool(), services }.reason(&selection);
                self.select(selection, why);
            }
            if let Some(event) = self.poll().pop() {
                assert_eq!((event.kind, event.reason), (kind, reason), "{event}");
                return event;
            }
        }
        panic!("no {kind:?} in an hour")
    }

    /// Returns a published member other than member 1.
    fn published(&self) -> MemberId {
        let ids = self.state.selection().published.iter().map(|machine| u64::from(machine.0[0]));
        ids.max().expect("two are published")
    }
}

#[test]
fn a_swap_and_each_kind_of_failure_have_their_own_reason() {
    use Reason::{CannotServe, Flood, Left, NoPoints, Silent};
    for reason in [Flood, Silent, NoPoints, CannotServe, Left] {
        let mut cluster = ObservedCluster::new(RouletteLevel::Off);
        assert_eq!(cluster.expect(Kind::Resize, Reason::StandbyCount).removed.len(), 2);
        let id = cluster.published();
        let offered = match reason {
            Flood => Some(offer("a.onion", 100)),
            NoPoints => Some(Served { points: Vec::new(), ..offer("a.onion", 100) }),
            CannotServe => Some(offer("a.onion", 0)),
            _ => None,
        };
        cluster.services.remove(&id);
        cluster.services.extend(offered.map(|served| (id, Arc::new(vec![served]))));
        cluster.reports.insert(id, Report { flooded: reason == Flood, ..Report::default() });
        if reason == Left {
            cluster.commit(&Command::Evict { member: id });
            assert_eq!(cluster.poll(), []);
        }
        let kind = if reason == Flood { Kind::Swap } else { Kind::Replacement };
        let event = cluster.expect(kind, reason);
        assert_eq!(event.removed, [format!("node-{id}")]);
        assert_eq!(event.added.len(), 1);
    }
}

#[test]
fn draws_have_their_reasons_until_the_cluster_is_too_small() {
    let mut cluster = ObservedCluster::new(RouletteLevel::Calm);
    let first = cluster.expect(Kind::Draw, Reason::FirstDraw);
    let second = cluster.expect(Kind::Draw, Reason::EpochEnded);
    assert_eq!((first.added.len(), second.epoch), (2, 2));
    assert_eq!(second.removed, first.added);
    let is_standby = |id: &MemberId| second.removed.contains(&format!("node-{id}"));
    let member = (2..=4).find(is_standby).expect("two are standbys");
    cluster.commit(&Command::Remove { member });
    cluster.expect(Kind::Resize, Reason::TooFewNodes);
}

#[test]
fn a_new_member_learns_the_events_from_a_snapshot_and_does_not_log_them_again() {
    let mut cluster = ObservedCluster::new(RouletteLevel::Calm);
    cluster.draw(2, Reason::FirstDraw);
    cluster.draw(3, Reason::EpochEnded);
    let events = cluster.poll();
    assert_eq!(events.len(), 2, "two changes between two polls");
    cluster.commit(&admit(5));
    let snapshot = serde_json::to_vec(&cluster.state).expect("it is JSON");
    let state: State = serde_json::from_slice(&snapshot).expect("it was just written");
    // A new process, and a process that has joined again.
    for mut history in [SelectionHistory::default(), cluster.history] {
        assert_eq!(history.poll(CLUSTER, state.last(), &State::default(), cluster.now), []);
        assert_eq!(history.poll(CLUSTER, state.last(), &state, cluster.now + 60), []);
        assert_eq!(history.events(), events);
    }
}

#[test]
fn the_history_is_bounded_in_number_and_in_age() {
    let mut cluster = ObservedCluster::new(RouletteLevel::Calm);
    for _ in 0..2 * CLUSTER_SELECTION_EVENTS_MAX {
        cluster.draw(2, Reason::EpochEnded);
        assert_eq!(cluster.poll().len(), 1);
    }
    assert_eq!(cluster.state.changes().after(0).count(), CLUSTER_SELECTION_EVENTS_MAX);
    assert_eq!(cluster.history.events().len(), CLUSTER_SELECTION_EVENTS_MAX);
    cluster.now += 3601;
    cluster.poll();
    assert_eq!(cluster.history.events().len(), CLUSTER_SELECTION_EVENTS_MIN);
}

#[test]
fn a_peers_clock_and_name_cannot_spoil_an_event() {
    let mut cluster = ObservedCluster::new(RouletteLevel::Calm);
    let now = std::mem::replace(&mut cluster.now, u64::MAX);
    cluster.draw(2, Reason::EpochEnded);
    cluster.now = now;
    let mut event = cluster.poll().remove(0);
    assert_eq!(event.at, "2027-01-15T08:00:00Z");
    event.added = vec!["a\n\u{1b}[2J".to_owned()];
    assert!(event.to_string().starts_with("Roulette drew a\\n\\u{1b}[2J for"), "{event}");
}
