//! The state under commands in any order: what holds after each, and that all members agree.

use std::collections::BTreeMap;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use rustbalance_policy::roulette::Selection;

use super::State;
use crate::command::{
    Command, FencingToken, MemberId, Name32, NamedMachine, Outcome, Rejection, UsedTicket, Written,
};
use crate::limits::{CLUSTER_COUNTER_LEAP_MAX, CLUSTER_KEYS_MAX, CLUSTER_MEMBERS_MAX};

/// The name that this number stands for.
fn name(number: u8) -> Name32 {
    Name32([number; 32])
}

/// Take in a command.
pub(crate) fn apply(state: &mut State, index: u64, command: &Command) -> Outcome {
    state.apply(index, &Written::new(command).expect("it can be written"))
}

/// A new machine, with a ticket of its own.
pub(crate) fn admit(machine: u8) -> Command {
    admit_machine(name(machine))
}

/// See [`admit`]; with this key.
pub(crate) fn admit_machine(machine: Name32) -> Command {
    Command::Admit {
        machine,
        name: format!("node-{}", machine.0[0]),
        addresses: vec!["192.0.2.1:7000".to_owned()],
        weight: 1,
        ticket: Some(UsedTicket { nonce: machine, until: 100, at: 1, after: u64::MAX }),
        replaces: Vec::new(),
    }
}

/// A new machine, with this ticket.
fn with(machine: u8, used: UsedTicket) -> Command {
    match admit(machine) {
        Command::Admit { machine, name, addresses, weight, replaces, .. } => {
            let ticket = Some(used);
            Command::Admit { machine, name, addresses, weight, ticket, replaces }
        }
        other => other,
    }
}

/// The publish permit, for this member.
pub(crate) fn assign(expect: Option<FencingToken>, to: MemberId) -> Command {
    Command::Assign { expect, to }
}

/// A process of a machine that was a member before.
pub(crate) fn again(machine: u8, replaces: &[MemberId]) -> Command {
    match admit(machine) {
        Command::Admit { machine, name, addresses, weight, .. } => {
            let replaces = replaces.to_vec();
            Command::Admit { machine, name, addresses, weight, ticket: None, replaces }
        }
        other => other,
    }
}

fn publish(token: FencingToken, key: u8, counter: u64) -> Command {
    Command::Publish { token, key: name(key), counter, documents: vec![key.into()] }
}

#[test]
fn only_who_has_the_permit_publishes_and_counters_rise() {
    let mut state = State::default();
    let mut index = 0;
    let mut next = |command: &Command| {
        index += 1;
        apply(&mut state, index, command)
    };
    assert_eq!(next(&admit(1)), Outcome::Admitted(1));
    assert_eq!(next(&admit(2)), Outcome::Admitted(2));
    assert_eq!(next(&assign(None, 9)), Outcome::Refused(Rejection::NoMember));
    assert_eq!(next(&assign(None, 1)), Outcome::Assigned(4));
    assert_eq!(next(&publish(4, 7, 10)), Outcome::Done);
    assert_eq!(next(&publish(4, 7, 10)), Outcome::Refused(Rejection::OldCounter));
    assert_eq!(next(&assign(None, 2)), Outcome::Refused(Rejection::OldToken), "somebody was first");
    assert_eq!(next(&assign(Some(4), 2)), Outcome::Assigned(8));
    assert_eq!(next(&publish(4, 7, 11)), Outcome::Refused(Rejection::OldToken));
    assert_eq!(next(&Command::Renew { token: 4 }), Outcome::Refused(Rejection::OldToken));
    assert_eq!(next(&publish(8, 7, 11)), Outcome::Done);
    // One that was alone has published meanwhile.
    let record = Command::RecordPublished { key: name(7), counter: 20, documents: vec![9] };
    assert_eq!(next(&record), Outcome::Done);
    assert_eq!(next(&publish(8, 7, 20)), Outcome::Refused(Rejection::OldCounter));
    assert_eq!(next(&publish(8, 7, 21)), Outcome::Done);
    // One alone cannot leave no counter for the others.
    let record = Command::RecordPublished { key: name(7), counter: u64::MAX, documents: vec![10] };
    assert_eq!(next(&record), Outcome::Done);
    assert_eq!(next(&publish(8, 7, u64::MAX / 2)), Outcome::Done);
    let known = &state.published().of(name(7)).expect("it was published").documents;
    assert!(known.contains(&9) && known.contains(&7));
    // Nor by saying that it publishes.
    let written = |counter| Written::new(&publish(8, 6, counter)).expect("it can be written");
    assert_eq!(state.with_capped_counter(written(u64::MAX)), written(CLUSTER_COUNTER_LEAP_MAX));
    assert_eq!(state.with_capped_counter(written(7)), written(7));
}

