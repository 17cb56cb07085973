//! The processes of one state directory, each with the real machine. This file stands in for the
//! I/O: the directory's lock, the dialogue of an upgrade, the publishers and the keys. It learns of
//! the machines' decisions only from their steps, actions and answers, and asserts:
//!
//! 1. At most one process publishes, and that process has the lock of the state directory.
//! 2. The process that is responsible for the service serves, unless the schedule has hit it. A new
//!    process gives up only while another process can continue.
//! 3. No change runs during a hand-over, and no upgrade loses a change or undoes a key lock.
//! 4. An old process keeps its streams only beside a new process that passes commands on to it.
//! 5. Once the faults stop, the schedule ends. At most one process is left, and it publishes.

use std::collections::BTreeSet;

use crate::run_command::{ChangeKind, RunCommand};

use crate::lifecycle::machine::LifecycleMachine;
use crate::lifecycle::steps::{
    DrainFacts, DrainStep, HandOverAction, HandOverEvent, OfferFacts, OfferRefusal, StartAction,
    StartStep, StepOutcome,
};

const EVENTS: usize = 200;
/// Each process makes one move in a round. An upgrade and a drain need fewer moves than this.
const SETTLE_ROUNDS: usize = 40;
const CHANGES: [ChangeKind; 5] = [
    ChangeKind::Settings,
    ChangeKind::Clients,
    ChangeKind::AddedServices,
    ChangeKind::Removal,
    ChangeKind::KeyLock,
];

struct Process {
    machine: LifecycleMachine,
    is_alive: bool,
    /// Whether the schedule has killed or stopped the process, or let it hang.
    is_hit: bool,
    /// Whether the process has had the state directory, and so listens at the admin socket.
    has_socket: bool,
    is_permit_withheld: bool,
    /// Stands for the added services: each change gives another number.
    services: u64,
    /// The value of `services` that the process got from the old process.
    imported: u64,
    key_locks: u64,
    are_keys_locked: bool,
    /// The value of `key_locks` at an export, while the new process has not asked for an offer.
    pending_export: Option<u64>,
    old: Option<usize>,
    /// In an old process: its dialogue with the new process.
    dialogue: Option<Dialogue>,
    /// In a new process: whether it has sent the request of its current step.
    has_asked: bool,
    /// In an old process: the new process that has asked it to keep its streams.
    directed_by: Option<usize>,
}

#[derive(Clone, Copy)]
struct Dialogue {
    new: usize,
    /// The requests that the new process has sent, and that the old process has answered. The first
    /// is `take`, and the second `published`.
    sent: u8,
    answered: u8,
    has_timed_out: bool,
}

pub(super) struct World {
    seed: u64,
    random: u64,
    /// Whether steps fail and time out.
    has_faults: bool,
    /// Whether the streams of an old process keep moving, and their hour is not over.
    are_streams_moving: bool,
    processes: Vec<Process>,
    lock_holder: Option<usize>,
    /// The process that has last started in the ordinary way, or has taken over.
    responsible: usize,
    events: Vec<String>,
    /// The actions, refusals and rare cases that have occurred.
    pub(super) seen: BTreeSet<String>,
}

impl Drop for World {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("{}\nseed {}", self.events.join("\n"), self.seed);
        }
    }
}

impl World {
    pub(super) fn new(seed: u64) -> World {
        let mut world = World {
            seed,
            random: seed,
            has_faults: true,
            are_streams_moving: true,
            processes: Vec::new(),
            lock_holder: None,
            responsible: 0,
            events: Vec::new(),
            seen: BTreeSet::new(),
        };
        world.start_ordinarily();
        world
    }

    pub(super) fn run_schedule(&mut self) {
        for _ in 0..EVENTS {
            let alive = self.alive();
            if alive.is_empty() || self.one_in(20) {
                self.start_ordinarily();
            } else {
                let chosen = alive[self.below(alive.len())];
                self.apply_random_event(chosen);
            }
            self.check();
        }
    }

