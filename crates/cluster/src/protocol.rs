//! The requests and answers that the machines of a cluster exchange on a [`Link`](crate::link).
//!
//! A machine in *rediscovery* was a member, and searches for the others. The names of fields and
//! variants appear in the messages, and so must not change.

#[cfg(test)]
mod frames;
pub(crate) mod key_request;
pub(crate) mod shared_points;
pub mod vault;

use std::collections::BTreeMap;

use rustbalance_policy::roulette::Kept;
use rustbalance_policy::standing::BackendStanding;
use serde::{Deserialize, Serialize};

use self::key_request::KeyRequest;
use self::shared_points::SharingOnWire;
use self::vault::VaultCall;
use crate::command::{MemberId, Name32, Outcome, Written};
use crate::evictions::Evictions;
use crate::link::ClusterId;
use crate::pace::Pace;
use crate::protections::Protections;
use crate::raft::Peer;
use crate::raft::wire::RaftRequest;
use crate::services::Configured;
use crate::state::State;

/// Why a node is refused, and what to do. The text follows the node's name.
pub(crate) const OLD_RELEASE: &str =
    "it runs a release before 0.6.0; install this version there, and restart it";

/// The status that a member periodically sends to every other member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// Why the member cannot publish; `None` if it can.
    pub cannot_publish: Option<Unable>,
    /// The number of services for which the member can sign current descriptors.
    pub signs: u16,
    /// Whether the member's introduction points are flooded.
    pub flooded: bool,
    /// A new member has a record of the descriptors that were published before it joined. This flag
    /// is set until the member has added that record to the Raft log.
    #[serde(rename = "hands_in")]
    pub(crate) is_adding_rounds: bool,
    /// Set only by the leader: why the descriptors still list the points of a flooded member.
    pub kept: Option<Kept>,
    /// Set only by the leader: whether Roulette's next draw is postponed, because too few members
    /// are ready. Roulette draws the members whose introduction points the descriptors list.
    #[serde(rename = "puts_off")]
    pub(crate) is_draw_postponed: bool,
    /// The pace of the member's timeouts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) pace: Option<Pace>,
}

impl Report {
    /// No frame states a release, but every report since 0.6.0 has a pace.
    pub(crate) fn is_of_old_release(&self) -> bool {
        self.pace.is_none()
    }
}

/// Why a member cannot publish.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Unable {
    /// The member is about to leave the cluster.
    Leaves,
    /// The member's clock is proven to be too far ahead for a publisher.
    Clock,
    /// The member's clock is too far behind for a publisher.
    Behind,
    /// The member has no timely Tor directory.
    Offline,
    /// The member lacks the signing keys for a current time period.
    NoCredentials,
    /// The keys of a service have not arrived yet.
    NoKeys,
    /// The member cannot write revision counters to its disk.
    Disk,
    /// A reason that only a later version knows.
    #[serde(other)]
    Other,
}

/// A member's instances and introduction points for one onion address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Served {
    /// The address, with `.onion`.
    pub onion: String,
    /// The number of serving instances. Without `points`, the number that should serve.
    pub instances: u16,
    /// The number of introduction points that the descriptors should list for these instances, as a
    /// percentage of the normal number. It is lower while backends are down.
    pub percent: u8,
    /// Whether all instances support congestion control.
    pub congestion_control: bool,
    /// The usual number of introductions per second at one instance: the baseline of flood
    /// detection. It is rounded down to a power of two, or to 0 if it is below 1.
    pub usual_introductions: u32,
    /// The Raft log index of the *selection* for which HSDirs have accepted descriptors. The
    /// selection is the set of nodes whose points the descriptors list. Only the member that
    /// published last sets this field. It does so once half of the HSDirs that clients ask have
    /// accepted its descriptors.
    pub accepted: Option<u64>,
    /// Whether the member is not ready to be selected, because too many of its introduction points
    /// are still being set up.
    pub lacks_points: bool,
    /// The proof-of-work effort that the member's load requires, if it is above 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pow_effort: Option<u32>,
    /// Whether the member's backends time out or stay silent.
    #[serde(default, skip_serializing_if = "BackendStanding::answers")]
    pub standing: BackendStanding,
    /// Whether the member may have lost its backends together with a member that has just fallen
    /// silent.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub doubts_backends: bool,
    /// The instances' introduction points, encoded as text. Only the publisher parses them.
    pub points: Vec<String>,
}

impl Served {
    pub(crate) fn len_bytes(&self) -> usize {
        self.onion.len() + self.points.iter().map(String::len).sum::<usize>()
    }
}

/// For each onion address, the introduction points in the descriptors that HSDirs have accepted
/// from one member. A point's name is the first four bytes of its key.
pub(crate) type AcceptedPointNames = BTreeMap<String, Vec<u32>>;

/// For each onion address, the first and the last port of each of its ranges of ports.
pub type ServicePorts = BTreeMap<String, Vec<(u16, u16)>>;

/// [`Served`] as it is sent, with the details that change independently of it. A service that the
/// sender is just removing has none of them.
#[derive(Serialize, Deserialize)]
pub(crate) struct ServedOnWire {
    #[serde(flatten)]
    pub(crate) served: Served,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) protections: Option<Protections>,
    /// This address's entry of the sender's [`AcceptedPointNames`]. Empty unless the sender
    /// publishes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) accepted_points: Option<Vec<u32>>,
    /// This address's entry of the sender's [`ServicePorts`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ports: Option<Vec<(u16, u16)>>,
    /// The data for closing the points of an absent machine. Differs from receiver to receiver.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) sharing: Option<SharingOnWire>,
}