/// Proves that two halves of a cluster that are founded anew apart from each other never both
/// publish.
#[test]
fn a_cluster_that_is_founded_anew_waits_for_the_machines_of_the_old_one() {
    let mut state = State::default();
    let found = Command::Found {
        machine: name(1),
        name: "one".to_owned(),
        addresses: Vec::new(),
        weight: 1,
        known: vec![name(1), name(2), name(3)],
        members_min: 2,
        lost: [2, 3].map(|one| NamedMachine { machine: name(one), name: one.to_string() }).into(),
    };
    assert_eq!(apply(&mut state, 1, &found), Outcome::Admitted(0));
    assert_eq!(apply(&mut state, 2, &assign(None, 0)), Outcome::Refused(Rejection::TooFew));
    assert!(state.lacks_members() && state.is_known(name(3)) && !state.is_known(name(4)));
    assert_eq!(apply(&mut state, 3, &again(2, &[])), Outcome::Admitted(3));
    assert_eq!(apply(&mut state, 4, &assign(None, 0)), Outcome::Assigned(4));
    // From then on it is a cluster like any other.
    assert_eq!(apply(&mut state, 5, &Command::Remove { member: 3 }), Outcome::Done);
    assert_eq!(apply(&mut state, 6, &assign(Some(4), 0)), Outcome::Assigned(6));
    // One that was lost has come back, the other one is given up.
    assert_eq!(state.lost().iter().map(|one| one.machine).collect::<Vec<_>>(), [name(3)]);
    let give_up = |machine| Command::EvictMachine { machine };
    for other in [name(1), name(9)] {
        assert_eq!(apply(&mut state, 7, &give_up(other)), Outcome::Refused(Rejection::NoMember));
    }
    assert_eq!(apply(&mut state, 8, &give_up(name(3))), Outcome::Done);
    assert!(state.lost().is_empty() && !state.is_known(name(3)));
    // One that was a member needs no ticket while it is away, until it is given up.
    assert!(state.is_known(name(2)));
    assert_eq!(apply(&mut state, 9, &give_up(name(2))), Outcome::Done);
    assert_eq!(apply(&mut state, 10, &again(2, &[])), Outcome::Refused(Rejection::Stranger));

    // A machine that brings the name of a lost one is another machine, and the lost one may run.
    let mut state = State::default();
    apply(&mut state, 1, &found);
    let mut anew = admit(7);
    if let Command::Admit { name, .. } = &mut anew {
        *name = "3".to_owned();
    }
    assert_eq!(apply(&mut state, 2, &anew), Outcome::Admitted(2));
    assert_eq!(state.lost().iter().map(|one| one.machine).collect::<Vec<_>>(), [name(2), name(3)]);
}

#[test]
fn a_machine_is_there_once_and_comes_back_without_a_ticket() {
    let mut state = State::default();
    let mut index = 0;
    let mut next = |command: &Command| {
        index += 1;
        apply(&mut state, index, command)
    };
    assert_eq!(next(&again(1, &[])), Outcome::Refused(Rejection::Stranger));
    assert_eq!(next(&admit(1)), Outcome::Admitted(2));
    assert_eq!(next(&assign(None, 2)), Outcome::Assigned(3));
    assert_eq!(next(&again(1, &[])), Outcome::Refused(Rejection::AlreadyThere));
    assert_eq!(next(&Command::Renew { token: 3 }), Outcome::Done);
    // It died, and is back.
    assert_eq!(next(&again(1, &[2])), Outcome::Admitted(6));
    assert_eq!(next(&Command::Renew { token: 3 }), Outcome::Refused(Rejection::OldToken));
    assert_eq!(next(&Command::Remove { member: 6 }), Outcome::Done);
    assert_eq!(next(&again(1, &[])), Outcome::Admitted(9));
    // An evicted machine needs a ticket again.
    assert_eq!(next(&Command::Evict { member: 9 }), Outcome::Done);
    assert_eq!(next(&again(1, &[])), Outcome::Refused(Rejection::Stranger));
    // One that was made before does not do.
    let made = |after| UsedTicket { nonce: name(9), until: 100, at: 1, after };
    assert_eq!(next(&with(1, made(9))), Outcome::Refused(Rejection::TicketTooOld));
    assert_eq!(next(&with(1, made(10))), Outcome::Admitted(13));
}