    /// Lets every process run without faults, and checks the state in which the schedule ends.
    pub(super) fn settle(&mut self) {
        self.has_faults = false;
        self.run_rounds();
        for id in self.alive() {
            let Process { machine, directed_by, .. } = self.processes[id];
            if machine.drain_step() == DrainStep::MovingStreams {
                let new = &self.processes[directed_by.expect("a new process has asked for it")];
                assert!(new.is_alive && new.machine.is_serving(), "process {id} is left alone");
                assert!(CHANGES.iter().all(|change| new.machine.admit(*change).is_ok()));
                self.note(id, "keeps its streams");
            }
        }
        self.are_streams_moving = false;
        self.run_rounds();
        let alive = self.alive();
        assert!(alive.len() <= 1, "the processes {alive:?} are left");
        for id in alive {
            assert!(self.publishes(id), "process {id} is left, and does not publish");
            let machine = self.processes[id].machine;
            assert!(CHANGES.iter().all(|change| machine.admit(*change).is_ok()), "{machine:?}");
        }
    }

    fn run_rounds(&mut self) {
        for _ in 0..SETTLE_ROUNDS {
            for id in self.alive() {
                self.advance_start(id);
                self.advance_dialogue(id);
                self.advance_drain(id);
                self.check();
            }
        }
    }

    fn check(&self) {
        for id in self.alive() {
            let has_lock = self.lock_holder == Some(id);
            assert!(has_lock || !self.publishes(id), "process {id} publishes without the lock");
            assert_eq!(self.processes[id].machine.owns_state_dir(), has_lock, "process {id}");
        }
        let responsible = &self.processes[self.responsible];
        let serves = responsible.is_alive && responsible.machine.is_serving();
        assert!(serves || responsible.is_hit, "process {} has left the service", self.responsible);
    }

    fn apply_random_event(&mut self, id: usize) {
        match self.below(100) {
            0 => {
                self.note(id, "is killed");
                self.processes[id].is_hit = true;
                self.exit(id);
            }
            1 => self.command_to_end(id),
            2 => self.time_out_dialogue(id),
            3 => self.lose_guard_link(id),
            4..14 => self.try_change(id),
            14..17 => self.processes[id].are_keys_locked = false,
            17..27 => self.try_upgrade(id),
            27..50 => self.advance_dialogue(id),
            50..60 => self.advance_drain(id),
            _ => self.advance_start(id),
        }
    }

    // ---------- the operator ----------

    /// Starts a process, unless the admin socket or the lock shows that another process runs.
    fn start_ordinarily(&mut self) {
        if self.alive().iter().all(|id| !self.processes[*id].has_socket) {
            self.responsible = self.add_process(LifecycleMachine::new(), None);
            self.processes[self.responsible].has_socket = true;
            self.lock_holder = Some(self.responsible);
        }
    }

    fn command_to_end(&mut self, id: usize) {
        self.note(id, "is commanded to end");
        let way = self.below(5);
        let process = &mut self.processes[id];
        process.is_hit = true;
        match way {
            0 => process.machine.stop(),
            _ => process.machine.drain(way > 2),
        }
    }

    fn try_change(&mut self, id: usize) {
        let change = CHANGES[self.below(CHANGES.len())];
        if self.processes[id].machine.admit(change).is_err() {
            return;
        }
        self.note(id, format!("{change:?}"));
        assert!(self.processes[id].dialogue.is_none(), "a change runs during a hand-over");
        if change == ChangeKind::KeyLock && !self.lock_old_keys(id) {
            return;
        }
        let process = &mut self.processes[id];
        match change {
            ChangeKind::AddedServices | ChangeKind::Removal => process.services += 1,
            ChangeKind::KeyLock => {
                process.key_locks += 1;
                process.are_keys_locked = true;
            }
            ChangeKind::Settings | ChangeKind::Clients => {}
        }
    }

    /// Returns whether the old process is without the keys that a lock is about to drop.
    fn lock_old_keys(&mut self, id: usize) -> bool {
        let Some(old) = self.processes[id].old.filter(|_| self.is_old_alive(id)) else {
            return true;
        };
        assert!(self.processes[id].machine.carries_old_streams(), "the lock misses a process");
        // A plain lock does not drop what a process has after `Retire`.
        (self.processes[old].machine.is_replaced() && self.one_in(2)) || self.stop_old(id, "lock")
    }