/// A request from a machine to a member. [`crate::access`] defines which callers may send each
/// request.
#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    Raft(RaftRequest),
    /// Commit this command; answered with [`Committed`], or with `None` if it was not committed.
    Propose(Written),
    /// The sender's status; answered with a [`ReportAnswer`].
    Report {
        report: Report,
        /// The log index of the last command that the sender has applied.
        last: u64,
        /// The sender's clock, in milliseconds since the Unix epoch.
        clock_ms: u64,
        /// The number of open circuits of the sender's clients.
        clients: u64,
        /// The sender's traffic in bytes per second: `(from clients, to clients)`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        traffic: Option<(u64, u64)>,
    },
    /// Checks that the receiver is still running; answered with `()`.
    Lives,
    /// Asks for the random token by which the receiver's process identifies itself on the links
    /// that it opens. Answered with the token.
    Token,
    /// The services that the sender serves; answered with `()`.
    Serves(Vec<ServedOnWire>),
    /// Asks whether the receiver is a member or in rediscovery; answered with a [`MeetAnswer`].
    Meet,
    /// Follows [`MeetAnswer::Stranger`]; answered with the [`Evictions`] of the sender.
    Evictions,
    /// Admit the sender to the cluster; answered with a [`JoinAnswer`].
    Join(Arrival),
    /// The new member `id` now accepts links: replicate the Raft log to it, and let it vote.
    /// Answered with whether that was done.
    Ready {
        id: MemberId,
        peer: Peer,
        /// Whether another member has forwarded this request. It is forwarded only once.
        passed_on: bool,
    },
    /// Asks for the service keys that the sender's ticket grants; answered with the keys, or with
    /// the reason for the refusal.
    Keys(KeyRequest),
    /// Serve clients whose introductions the sender has received; answered with whether each is
    /// served.
    Clients {
        /// The onion address that the clients are connecting to.
        onion: String,
        /// The clients' requests, encoded as text for the serving node.
        clients: Vec<String>,
    },
    /// The sender has moved to these addresses; answered with `()`.
    Moved(Vec<String>),
    /// A call to the receiver's vault, which holds the service keys. Any machine of the cluster may
    /// send it, even while it is not a member.
    Vault(VaultCall),
}

impl Request {
    /// Whether the request is addressed to one member of one cluster, rather than to the machine.
    pub(crate) fn is_for_a_member(&self) -> bool {
        use Request::{Evictions, Join, Meet, Moved, Vault};
        !matches!(self, Join(_) | Meet | Evictions | Moved(_) | Vault(_))
    }
}

/// The answer to [`Request::Report`]: whether the reporting machine is still a member.
#[derive(Serialize, Deserialize)]
pub(crate) enum ReportAnswer {
    Member,
    Removed,
    /// The reporting machine is a member, but its list of members is outdated. The value is the
    /// current list.
    Behind(MemberList),
}

/// The cluster's members, as one member knows them. A receiver whose Raft log is behind uses this
/// list until its log has caught up.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct MemberList {
    /// The log index of the state from which the list was taken.
    pub(crate) at: u64,
    pub(crate) members: BTreeMap<MemberId, Name32>,
}

impl MemberList {
    pub(crate) fn of(state: &State) -> MemberList {
        let members = state.members().iter().map(|(id, member)| (*id, member.machine));
        MemberList { at: state.last(), members: members.collect() }
    }
}

/// A machine's request to become a member.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Arrival {
    /// The ticket that admits the machine. A former member needs none, unless it was evicted.
    pub ticket: Option<String>,
    /// The operator's name for the machine.
    pub name: String,
    /// The addresses at which other nodes reach the machine.
    pub addresses: Vec<String>,
    /// The machine's weight in the random choice of the next publisher.
    pub weight: u16,
    /// The machine's services, if it joins with a ticket.
    pub services: Vec<Configured>,
}

/// The answer to an admitted machine.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Welcome {
    pub(crate) id: MemberId,
    pub(crate) cluster: ClusterId,
    /// The current members. The new member accepts requests from no other machine.
    #[serde(rename = "told")]
    pub(crate) list: MemberList,
    /// The evictions, with those that the new member's ticket has lifted.
    #[serde(default, skip_serializing_if = "Evictions::is_empty")]
    pub(crate) evictions: Evictions,
}

/// The answer to [`Request::Join`].
#[derive(Serialize, Deserialize)]
pub(crate) enum JoinAnswer {
    Welcome(Welcome),
    Refused(String),
    /// The joining machine was never a member, or was evicted: it needs a ticket.
    Stranger,
    /// The members cannot decide now, for this reason. The joining machine should retry.
    Later(String),
}

/// The answer to [`Request::Meet`]: the state of the answering machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum MeetAnswer {
    /// The machine is a member of `cluster`, which has a leader and this number of `members`.
    Member { cluster: ClusterId, members: u64 },
    /// The machine is in rediscovery, and waits for the other machines.
    Waits {
        /// The cluster that the machine was in last.
        cluster: ClusterId,
        /// The log index of the last change of members or voters that the machine knows of.
        changed: u64,
    },
    /// The asker needs a ticket. The ID is that of the cluster whose log has evicted the asker, or
    /// else of no cluster.
    Stranger(ClusterId),
    /// The machine is a member, but cannot answer now: it has no leader or quorum, or its log is
    /// behind.
    Nothing,
}

/// A committed command's log index and outcome.
pub(crate) type Committed = (u64, Outcome);
