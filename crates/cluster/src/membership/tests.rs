//! Machines that found a cluster, lose each other and find each other again, on loopback.

mod evictions;

use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustbalance_types::clock;
use tempfile::TempDir;
use tokio::task::AbortHandle;

use super::{CommandError, Membership, MembershipStage};
use crate::command::{Command, Name32};
use crate::files::StoredMembership;
use crate::keys::join::tests::Shop;
use crate::link::tests::identity;
use crate::member::tests::run;
use crate::member::{Host, Member, MemberError};
use crate::node::Waits;
use crate::pace::Pace;
use crate::protocol::Arrival;
use crate::socket::duplicate;
use crate::ticket::Grant;

/// Longest that anything takes here, on a machine that is busy with other tests.
const LONGEST: Duration = Duration::from_secs(60);

/// A machine, and its process if one runs.
struct Machine {
    /// What tells it from others.
    number: u8,
    /// Where it is reached.
    listener: TcpListener,
    /// Its state directory.
    state_dir: TempDir,
    /// How long it looks for the others.
    refound: Duration,
    /// What runs.
    process: Option<(Arc<Membership>, AbortHandle)>,
}

/// The machine with this number, as it comes to a cluster.
fn host(number: u8, listener: &TcpListener, state_dir: &Path) -> Host {
    let address = listener.local_addr().expect("it is bound").to_string();
    let (name, addresses) = (format!("node-{number}"), vec![address]);
    let arrival = Arrival { ticket: None, name, addresses, weight: 1, services: Vec::new() };
    Host::new(identity(number), arrival, Pace::LAN, Arc::new(Shop), state_dir)
}

/// A socket on loopback.
fn listener() -> TcpListener {
    let listener = TcpListener::bind("127.0.0.1:0").expect("loopback is there");
    listener.set_nonblocking(true).expect("it is a socket");
    listener
}

impl Machine {
    /// A machine whose process runs.
    fn new(number: u8, refound: Duration) -> Machine {
        let state_dir = tempfile::tempdir().expect("a temporary directory");
        let mut machine =
            Machine { number, listener: listener(), state_dir, refound, process: None };
        machine.start();
        machine
    }

    /// Start a process.
    fn start(&mut self) {
        let host = host(self.number, &self.listener, self.state_dir.path());
        let island = Duration::from_secs(3);
        let waits = Waits { island, refound: self.refound, ..Waits::default() };
        let life = Arc::new(Membership::new(host, waits, self.state_dir.path().to_owned()));
        let (worker, listener) = (Arc::clone(&life), self.listener.try_clone());
        let listener = listener.expect("there are descriptors");
        let work = tokio::spawn(async move {
            worker.run(&crate::socket::duplicate(&listener).expect("it is open")).await
        });
        self.process = Some((life, work.abort_handle()));
    }

    /// As by SIGKILL: it says nothing, and answers nothing.
    async fn kill(&mut self) {
        let (life, work) = self.process.take().expect("it runs");
        work.abort();
        if let Ok(node) = life.node() {
            node.member().end().await;
        }
    }

    /// What runs.
    fn membership(&self) -> &Membership {
        &self.process.as_ref().expect("it runs").0
    }

    /// How many members it knows, if it is one.
    fn members(&self) -> usize {
        let node = self.process.as_ref().and_then(|(life, _)| life.node().ok());
        node.map_or(0, |node| node.member().current().members().len())
    }

    /// Whether it publishes.
    fn publishes(&self) -> bool {
        let node = self.process.as_ref().and_then(|(life, _)| life.node().ok());
        node.is_some_and(|node| node.is_publisher())
    }

    /// Whether it looks for the others.
    fn gathers(&self) -> bool {
        matches!(*self.membership().stage().borrow(), MembershipStage::Gathering)
    }

    /// A ticket of this machine's.
    fn ticket(&self) -> String {
        let ticket = self.membership().ticket(Duration::from_secs(60), Grant::None, None);
        ticket.expect("it is a member")
    }
}

/// Wait until this is so.
async fn until(what: &str, is_so: impl Fn() -> bool) {
    let (begun, mut again) = (clock::now(), tokio::time::interval(Duration::from_millis(20)));
    while !is_so() {
        assert!(clock::since(begun) < LONGEST, "{what}");
        again.tick().await;
    }
}

