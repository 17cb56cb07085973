//! The table "Who may send what" of `docs/reference/cluster.md`, cell by cell, between machines on
//! loopback.

use std::sync::Arc;
use std::time::Duration;

use openraft::raft::VoteRequest;
use openraft::type_config::alias::VoteOf;
use rustbalance_vault::MasterKey;
use serde::de::IgnoredAny;
use serde_json::json;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::command::{Command, MemberId, Name32, Written};
use crate::files::StoredMembership;
use crate::keys::vault::VaultHost;
use crate::keys::vault::record::VaultRecord;
use crate::keys::vault::testing::TestVault;
use crate::member::tests::{founder, machine, propose, run, ticket};
use crate::member::{Founding, Host, Member};
use crate::protocol::{Report, Request};
use crate::raft::network::{Asker, MemberClient};
use crate::raft::wire::RaftRequest;
use crate::raft::{Peer, Types};
use crate::rediscovery::rediscover;
use crate::socket::LinkListener;
use crate::ticket::PeerEndpoint;

mod shared_points;

/// Longest that anything takes here, on a machine that is busy with other tests.
const LONGEST: Duration = Duration::from_secs(60);

/// The columns of the table, after the message and its effect.
const SENDERS: [&str; 5] =
    ["unknown peer", "evicted node", "copy", "member without keys", "member"];

/// A process with a vault and a state directory.
struct Process {
    /// The number of its machine's key.
    key: u8,
    host: Host,
    vault: TestVault,
    state_dir: TempDir,
    member: Option<Member>,
}

impl Process {
    /// A process in no cluster, and its listener.
    async fn new(key: u8, master: &MasterKey, is_open: bool, dir: TempDir) -> (Self, TcpListener) {
        let (host, listener) = machine(key).await;
        let own = VaultHost {
            identity: host.identity.clone(),
            name: host.arrival.name.clone(),
            address: listener.local_addr().expect("the listener is bound"),
            state_dir: dir.path().to_owned(),
        };
        let vault = TestVault::new(own, master, is_open);
        let Host { identity, arrival, pace, .. } = host;
        let host = Host::new(identity, arrival, pace, vault.keys.clone(), dir.path());
        (Process { key, host, vault, state_dir: dir, member: None }, listener)
    }

    /// A process that has joined the cluster of `founder`.
    async fn join(key: u8, master: &MasterKey, is_open: bool, founder: &Member) -> Process {
        let (mut process, listener) = Process::new(key, master, is_open, directory()).await;
        let mut host = process.host.clone();
        host.arrival.ticket = Some(ticket(founder, 1));
        let member = Member::join(host, &founder.endpoints(), Arc::new(listener)).await;
        process.member = Some(member.expect("the ticket is valid"));
        process
    }

    /// Have the vault count these machines as its cluster.
    fn remember(&self, endpoints: Vec<PeerEndpoint>) {
        self.host.membership.set(Some(membership(endpoints)));
        self.vault.poll();
    }

    /// Send a message to `receiver` as member `id`; returns whether it has its effect.
    async fn has_effect(&self, message: &str, id: MemberId, receiver: &Member) -> bool {
        let traffic = Some((rand::random(), 0));
        let here = endpoint(&self.host);
        let request = match message {
            "Join" => return self.rejoins(receiver).await,
            "Meet" => Request::Meet,
            "Evictions" => Request::Evictions,
            "Moved" => Request::Moved(here.addresses),
            "Lives" => Request::Lives,
            "Token" => Request::Token,
            "Report" => Request::Report {
                report: Report::default(),
                last: 0,
                clock_ms: 0,
                clients: 0,
                traffic,
            },
            "Serves" => Request::Serves(Vec::new()),
            "Clients" => Request::Clients { onion: String::new(), clients: Vec::new() },
            "Raft" => {
                let vote = VoteOf::<Types>::new(0, id);
                Request::Raft(RaftRequest::PreVote(VoteRequest::<Types>::new(vote, None).into()))
            }
            "Propose" => Request::Propose(
                Written::new(&Command::Renew { token: 0 }).expect("a command is JSON"),
            ),
            "Ready" => {
                let peer = Peer { machine: here.machine, addresses: here.addresses };
                Request::Ready { id, peer, passed_on: true }
            }
            "Keys" => {
                let key = Name32([5; 32]);
                let asked = json!({"ticket": "", "to": key, "nonce": key, "services": []});
                Request::Keys(serde_json::from_value(asked).expect("the fields are a request's"))
            }
            _ => panic!("the message {message:?} has no test"),
        };
        let (cluster, machine) = (receiver.cluster_id(), receiver.machine());
        let asker = Arc::new(Asker { identity: self.host.identity.clone(), cluster, id });
        let peer = Peer { machine, addresses: receiver.endpoints().remove(0).addresses };
        let mut line = MemberClient::new(asker, receiver.id(), peer);
        let is_answered = line.ask::<IgnoredAny>(&request, LONGEST).await.is_ok();
        is_answered && (message != "Report" || receiver.traffic(id) == traffic)
    }

