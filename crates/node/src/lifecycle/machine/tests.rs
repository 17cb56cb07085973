//! Runs seeded schedules of events, time-outs and deaths through the machines of several processes.
//! [`world`] has the processes and the invariants. A failure prints its seed and its events.

mod world;

use std::collections::BTreeSet;

use crate::change_lock::ChangeError;
use crate::run_command::{ChangeKind, RunCommand};

use self::world::World;
use super::LifecycleMachine;
use crate::lifecycle::steps::{DrainFacts, DrainStep, HandOverEvent, OfferFacts};

const SCHEDULES: u64 = 20_000;

#[test]
fn every_schedule_keeps_the_invariants_and_ends() {
    println!("seeds 0 to {}", SCHEDULES - 1);
    let mut seen = BTreeSet::new();
    for seed in 0..SCHEDULES {
        let mut world = World::new(seed);
        world.run_schedule();
        world.settle();
        seen.append(&mut world.seen);
    }
    // The schedules show nothing unless they reach the cases in question.
    for case in [
        "GiveUp",
        "Resume",
        "StopDialling",
        "TakeAbandonedPoints",
        "Abandoned",
        "ReportHandedOver",
        "DropIntroductions",
        "Ending",
        "Reloading",
        "OldProcessRuns",
        "LockedSinceExport",
        "KeysLocked",
        "HandingOver",
        "silent successor",
        "guard link lost",
        "second upgrade",
        "keeps its streams",
        "stopped by the lock",
        "stopped by the next upgrade",
    ] {
        assert!(seen.contains(case), "no schedule has reached {case:?}: {seen:?}");
    }
}

/// Returns each step of the machine's drain, with the command that is in force during the step.
fn drain_steps(mut machine: LifecycleMachine, facts: DrainFacts) -> Vec<(DrainStep, RunCommand)> {
    let mut steps = Vec::new();
    loop {
        machine.drain_step_ended(facts);
        if machine.drain_step() == DrainStep::Flush {
            return steps;
        }
        if !machine.is_drain_step_overtaken() {
            steps.push((machine.drain_step(), machine.command()));
        }
    }
}

#[test]
fn each_cause_of_an_end_has_its_steps() {
    use DrainStep::{Clients, LastClients, OpenStreams, Successor};
    use RunCommand::{Drain, ServeLast};

    let commanded = |serves_new| {
        let mut machine = LifecycleMachine::new();
        machine.drain(serves_new);
        machine
    };
    let alone = DrainFacts::default();
    assert_eq!(drain_steps(commanded(false), alone), [(Clients, Drain)]);
    let steps = drain_steps(commanded(true), alone);
    assert_eq!(steps, [(OpenStreams, ServeLast), (LastClients, ServeLast)]);
    let last_node = DrainFacts { is_node: true, other_nodes_serve: false };
    let steps = drain_steps(commanded(true), last_node);
    assert_eq!(steps, [(OpenStreams, ServeLast), (LastClients, Drain)]);
    let one_of_several = DrainFacts { is_node: true, other_nodes_serve: true };
    let steps = drain_steps(commanded(true), one_of_several);
    assert_eq!(steps, [(Successor, ServeLast), (Clients, Drain)]);
}

#[test]
fn only_an_upgrade_with_shared_links_keeps_moving_streams_and_only_until_a_stop() {
    use DrainStep::{Clients, MovingStreams, OldDescriptors};
    use RunCommand::{Drain, HandedOver};

    let replaced = |can_share_links, is_asked| {
        let mut machine = LifecycleMachine::new();
        machine.offer(OfferFacts { can_share_links, ..OfferFacts::default() }).expect("it serves");
        machine.hand_over(HandOverEvent::StateDirRequested);
        if is_asked {
            machine.ask_to_keep_streams();
        }
        machine.hand_over(HandOverEvent::Succeeded);
        machine
    };
    let alone = DrainFacts::default();
    for machine in [replaced(false, true), replaced(true, false)] {
        assert_eq!(drain_steps(machine, alone), [(OldDescriptors, HandedOver), (Clients, Drain)]);
    }
    let mut keeps = replaced(true, true);
    assert_eq!(drain_steps(keeps, alone), [(OldDescriptors, HandedOver), (MovingStreams, Drain)]);
    while keeps.drain_step() != MovingStreams {
        keeps.drain_step_ended(alone);
    }
    let signalled = |machine: &mut LifecycleMachine| machine.drain(true);
    for stop in [signalled, LifecycleMachine::successor_finishes] {
        let mut machine = keeps;
        stop(&mut machine);
        assert!(machine.is_drain_step_overtaken());
        assert_eq!(drain_steps(machine, alone), [(Clients, Drain)]);
    }
    keeps.successor_exited();
    assert_eq!(keeps.command(), RunCommand::Stop);
}

#[test]
fn a_process_revokes_clients_for_as_long_as_it_accepts_them() {
    let mut machine = LifecycleMachine::new();
    machine.drain(true);
    assert!(matches!(machine.admit(ChangeKind::Clients), Ok(())));
    assert!(matches!(machine.admit(ChangeKind::Settings), Err(ChangeError::Ending)));
    machine.drain(false);
    assert!(matches!(machine.admit(ChangeKind::Clients), Err(ChangeError::Ending)));
    assert!(matches!(machine.admit(ChangeKind::Removal), Ok(())));
    assert!(matches!(machine.admit(ChangeKind::KeyLock), Ok(())));
}
