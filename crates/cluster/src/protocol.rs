//! The requests and answers that machines exchange on a [`Link`](crate::link).

pub(crate) mod key_request;
pub mod vault;

use std::collections::BTreeMap;

use rustbalance_policy::roulette::Kept;
use serde::{Deserialize, Serialize};

use self::key_request::KeyRequest;
use self::vault::VaultCall;
use crate::command::{MemberId, Name32, Outcome, Written};
use crate::link::ClusterId;
use crate::protections::Protections;
use crate::raft::Peer;
use crate::raft::network::RaftQuestion;
use crate::services::Configured;
use crate::state::State;

/// A member's own status.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// Why the member cannot publish; `None` if it can.
    pub cannot_publish: Option<Unable>,
    /// The number of services for which the member can sign current descriptors.
    #[serde(default)]
    pub signs: u16,
    /// Whether its introduction points are flooded.
    #[serde(default)]
    pub flooded: bool,
    /// Whether the member is still reporting the rounds that it published in an earlier cluster.
    #[serde(default)]
    pub hands_in: bool,
    /// From the leader: why a flooded member that should be replaced is still published.
    #[serde(default)]
    pub kept: Option<Kept>,
    /// From the leader: whether the next epoch is postponed until enough members can be drawn.
    #[serde(default)]
    pub puts_off: bool,
}

/// Why a member cannot publish.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Unable {
    /// The member is about to leave.
    Leaves,
    /// The member's clock is proven to be too far ahead for a publisher.
    Clock,
    /// The member's clock is too far behind for a publisher.
    Behind,
    /// The member has no timely Tor directory.
    Offline,
    /// The member has no keys for the live time periods.
    NoCredentials,
    /// The keys of a service have not arrived yet.
    NoKeys,
    /// The member cannot write revision counters.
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
    /// The number of serving instances.
    pub instances: u16,
    /// How much of their normal share of the published points the instances get, in percent. It is
    /// lower while backends are down.
    pub percent: u8,
    /// Whether all instances support congestion control.
    pub congestion_control: bool,
    /// Hydra's baseline: the usual introductions a second of one instance, rounded down to a power
    /// of two; 0 if it is below 1.
    #[serde(default)]
    pub usual_introductions: u32,
    /// Set by the member that published last, once half of the HSDirs that clients ask have its
    /// descriptors: the log index of the selection of nodes from which they were built.
    #[serde(default)]
    pub accepted: Option<u64>,
    /// Whether too many of the introduction points are still being set up.
    #[serde(default)]
    pub lacks_points: bool,
    /// The proof-of-work effort that the member's load requires, if it is above 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pow_effort: Option<u32>,
    /// The instances' introduction points, which only the publisher parses.
    pub points: Vec<String>,
}

impl Served {
    pub(crate) fn len_bytes(&self) -> usize {
        self.onion.len() + self.points.iter().map(String::len).sum::<usize>()
    }
}

/// By onion address: short names of the points in a member's own descriptors at the HSDirs.
#[doc(hidden)]
pub type AcceptedPointNames = std::collections::BTreeMap<String, Vec<u32>>;

/// [`Served`] as it is sent, with further fields that earlier releases neither send nor read.
#[derive(Serialize, Deserialize)]
pub(crate) struct ServedWith {
    #[serde(flatten)]
    pub(crate) served: Served,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) protections: Option<Protections>,
    /// Short names of the points in the sender's descriptors at the HSDirs. Empty unless the sender
    /// publishes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) accepted_points: Option<Vec<u32>>,
}

impl ServedWith {
    pub(crate) fn accepted_points_len(&self) -> usize {
        self.accepted_points.as_ref().map_or(0, Vec::len)
    }
}

/// A request from a machine to a member. [`crate::access`] defines which callers may send each
/// request.
#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    Raft(RaftQuestion),
    /// Commit this command; answered with [`Committed`], or with `None` if it was not committed.
    Propose(Written),
    /// The sender's status; answered with a [`Standing`].
    Report {
        report: Report,
        /// The log index of the last command that the sender has applied.
        last: u64,
        /// The sender's clock, in milliseconds since the Unix epoch.
        clock_ms: u64,
        /// The number of open circuits of the sender's clients.
        #[serde(default)]
        clients: u64,
        /// Bytes a second from and to the sender's clients.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        traffic: Option<(u64, u64)>,
    },
    /// Is this member still running? Answered with `()`.
    Lives,
    /// Asks for the token by which this member's process identifies itself when it connects.
    /// Answered with the token.
    Token,
    /// The services that the sender serves; answered with `()`.
    Serves(Vec<ServedWith>),
    /// Is the receiver a member of a cluster, or in rediscovery? Answered with a [`Met`].
    Meet,
    /// Admit the sender; answered with an [`Answer`].
    Join(Arrival),
    /// A new member is listening: replicate the log to it, and let it vote. Answered with whether
    /// that was done.
    Ready {
        id: MemberId,
        peer: Peer,
        /// Whether another member has forwarded this request. It is forwarded only once.
        passed_on: bool,
    },
    /// Send the service keys that the sender's ticket grants; answered with the keys, or with the
    /// reason for the refusal.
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
    /// For the vault, from any machine of the cluster, whether or not it is a member now.
    Vault(VaultCall),
}

impl Request {
    /// Whether the request is addressed to one member of one cluster, rather than to the machine.
    pub(crate) fn is_for_a_member(&self) -> bool {
        !matches!(self, Request::Join(_) | Request::Meet | Request::Moved(_) | Request::Vault(_))
    }
}

/// The answer to [`Request::Report`]: whether the sender is still a member.
#[derive(Serialize, Deserialize)]
pub(crate) enum Standing {
    Member,
    Removed,
    /// The sender is a member, and its list of members is outdated.
    Behind(MemberList),
}

/// Another member's list of members. It is used until the local log has caught up.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct MemberList {
    /// The log index that the list is from.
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
    /// The ticket; a machine that was a member needs none.
    pub ticket: Option<String>,
    /// The operator's name for the machine.
    pub name: String,
    /// The addresses at which other nodes reach the machine.
    pub addresses: Vec<String>,
    /// The machine's weight in the draw of the publisher.
    pub weight: u16,
    /// The machine's services, if it joins with a ticket. Empty from a version that does not send
    /// them.
    #[serde(default)]
    pub services: Vec<Configured>,
}

/// The answer to an admitted machine.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Welcome {
    pub(crate) id: MemberId,
    pub(crate) cluster: ClusterId,
    /// The current members. The new member accepts requests from no other machine.
    pub(crate) told: MemberList,
}

/// The answer to [`Request::Join`].
#[derive(Serialize, Deserialize)]
pub(crate) enum Answer {
    Welcome(Welcome),
    Refused(String),
    /// The sender was never a member, or was evicted: it needs a ticket.
    Stranger,
    /// The members cannot decide now, for this reason. The sender should retry.
    Later(String),
}

/// The answer to [`Request::Meet`]: the state of the machine at an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Met {
    /// A member of a cluster that has a leader.
    Member { cluster: ClusterId, members: u64 },
    /// A machine in rediscovery, like the sender.
    Waits {
        /// The cluster that it was in last.
        cluster: ClusterId,
        /// The log index of the last change of members that it knows.
        changed: u64,
    },
    /// A member of the given cluster, which the sender can join only with a ticket.
    Stranger(ClusterId),
    /// A member that has no leader now.
    Nothing,
}

/// A committed command's log index and outcome.
pub(crate) type Committed = (u64, Outcome);