/// So many machines in one cluster.
async fn cluster(count: u8) -> Vec<Machine> {
    cluster_that_waits(count, LONGEST * 10).await
}

/// So many machines in one cluster, which look for each other for so long.
async fn cluster_that_waits(count: u8, refound: Duration) -> Vec<Machine> {
    let mut machines = vec![Machine::new(1, refound)];
    machines[0].membership().found_cluster().await.expect("it is in none");
    until("it is a member", || machines[0].members() == 1).await;
    for number in 2..=count {
        let machine = Machine::new(number, refound);
        machine.membership().join_cluster(&machines[0].ticket()).await.expect("it has a ticket");
        machines.push(machine);
    }
    let all = usize::from(count);
    until("all know all", || machines.iter().all(|one| one.members() == all)).await;
    let has_kept = |one: &Machine| {
        let kept = StoredMembership::load(one.state_dir.path()).expect("it is written as a whole");
        kept.is_some_and(|kept| kept.voters.len() == all)
    };
    until("all have written it down", || machines.iter().all(has_kept)).await;
    machines
}

/// Three machines in one cluster, of which two were killed: the first one looks for them.
async fn one_of_three() -> Vec<Machine> {
    let mut machines = cluster(3).await;
    machines[1].kill().await;
    machines[2].kill().await;
    until("it looks for them", || machines[0].gathers()).await;
    machines
}

#[test]
fn machines_that_are_all_started_anew_are_one_cluster_again() {
    run(async {
        let mut machines = cluster(3).await;
        // Published by the cluster, and by a machine that was alone.
        let (together, alone) = (Name32([7; 32]), Name32([8; 32]));
        let tell = |key| Command::RecordPublished { key, counter: 5, documents: vec![9] };
        let node = machines[0].membership().node().expect("it is a member");
        let mut again = tokio::time::interval(Duration::from_millis(100));
        // They may be choosing a leader.
        while node.member().propose(&tell(together)).await.is_err() {
            again.tick().await;
        }
        machines[1].membership().publishes_alone(alone, 5, vec![9]);
        let has_written = |one: &Machine, key: Name32| {
            let text = std::fs::read_to_string(one.state_dir.path().join("published.json"));
            text.is_ok_and(|text| text.contains(&String::from(key)))
        };
        until("it is written", || machines.iter().all(|one| has_written(one, together))).await;
        until("so is this", || has_written(&machines[1], alone)).await;
        drop(node);
        for machine in &mut machines {
            machine.kill().await;
        }
        machines.iter_mut().for_each(Machine::start);
        until("all are back", || machines.iter().all(|one| one.members() == 3)).await;
        let publishers = || machines.iter().filter(|one| one.publishes()).count();
        until("one publishes", || publishers() == 1).await;
        let knows = |one: &Machine, key| {
            let node = one.membership().node();
            node.is_ok_and(|node| node.member().current().published().of(key).is_some())
        };
        until("all know what was published", || {
            machines.iter().all(|one| knows(one, together) && knows(one, alone))
        })
        .await;
    });
}

#[test]
fn who_is_left_of_three_publishes_again_as_soon_as_one_comes_back() {
    run(async {
        let mut machines = one_of_three().await;
        assert!(!machines[0].publishes(), "the others may live elsewhere");
        assert!(matches!(machines[0].membership().node(), Err(CommandError::Gathering)));
        machines[2].start();
        until("two are back", || machines.iter().filter(|one| one.members() == 2).count() == 2)
            .await;
        until("one publishes", || machines.iter().any(Machine::publishes)).await;
        // The last one joins them, whatever they are called now.
        machines[1].start();
        until("all are back", || machines.iter().all(|one| one.members() == 3)).await;
    });
}

/// Proves that a machine that comes back while the others cannot decide anything is not sent away
/// for it.
#[test]
fn of_two_machines_either_may_crash_and_come_back_at_once() {
    run(async {
        let mut machines = cluster(2).await;
        for at in [0, 1] {
            machines[at].kill().await;
            machines[at].start();
            until("both are back", || machines.iter().all(|one| one.members() == 2)).await;
            until("one publishes", || machines.iter().any(Machine::publishes)).await;
        }
    });
}

