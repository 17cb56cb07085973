//! What machines say to each other on a [`Link`](super::link): a request, and an answer.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::command::{MemberId, Name32, Outcome, Written};
use super::keys::KeyRequest;
use super::link::ClusterId;
use super::naming::Kept;
use super::raft::Peer;
use super::raft::network::RaftQuestion;
use super::services::Configured;
use super::state::State;
use super::vault::message::VaultCall;

/// How a member stands, as it says itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// Why it could not publish, if it could not.
    pub cannot_publish: Option<Unable>,
    /// For how many services it can sign descriptors of this time.
    #[serde(default)]
    pub signs: u16,
    /// Whether its introduction points are flooded.
    #[serde(default)]
    pub flooded: bool,
    /// Whether it still hands in what it has published in an earlier cluster.
    #[serde(default)]
    pub hands_in: bool,
    /// Where it leads: why a flooded member is still named, if one is and another one shall take
    /// its place.
    #[serde(default)]
    pub kept: Option<Kept>,
    /// Where it leads: whether the next epoch waits for members that can be drawn.
    #[serde(default)]
    pub puts_off: bool,
}

/// Why a member could not publish.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Unable {
    /// It is about to leave.
    Leaves,
    /// Its clock is proven to be fast, and further than a publisher's may be.
    Clock,
    /// Its clock is as far behind.
    Behind,
    /// It has no timely Tor directory.
    Offline,
    /// It has no keys for the live time periods.
    NoCredentials,
    /// The keys of a service have not come yet.
    NoKeys,
    /// It cannot write revision counters.
    Disk,
    /// A reason of a later version.
    #[serde(other)]
    Other,
}

/// What a member serves of one onion address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Served {
    /// The address, with `.onion`.
    pub onion: String,
    /// Instances that serve.
    pub instances: u16,
    /// How much of their share of the points they get, in percent: less while backends are down.
    pub percent: u8,
    /// Whether all of them do congestion control.
    pub congestion_control: bool,
    /// Introductions a second that are usual for one of its instances, as a power of two; 0 for
    /// fewer than one.
    #[serde(default)]
    pub usual_introductions: u32,
    /// From the member that has published last, once half of the HSDirs that clients ask have its
    /// descriptors: the change of the named machines that these follow, by its place in the log.
    #[serde(default)]
    pub accepted: Option<u64>,
    /// Whether too many of their introduction points are still being set up.
    #[serde(default)]
    pub lacks_points: bool,
    /// The effort of proof of work that its load asks for, if it is above 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pow_effort: Option<u32>,
    /// Their introduction points. What is in them is for the publisher to read.
    pub points: Vec<String>,
}

impl Served {
    /// Its length, about, in bytes.
    pub(super) fn len_bytes(&self) -> usize {
        self.onion.len() + self.points.iter().map(String::len).sum::<usize>()
    }
}

/// What a machine asks a member.
#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    /// Raft's own.
    Raft(RaftQuestion),
    /// Have this committed; answered with what was [`Committed`], or nothing.
    Propose(Written),
    /// How the member stands that asks; answered with a [`Standing`].
    Report {
        /// That.
        report: Report,
        /// The last command that it has taken in.
        last: u64,
        /// Its clock, in milliseconds from 1970.
        clock_ms: u64,
        /// How many clients it serves.
        #[serde(default)]
        clients: u64,
        /// Bytes a second from them and to them.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        traffic: Option<(u64, u64)>,
    },
    /// Is there this member still? Answered with `()`.
    Lives,
    /// What the member serves that asks; answered with `()`.
    Serves(Vec<Served>),
    /// Which machine is at this address? The answer is a [`Met`].
    Meet,
    /// Let this machine in; answered with an [`Answer`].
    Join(Arrival),
    /// A new member listens now: let it have the log, and vote. Answered with whether it was done.
    Ready {
        /// Its number.
        id: MemberId,
        /// Where it is.
        peer: Peer,
        /// Whether another member passes this on: then it is not passed on again.
        passed_on: bool,
    },
    /// Keys of services, for a member whose ticket grants them; answered with them, or with a
    /// sentence that says why not.
    Keys(KeyRequest),
    /// Serve clients that the member has introduced that asks; answered with whether each is
    /// served, by this member or by another way.
    Clients {
        /// The onion address that they have come to.
        onion: String,
        /// The clients, as text that the node which serves the address can read.
        clients: Vec<String>,
    },
    /// The machine that asks is at these addresses now; answered with `()`.
    Moved(Vec<String>),
    /// For the vault, from any machine of the cluster, whether or not it is a member now.
    Vault(VaultCall),
}

impl Request {
    /// Whether it is for one member of one cluster, and not for whatever runs on the machine.
    pub(super) fn is_for_a_member(&self) -> bool {
        !matches!(self, Request::Join(_) | Request::Meet | Request::Moved(_) | Request::Vault(_))
    }
}

/// What a member hears of itself.
#[derive(Serialize, Deserialize)]
pub(super) enum Standing {
    /// It is one.
    Member,
    /// It is none any more.
    Removed,
    /// It is one, and does not know yet who else is.
    Behind(MemberList),
}

/// The members, as another one has told them: they are believed until the log is as far.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct MemberList {
    /// The last command that the other one had taken in.
    pub(super) at: u64,
    /// Their machines.
    pub(super) members: BTreeMap<MemberId, Name32>,
}

impl MemberList {
    /// What this state says.
    pub(super) fn of(state: &State) -> MemberList {
        let members = state.members().iter().map(|(id, one)| (*id, one.machine));
        MemberList { at: state.last(), members: members.collect() }
    }
}

/// A machine that wants to be a member.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Arrival {
    /// The ticket; a machine that was a member needs none.
    pub ticket: Option<String>,
    /// The operator's name for it.
    pub name: String,
    /// Where it is reached.
    pub addresses: Vec<String>,
    /// How often it is drawn beside others.
    pub weight: u16,
    /// Its services, where it comes with a ticket; none from a version that does not tell.
    #[serde(default)]
    pub services: Vec<Configured>,
}

/// What a machine is told that was let in.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Welcome {
    /// Its number.
    pub(super) id: MemberId,
    /// The cluster.
    pub(super) cluster: ClusterId,
    /// The members: it listens to no other machine.
    pub(super) told: MemberList,
}

/// What a machine is told that wants to be let in.
#[derive(Serialize, Deserialize)]
pub(super) enum Answer {
    /// It is a member.
    Welcome(Welcome),
    /// Why it is not.
    Refused(String),
    /// It was never a member, or was evicted: it needs a ticket.
    Stranger,
    /// Why the members cannot decide now: it is to ask again.
    Later(String),
}

/// The machine at an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Met {
    /// A member of a cluster that has a leader.
    Member {
        /// The cluster.
        cluster: ClusterId,
        /// How many members it has.
        members: u64,
    },
    /// A machine that looks for others, as the one that asks.
    Waits {
        /// The cluster that it was in last.
        cluster: ClusterId,
        /// How much it knows of it: the last change of its members.
        changed: u64,
    },
    /// A member of this cluster, which does not let the machine in that asks, unless it has a
    /// ticket.
    Stranger(ClusterId),
    /// A member that has no leader now.
    Nothing,
}

/// What was committed: the place in the log, and what it has led to.
pub(super) type Committed = (u64, Outcome);