    /// Ends the old process, and returns whether that has obeyed.
    fn stop_old(&mut self, id: usize, cause: &str) -> bool {
        let old = self.processes[id].old.expect("only a new process has an old one");
        let obeys = self.processes[old].is_alive && self.processes[old].machine.has_released();
        if obeys {
            self.note(old, format!("stopped by the {cause}"));
            self.exit(old);
        }
        obeys
    }

    /// Exports the keys for a new process, or lets that process ask for an offer.
    fn try_upgrade(&mut self, id: usize) {
        // The operator starts no upgrade while the new process of a timed-out upgrade still hangs.
        let hangs = |other: &Process| {
            other.is_alive && other.is_hit && other.machine.is_serving() && !other.has_socket
        };
        if !self.processes[id].has_socket || self.processes.iter().any(hangs) {
            return;
        }
        let is_reloading = self.one_in(10);
        let can_share_links = self.one_in(2);
        let old = &mut self.processes[id];
        let key_locks = old.key_locks;
        let Some(locks_at_export) = old.pending_export.take() else {
            old.pending_export = Some(key_locks);
            return old.machine.keys_exported(key_locks);
        };
        let has_locked_keys = old.are_keys_locked;
        let facts = OfferFacts { is_reloading, key_locks, has_locked_keys, can_share_links };
        if let Err(refusal) = old.machine.offer(facts) {
            if refusal == OfferRefusal::OldProcessRuns && old.machine.carries_old_streams() {
                // The offer is made again, for the same new process.
                old.pending_export = Some(locks_at_export);
                self.stop_old(id, "next upgrade");
            }
            return self.note(id, format!("{refusal:?}"));
        }
        assert!(old.dialogue.is_none(), "two new processes take over");
        assert!(!has_locked_keys && locks_at_export == key_locks, "the upgrade undoes a key lock");
        assert!(!self.is_old_alive(id), "three processes run");
        if self.processes[id].old.is_some() {
            self.note(id, "second upgrade");
        }
        let new = self.add_process(LifecycleMachine::taking_over(), Some(id));
        self.processes[id].dialogue =
            Some(Dialogue { new, sent: 0, answered: 0, has_timed_out: false });
    }

    // ---------- the start, as `control_core` and `take_over` perform it ----------

    fn advance_start(&mut self, id: usize) {
        if !self.processes[id].is_alive {
            return;
        }
        let step = self.processes[id].machine.start_step();
        let Some(outcome) = self.perform_start_step(id, step) else { return };
        self.note(id, format!("{step:?} {outcome:?}"));
        self.report_old_exit(id);
        self.processes[id].has_asked = false;
        for action in self.processes[id].machine.start_step_ended(step, outcome) {
            self.note(id, format!("{action:?}"));
            match action {
                StartAction::GiveUp => self.give_up(id),
                StartAction::UseStateDir => self.processes[id].has_socket = true,
                StartAction::TakeOver => self.responsible = id,
                _ => {}
            }
        }
    }

    /// Returns the outcome of the step, or `None` while the step still waits.
    fn perform_start_step(&mut self, id: usize, step: StartStep) -> Option<StepOutcome> {
        let times_out = self.has_faults && self.one_in(10);
        let is_done = match step {
            StartStep::Cores | StartStep::Directory | StartStep::TakeSockets => true,
            StartStep::Links => !times_out && self.is_old_alive(id),
            StartStep::FirstPoint | StartStep::Points | StartStep::Publish => !times_out,
            StartStep::AskForStateDir => self.ask_old_process(id, 1, times_out)?,
            StartStep::Notify => self.ask_old_process(id, 2, times_out)?,
            StartStep::LockStateDir => *self.lock_holder.get_or_insert(id) == id,
            StartStep::AwaitOldDrain | StartStep::AwaitOldExit if !self.is_old_alive(id) => true,
            StartStep::AwaitOldDrain => {
                let old = &self.processes[self.processes[id].old?];
                (old.machine.command() >= RunCommand::Drain).then_some(true)?
            }
            StartStep::Abandoned => {
                self.seen.insert("Abandoned".to_owned());
                return None;
            }
            StartStep::AwaitOldExit | StartStep::Finished => return None,
        };
        Some(if is_done { StepOutcome::Done } else { StepOutcome::Failed })
    }