    /// Whether a new process with this key is admitted without a ticket, once this one has ended.
    async fn rejoins(&self, receiver: &Member) -> bool {
        let is_member = |member: &&Member| receiver.current().members().contains_key(&member.id());
        if let Some(member) = self.member.as_ref().filter(is_member) {
            member.end().await;
        }
        let (host, listener) = machine(self.key).await;
        Member::join(host, &receiver.endpoints()[..1], Arc::new(listener)).await.is_ok()
    }
}

fn directory() -> TempDir {
    tempfile::tempdir().expect("a temporary directory can be made")
}

fn endpoint(host: &Host) -> PeerEndpoint {
    PeerEndpoint { machine: host.identity.public(), addresses: host.arrival.addresses.clone() }
}

fn membership(endpoints: Vec<PeerEndpoint>) -> StoredMembership {
    let voters = endpoints.iter().map(|endpoint| endpoint.machine).collect();
    StoredMembership { cluster: [7; 16], endpoints, voters, ..StoredMembership::default() }
}

/// The rows of the manual's table: the messages, and for each sender whether they have an effect.
fn documented_rows() -> Vec<(String, Vec<bool>)> {
    let path = rustbalance_types::testing::repository().join("docs/reference/cluster.md");
    let text = std::fs::read_to_string(path).expect("the manual is in the repository");
    let header = format!("| message | effect | {} |", SENDERS.join(" | "));
    let lines = text.lines().skip_while(|line| *line != header).skip(2);
    let row = |line: &str| {
        let cells: Vec<&str> = line.trim_matches('|').split('|').map(str::trim).collect();
        assert_eq!(cells.len(), 2 + SENDERS.len(), "{line}");
        (cells[0].replace('`', ""), cells[2..].iter().map(|cell| *cell != "no").collect())
    };
    lines.take_while(|line| line.starts_with('|')).map(row).collect()
}

/// A founder, and one process for each of [`SENDERS`]. The copy is one of the member, and locked.
/// The unknown peer and the evicted node have the master key, and take themselves for nodes.
async fn cluster() -> (Process, [Process; 5]) {
    let master = MasterKey::generate();
    let (mut receiver, listener) = Process::new(1, &master, true, directory()).await;
    let founder =
        Member::found(receiver.host.clone(), Founding::default(), Arc::new(listener)).await;
    let founder = receiver.member.insert(founder.expect("a founder needs no other")).clone();
    let member = Process::join(2, &master, true, &founder).await;
    let keyless = Process::join(3, &master, false, &founder).await;
    let evicted = Process::join(4, &master, true, &founder).await;
    let (unknown, _) = Process::new(5, &master, true, directory()).await;
    for process in [&member, &keyless, &evicted, &unknown] {
        process.remember(vec![endpoint(&receiver.host), endpoint(&process.host)]);
    }
    receiver.remember(founder.endpoints());
    let id = evicted.member.as_ref().expect("the node has joined").id();
    propose(&founder, &Command::Evict { member: id }).await;
    founder.state().wait_for(|state| state.has_removed(id)).await.expect("the log runs");
    // The receiver's vault has not polled since.
    receiver.host.membership.update(|stored| *stored = founder.membership(Some(stored)));

    let copied = directory();
    let grants = VaultRecord::path(member.state_dir.path());
    std::fs::copy(grants, VaultRecord::path(copied.path())).expect("the record was stored");
    let (copy, _) = Process::new(2, &master, false, copied).await;
    copy.remember(vec![endpoint(&receiver.host), endpoint(&member.host)]);

    // The founder has asked for the member's token when it has told what it serves.
    let original = member.member.as_ref().expect("the node has joined");
    let (_report, reports) =
        watch::channel(Report { pace: Some(founder.pace()), ..Report::default() });
    let (_serves, serves) = watch::channel(Arc::default());
    let mut served = original.served();
    tokio::select! {
        _ = founder.clone().send_reports(original.id(), reports, serves) => {
            panic!("both stay members")
        }
        told = served.wait_for(|all| !all.is_empty()) => drop(told),
    }
    (receiver, [unknown, evicted, copy, keyless, member])
}