#[test]
fn three_machines_have_three_ranks_and_of_two_neither_waits_for_the_other() {
    run(async {
        for (count, expected) in [(2, &[0, 0][..]), (3, &[0, 1, 2])] {
            let machines = cluster(count).await;
            let mut ranks = Vec::from_iter(machines.iter().map(|one| one.membership().rank()));
            ranks.sort_unstable();
            assert_eq!(ranks, expected);
        }
    });
}

/// Proves for upgrades, and for a service that is stopped in order, that the others need no vote of
/// a process that is gone; and that the last one that was there lets all others in again.
#[test]
fn machines_that_stop_in_order_leave_the_others_a_majority() {
    run(async {
        let mut machines = cluster(3).await;
        for at in [0, 1] {
            machines[at].membership().make_room().await;
            machines[at].kill().await;
            let left = 2 - at;
            until("the others know", || machines[2].members() == left).await;
            until("one publishes", || machines.iter().any(Machine::publishes)).await;
        }
        machines[2].kill().await;
        // The first one knows least: it waits for those that were there after it.
        machines[0].start();
        until("it looks for them", || machines[0].gathers()).await;
        machines[2].start();
        machines[1].start();
        until("all are back", || machines.iter().all(|one| one.members() == 3)).await;
        let publishers = || machines.iter().filter(|one| one.publishes()).count();
        until("one publishes", || publishers() == 1).await;
    });
}

/// Proves that a process which is stopped in order while another machine is dead does not leave the
/// third one without the votes that it needs: they are a cluster again as soon as it is back.
#[test]
fn a_machine_that_stops_in_order_while_another_one_is_dead_comes_back() {
    run(async {
        let mut machines = cluster(3).await;
        machines[1].kill().await;
        let is_spared = || machines[0].membership().node().is_ok_and(|node| node.can_be_spared());
        until("it is known to be dead, and is a member still", || !is_spared()).await;
        machines[0].membership().make_room().await;
        machines[0].kill().await;
        machines[0].start();
        let both = || [0, 2].iter().all(|at| machines[*at].members() >= 2);
        until("both are in one cluster", both).await;
        let publishes = || [0, 2].iter().any(|at| machines[*at].publishes());
        until("one publishes", publishes).await;
    });
}

#[test]
fn who_was_evicted_needs_a_ticket_and_who_has_left_looks_for_nobody() {
    run(async {
        let machines = cluster(3).await;
        let is_outside = |at: usize| {
            matches!(*machines[at].membership().stage().borrow(), MembershipStage::Outside)
        };
        machines[0].membership().evict("node-2").await.expect("it is there");
        until("it is out", || is_outside(1)).await;
        let unknown = machines[0].membership().evict("node-2").await;
        assert!(matches!(unknown, Err(CommandError::NoNode(_))));
        until("two are left", || machines[0].members() == 2).await;
        machines[1]
            .membership()
            .join_cluster(&machines[2].ticket_for(&machines[1]))
            .await
            .expect("it has a ticket");
        until("all are back", || machines.iter().all(|one| one.members() == 3)).await;
        let again = machines[1].membership().found_cluster().await;
        assert!(matches!(again, Err(CommandError::Inside)));

        machines[2].membership().leave().await.expect("two others are there");
        until("it is out", || is_outside(2)).await;
        until("two are left", || machines[0].members() == 2).await;
        assert!(matches!(machines[2].membership().leave().await, Err(CommandError::Outside)));
        let unknown = machines[0].membership().evict("node-3").await;
        assert!(matches!(unknown, Err(CommandError::NoNode(_))), "the others do not wait for it");
    });
}

/// Proves that a machine which was stolen while it was off can be shut out.
#[test]
fn who_is_away_can_be_evicted_by_name() {
    run(async {
        let mut machines = cluster(3).await;
        machines[2].membership().make_room().await;
        machines[2].kill().await;
        until("it is no member", || machines[0].members() == 2).await;
        // The leader may have been the one that has left.
        while let Err(error) = machines[0].membership().evict("node-3").await {
            assert!(matches!(error, CommandError::Member(_)), "{error}");
        }
        machines[2].start();
        until("it needs a ticket", || {
            matches!(*machines[2].membership().stage().borrow(), MembershipStage::Outside)
        })
        .await;
        assert_eq!(machines[0].members(), 2);
    });
}