#[test]
fn a_ticket_lets_one_machine_in_and_ends() {
    let mut state = State::default();
    let with = |machine: u8, nonce: u8, until: u64, at: u64| {
        with(machine, UsedTicket { nonce: name(nonce), until, at, after: 0 })
    };
    assert_eq!(apply(&mut state, 1, &with(1, 1, 100, 1)), Outcome::Admitted(1));
    let used = Outcome::Refused(Rejection::TicketUsed);
    assert_eq!(apply(&mut state, 2, &with(2, 1, 100, 50)), used);
    let expired = Outcome::Refused(Rejection::TicketExpired);
    assert_eq!(apply(&mut state, 3, &with(2, 1, 100, 100)), expired);
    assert_eq!(apply(&mut state, 4, &with(2, 2, 200, 100)), Outcome::Admitted(4));
    assert_eq!(state.tickets.len(), 1, "the first one has ended, and is forgotten");
}

#[test]
fn what_a_later_version_writes_is_passed_over() {
    let mut state = State::default();
    apply(&mut state, 1, &admit(1));
    let before = State { last: 2, ..state.clone() };
    let later: Written = serde_json::from_str(r#""{\"flood\":{\"member\":1}}""#).expect("a text");
    assert_eq!(state.apply(2, &later), Outcome::Unknown);
    assert_eq!(state, before);
}

/// A command as any member might propose it, at any time.
fn any(random: &mut SmallRng, state: &State) -> Command {
    let member = |random: &mut SmallRng| {
        let at = random.random_range(0..state.members().len().max(1));
        state.members().keys().nth(at).copied().unwrap_or(random.random_range(0..9))
    };
    let token = |random: &mut SmallRng| {
        let now = state.publisher().map(|grant| grant.token);
        if random.random_bool(0.8) { now } else { Some(random.random_range(0..2000)) }
    };
    let machine = random.random_range(0..80);
    let key = random.random_range(0..40);
    match random.random_range(0..10) {
        0 | 1 => admit(machine),
        2 => again(machine, &[member(random)]),
        3 => again(machine, &[]),
        4 if random.random_bool(0.3) => Command::Remove { member: member(random) },
        4 if random.random_bool(0.3) => Command::Evict { member: member(random) },
        4 | 5 => assign(token(random), member(random)),
        6 => Command::Renew { token: token(random).unwrap_or_default() },
        8 if random.random_bool(0.1) => {
            let (changed, named) = (state.selection().changed, vec![name(machine); key.into()]);
            let expect = if random.random_bool(0.8) { changed } else { random.random() };
            Command::Select {
                expect,
                selection: Selection { published: named, ..Selection::default() },
                note: None,
            }
        }
        8 if random.random_bool(0.1) => Command::RecordPublished {
            key: name(key),
            counter: random.random(),
            documents: Vec::new(),
        },
        _ => publish(token(random).unwrap_or_default(), key, random.random_range(0..100_000)),
    }
}

/// Proves for commands in any order: a token is above all before it; the publisher is a
/// member; a counter that was accepted is above all before it; everything is bounded; and a member
/// that begins from a snapshot agrees with the others for ever.
#[test]
fn whatever_is_proposed_tokens_and_counters_rise_and_all_agree() {
    for seed in 0..50 {
        let mut random = SmallRng::seed_from_u64(seed);
        let (mut state, mut other) = (State::default(), State::default());
        let (mut token, mut counters) = (0, BTreeMap::<u8, u64>::new());
        for index in 1..1000 {
            let command = any(&mut random, &state);
            let outcome = apply(&mut state, index, &command);
            assert_eq!(outcome, apply(&mut other, index, &command), "seed {seed}");
            match (&command, &outcome) {
                (_, Outcome::Assigned(now)) => {
                    assert!(*now > token, "seed {seed}");
                    token = *now;
                }
                (Command::Publish { token: with, key, counter, .. }, Outcome::Done) => {
                    assert_eq!(*with, token, "seed {seed}: an old right");
                    let before = counters.insert(key.0[0], *counter);
                    assert!(before.is_none_or(|before| before < *counter), "seed {seed}");
                }
                (Command::RecordPublished { key, counter, .. }, Outcome::Done) => {
                    let known = counters.entry(key.0[0]).or_default();
                    *known = (*known).max(*counter);
                }
                _ => {}
            }
            if let Some(grant) = state.publisher() {
                assert!(state.members().contains_key(&grant.holder), "seed {seed}");
            }
            assert!(state.members().len() <= CLUSTER_MEMBERS_MAX);
            assert!(state.published.len() <= CLUSTER_KEYS_MAX && state.selection().is_bounded());
            if index % 100 == 0 {
                let snapshot = serde_json::to_vec(&state).expect("it can be written");
                other = serde_json::from_slice(&snapshot).expect("it can be read");
            }
            assert_eq!(state, other, "seed {seed}");
        }
    }
}