    /// Sends the request with this number, once. Returns whether it has been answered, or `None`
    /// while the answer may still come.
    fn ask_old_process(&mut self, id: usize, number: u8, times_out: bool) -> Option<bool> {
        let is_first_call = !std::mem::replace(&mut self.processes[id].has_asked, true);
        // The request to keep the streams may not arrive.
        let asks_to_keep = !self.one_in(4);
        let old = self.processes[id].old.expect("only a new process asks");
        let old = &mut self.processes[old];
        let dialogue = old.dialogue.as_mut().filter(|dialogue| dialogue.new == id);
        let Some(dialogue) = dialogue else { return Some(false) };
        dialogue.sent += u8::from(is_first_call);
        if is_first_call && number == 2 && asks_to_keep && old.machine.has_released() {
            old.machine.ask_to_keep_streams();
            old.directed_by = Some(id);
        }
        if dialogue.answered >= number {
            return Some(true);
        }
        (times_out || dialogue.has_timed_out || !old.is_alive).then_some(false)
    }

    fn report_old_exit(&mut self, id: usize) {
        if !self.is_old_alive(id) {
            self.processes[id].machine.old_process_exited();
        }
    }

    fn lose_guard_link(&mut self, id: usize) {
        self.report_old_exit(id);
        let machine = self.processes[id].machine;
        // A process has borrowed links until it has taken their sockets.
        let borrows =
            (StartStep::Directory..=StartStep::TakeSockets).contains(&machine.start_step());
        if borrows && machine.gives_up_without_guard_link() {
            self.note(id, "guard link lost");
            self.give_up(id);
        }
    }

    fn give_up(&mut self, id: usize) {
        let is_locked_by_other = self.lock_holder.is_some_and(|holder| holder != id);
        assert!(self.is_old_alive(id) || is_locked_by_other, "no process continues");
        let process = &self.processes[id];
        assert_eq!(process.services, process.imported, "the failed upgrade loses a change");
        self.exit(id);
    }

    // ---------- the hand-over, as the admin socket's server and `hand_over` perform it ----------

    fn time_out_dialogue(&mut self, id: usize) {
        let open = self.processes[id].dialogue.as_mut().filter(|dialogue| dialogue.answered < 2);
        if let Some(dialogue) = open {
            dialogue.has_timed_out = true;
            // The time limit exceeds the sum of the new process's own limits, so that process
            // hangs.
            let new = dialogue.new;
            self.processes[new].is_hit = true;
            self.note(id, "the dialogue times out");
        }
    }

    fn advance_dialogue(&mut self, id: usize) {
        let process = &self.processes[id];
        let dialogue = process.dialogue.filter(|open| process.is_alive && open.answered < 2);
        let Some(mut dialogue) = dialogue else { return };
        let event = if dialogue.answered < dialogue.sent && !dialogue.has_timed_out {
            dialogue.answered += 1;
            match dialogue.answered {
                1 => HandOverEvent::StateDirRequested,
                _ => HandOverEvent::Succeeded,
            }
        } else if self.processes[dialogue.new].is_alive && !dialogue.has_timed_out {
            return;
        } else if *self.lock_holder.get_or_insert(id) == id {
            HandOverEvent::Failed
        } else {
            self.note(id, "silent successor");
            dialogue.answered = 2;
            HandOverEvent::Succeeded
        };
        self.processes[id].dialogue = Some(dialogue);
        for action in self.processes[id].machine.hand_over(event) {
            self.note(id, format!("{action:?}"));
            self.perform_hand_over_action(id, dialogue.new, *action);
            let publishers = self.alive().into_iter().filter(|id| self.publishes(*id));
            assert!(publishers.map(Some).all(|id| id == self.lock_holder), "after {action:?}");
        }
    }