/// Proves that machines which are gone for good hold up no other, and that those that are left know
/// that they may be a cluster still until they come back or are given up.
#[test]
fn who_is_left_goes_on_without_the_others_and_does_not_forget_them() {
    run(async {
        let mut machines = cluster_that_waits(3, Duration::from_secs(5)).await;
        machines[1].kill().await;
        machines[2].kill().await;
        let has_lost_some = |machines: &[Machine]| {
            machines[0].membership().node().is_ok_and(|node| node.has_lost_machines())
        };
        until("it goes on alone", || machines[0].members() == 1 && has_lost_some(&machines)).await;
        machines[1].start();
        until("one is back", || machines[..2].iter().all(|one| one.members() == 2)).await;
        assert!(has_lost_some(&machines), "one is not");
        // A new start remembers it.
        until("it is written down", || {
            let kept =
                StoredMembership::load(machines[1].state_dir.path()).expect("it is readable");
            kept.is_some_and(|kept| kept.voters.len() == 2 && kept.lost.len() == 1)
        })
        .await;
        assert!(matches!(
            machines[1].membership().evict("node-9").await,
            Err(CommandError::NoNode(_))
        ));
        // Another leader may be chosen just now.
        while let Err(error) = machines[1].membership().evict("node-3").await {
            assert!(matches!(error, CommandError::Member(_)), "{error}");
        }
        until("it is given up", || !has_lost_some(&machines)).await;
        assert!(matches!(
            machines[0].membership().evict("node-3").await,
            Err(CommandError::NoNode(_))
        ));
    });
}

/// Proves that the operator need not wait, and cannot found a second cluster by mistake.
#[test]
fn who_is_left_goes_on_at_once_where_the_operator_says_so() {
    run(async {
        let mut machines = one_of_three().await;
        let second = machines[0].membership().found_cluster().await;
        assert!(matches!(second, Err(CommandError::Lost)), "{second:?}");
        machines[0].membership().refound_cluster().await.expect("it has lost one");
        until("it goes on alone", || machines[0].members() == 1).await;
        let lost = || machines[0].membership().node().map(|node| node.has_lost_machines());
        assert!(lost().expect("it is a member"), "the others may live elsewhere");
        machines[1].start();
        until("one is back", || machines[..2].iter().all(|one| one.members() == 2)).await;
    });
}

#[test]
fn a_copy_of_a_machine_is_not_let_in_while_the_machine_lives() {
    run(async {
        let mut machines = cluster(3).await;
        let node = machines[0].membership().node().expect("it is a member");
        until("both are heard", || node.member().recent_reports(Duration::from_secs(1)).len() == 2)
            .await;
        let socket = listener();
        let copy = host(2, &socket, Path::new("/nonexistent"));
        let join = async |copy: Host| {
            let listener = duplicate(&socket).expect("there are descriptors");
            Member::join(copy, &node.member().endpoints(), listener).await
        };
        let refused = join(copy.clone()).await.map(|member| member.id());
        assert!(
            matches!(&refused, Err(MemberError::NotLetIn(why)) if why.contains("a copy of that")),
            "{refused:?}"
        );
        assert_eq!(machines[1].members(), 3, "the machine itself is a member still");
        machines[1].kill().await;
        join(copy).await.expect("it takes the place of one that is gone").end().await;
    });
}

#[test]
fn machines_that_restart_at_new_addresses_find_the_one_that_has_stayed() {
    run(async {
        for stays in 0..3 {
            let mut machines = cluster(3).await;
            for (number, machine) in machines.iter_mut().enumerate() {
                machine.kill().await;
                if number != stays {
                    machine.listener = listener();
                }
            }
            machines.iter_mut().for_each(Machine::start);
            until("one cluster", || machines.iter().all(|one| one.members() == 3)).await;
            for machine in &mut machines {
                machine.kill().await;
            }
        }
    });
}

#[test]
fn an_unreadable_file_does_not_say_that_the_machine_is_in_no_cluster() {
    run(async {
        let machine = Machine::new(1, LONGEST);
        let (membership, _) = machine.process.as_ref().expect("it runs");
        assert!(membership.is_in_no_cluster());
        std::fs::write(machine.state_dir.path().join("cluster.json"), "{").expect("there is room");
        assert!(!membership.is_in_no_cluster());
    });
}