#[test]
fn each_message_has_an_effect_for_the_senders_that_the_manual_names_and_for_no_other() {
    run(async {
        let (receiver, senders) = cluster().await;
        let founder = receiver.member.as_ref().expect("the receiver has founded the cluster");
        let number = |process: &Process| process.member.as_ref().map(Member::id);
        let rows = documented_rows();
        let count: usize = rows.iter().map(|(messages, _)| messages.split(", ").count()).sum();
        assert_eq!(count, 19, "the table has each message");
        for (messages, expected) in rows {
            for message in messages.split(", ") {
                let mut effects = Vec::new();
                for sender in &senders {
                    // A process that is no member uses the member's number.
                    let id = number(sender).or(number(&senders[4])).expect("the member has one");
                    effects.push(match message.strip_prefix("Vault: ") {
                        Some(row) => sender.vault.has_effect(row, &receiver.vault).await,
                        None => sender.has_effect(message, id, founder).await,
                    });
                }
                assert_eq!(effects, expected, "{message} from {SENDERS:?}");
            }
        }
    });
}

/// A copy may be admitted while its node is off, for a restart or an upgrade.
#[test]
fn a_copy_that_was_admitted_at_its_address_adds_no_client_and_locks_nothing() {
    run(async {
        let (receiver, [_, _, copy, _, member]) = cluster().await;
        assert!(member.vault.has_effect("clients", &receiver.vault).await);
        receiver.remember(vec![endpoint(&receiver.host), endpoint(&copy.host)]);
        let known = vec![receiver.host.identity.public()];
        let founding = Founding { known, ..Founding::default() };
        let listener = TcpListener::bind(&copy.host.arrival.addresses[0]).await;
        let listener = listener.expect("the copy has had this port");
        let _answering = Member::found(copy.host.clone(), founding, Arc::new(listener)).await;
        for row in ["clients", "lock", "wipe", "request for keys"] {
            assert!(!copy.vault.has_effect(row, &receiver.vault).await, "{row}");
        }
        assert!(copy.vault.has_effect("eviction", &receiver.vault).await, "the copy is heard");
    });
}

#[test]
fn a_copy_of_the_receiver_is_no_member() {
    run(async {
        let receiver = founder().await;
        let (copy, _) = Process::new(1, &MasterKey::generate(), false, directory()).await;
        assert!(copy.has_effect("Meet", receiver.id(), &receiver).await);
        assert!(!copy.has_effect("Propose", receiver.id(), &receiver).await);
    });
}

#[test]
fn a_copy_does_not_draw_a_node_in_rediscovery_away_from_the_original() {
    run(async {
        let (waiting, listener) = machine(2).await;
        let listener: LinkListener = Arc::new(listener);
        let founding = Founding { known: vec![waiting.identity.public()], ..Founding::default() };
        let mut founders = Vec::new();
        for _ in ["original", "copy"] {
            let (host, listener) = machine(1).await;
            let member = Member::found(host.clone(), founding.clone(), Arc::new(listener)).await;
            founders.push((host, member.expect("a founder needs no other")));
        }
        let stored = membership(vec![endpoint(&founders[0].0), endpoint(&waiting)]);
        waiting.membership.set(Some(stored.clone()));
        let there = endpoint(&waiting);
        let (joined, ()) = tokio::join!(
            rediscover(&waiting, stored, &listener, LONGEST),
            founders[1].0.send_addresses(&there)
        );
        assert_eq!(joined.expect("the machine is known").cluster_id(), founders[0].1.cluster_id());
    });
}