    fn perform_hand_over_action(&mut self, id: usize, new: usize, action: HandOverAction) {
        match action {
            HandOverAction::StopPublishing => self.processes[id].is_permit_withheld = true,
            HandOverAction::UnlockStateDir => self.lock_holder = None,
            HandOverAction::Retire => {
                let imported = self.processes[new].imported;
                assert_eq!(self.processes[id].services, imported, "the upgrade loses a change");
                // The old process gives way to any process that keeps the lock. That may be the
                // new process of an earlier upgrade, whose own old process was killed.
                self.responsible = self.lock_holder.unwrap_or(new);
            }
            HandOverAction::StopDialling => {}
            HandOverAction::Resume => {
                self.processes[id].is_permit_withheld = false;
                self.processes[id].dialogue = None;
                self.responsible = id;
            }
        }
    }

    // ---------- the end, as `control_core` and `drain` perform it ----------

    /// Lets an old process learn that the new process is stopping, or has exited.
    fn follow_new_process(&mut self, id: usize) {
        let Some(new) = self.processes[id].directed_by else { return };
        let Process { is_alive, machine: new, .. } = self.processes[new];
        let old = &mut self.processes[id];
        if !is_alive {
            old.directed_by = None;
            old.machine.successor_exited();
        } else if new.carries_old_streams() && !new.is_serving() {
            old.machine.successor_finishes();
        }
    }

    fn advance_drain(&mut self, id: usize) {
        self.follow_new_process(id);
        let machine = self.processes[id].machine;
        if !self.processes[id].is_alive || machine.is_serving() {
            return;
        }
        let has_no_clients = machine.start_step() < StartStep::Directory;
        let is_drained = machine.drain_step() == DrainStep::Finished;
        if has_no_clients || is_drained || machine.command() == RunCommand::Stop {
            return self.exit(id);
        }
        let keeps_streams =
            machine.drain_step() == DrainStep::MovingStreams && !machine.is_drain_step_overtaken();
        if keeps_streams && self.are_streams_moving {
            return;
        }
        let is_node = self.one_in(2);
        let facts = DrainFacts { is_node, other_nodes_serve: is_node && self.one_in(2) };
        for action in self.processes[id].machine.drain_step_ended(facts) {
            self.note(id, format!("{action:?}"));
        }
    }

    fn exit(&mut self, id: usize) {
        self.note(id, "exits");
        self.processes[id].is_alive = false;
        self.lock_holder.take_if(|holder| *holder == id);
    }

    // ---------- helpers ----------

    fn add_process(&mut self, machine: LifecycleMachine, old: Option<usize>) -> usize {
        let imported = old.map_or(0, |old| self.processes[old].services);
        self.processes.push(Process {
            machine,
            is_alive: true,
            is_hit: false,
            has_socket: false,
            is_permit_withheld: false,
            services: imported,
            imported,
            key_locks: 0,
            are_keys_locked: false,
            pending_export: None,
            old,
            dialogue: None,
            has_asked: false,
            directed_by: None,
        });
        let id = self.processes.len() - 1;
        self.events.push(format!("{id}: starts; old process: {old:?}"));
        id
    }

    fn alive(&self) -> Vec<usize> {
        (0..self.processes.len()).filter(|id| self.processes[*id].is_alive).collect()
    }

    fn is_old_alive(&self, id: usize) -> bool {
        self.processes[id].old.is_some_and(|old| self.processes[old].is_alive)
    }

    fn publishes(&self, id: usize) -> bool {
        let process = &self.processes[id];
        process.machine.may_start_publishers() && !process.is_permit_withheld
    }

    fn note(&mut self, id: usize, event: impl Into<String>) {
        let event = event.into();
        self.events.push(format!("{id}: {event}"));
        self.seen.insert(event);
    }

    /// Draws a number below `bound`, from the high bits of a linear congruential generator.
    fn below(&mut self, bound: usize) -> usize {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.random >> 33) as usize % bound
    }

    fn one_in(&mut self, count: usize) -> bool {
        self.below(count) == 0
    }
}
