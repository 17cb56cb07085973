//! What machines say to each other on a [`Link`](crate::link): a request, and an answer.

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
    /// Why it could not publish, if it could not.
    pub cannot_publish: Option<Unable>,
    /// For how many services it can sign descriptors of this time.
    #[serde(default)]
    pub signs: u16,
    /// Whether its introduction points are flooded.
    #[serde(default)]
    pub flooded: bool,
    /// Whether it still reports what it published in an earlier cluster.
    #[serde(default)]
    pub hands_in: bool,
    /// From the leader: why a flooded member that should be replaced is still published.
    #[serde(default)]
    pub kept: Option<Kept>,
    /// From the leader: whether the next epoch waits for members that can be drawn.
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
    /// Its clock is slow by more than that limit.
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
    /// From the last publisher: the log index of the selection whose descriptors half of the HSDirs
    /// that clients ask have accepted.
    #[serde(default)]
    pub accepted: Option<u64>,
    /// Whether too many of their introduction points are still being set up.
    #[serde(default)]
    pub lacks_points: bool,
    /// The effort of proof of work that its load asks for, if it is above 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pow_effort: Option<u32>,
    /// Their introduction points, which only the publisher parses.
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

/// [`Served`] as it is sent. Earlier releases neither send nor read the other fields.
#[derive(Serialize, Deserialize)]
pub(crate) struct ServedWith {
    #[serde(flatten)]
    pub(crate) served: Served,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) protections: Option<Protections>,
    /// Empty unless the sender publishes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) accepted_points: Option<Vec<u32>>,
}

impl ServedWith {
    pub(crate) fn accepted_points_len(&self) -> usize {
        self.accepted_points.as_ref().map_or(0, Vec::len)
    }
}

/// What a machine asks a member. [`crate::access`] says who may send each request.
#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    Raft(RaftQuestion),
    /// Have this committed; answered with what was [`Committed`], or nothing.
    Propose(Written),
    /// The sender's status; answered with a [`Standing`].
    Report {
        report: Report,
        /// The log index of the last command that the sender has applied.
        last: u64,
        /// Its clock, in milliseconds from 1970.
        clock_ms: u64,
        #[serde(default)]
        clients: u64,
        /// Bytes a second from them and to them.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        traffic: Option<(u64, u64)>,
    },
    /// Is this member still running? Answered with `()`.
    Lives,
    /// Which token does this member's process show on its links? Answered with the token.
    Token,
    /// What the sender serves; answered with `()`.
    Serves(Vec<ServedWith>),
    /// Which machine is at this address? The answer is a [`Met`].
    Meet,
    /// Let this machine in; answered with an [`Answer`].
    Join(Arrival),
    /// A new member listens now: let it have the log, and vote. Answered with whether it was done.
    Ready {
        id: MemberId,
        peer: Peer,
        /// Whether another member passes this on: then it is not passed on again.
        passed_on: bool,
    },
    /// Keys of services, for a member whose ticket grants them; answered with them, or with a
    /// sentence that says why not.
    Keys(KeyRequest),
    /// Serve clients that the sender has introduced; answered with whether each is served.
    Clients {
        /// The onion address that they have come to.
        onion: String,
        /// The clients, as text that the node which serves the address can read.
        clients: Vec<String>,
    },
    /// The sender has moved to these addresses; answered with `()`.
    Moved(Vec<String>),
    /// For the vault, from any machine of the cluster, whether or not it is a member now.
    Vault(VaultCall),
}

impl Request {
    /// Whether it is for one member of one cluster, and not for whatever runs on the machine.
    pub(crate) fn is_for_a_member(&self) -> bool {
        !matches!(self, Request::Join(_) | Request::Meet | Request::Moved(_) | Request::Vault(_))
    }
}

/// What a member hears of itself.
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
    /// Its weight in the draw of the publisher.
    pub weight: u16,
    /// Its services, where it comes with a ticket; none from a version that does not tell.
    #[serde(default)]
    pub services: Vec<Configured>,
}

/// The answer to an admitted machine.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Welcome {
    pub(crate) id: MemberId,
    pub(crate) cluster: ClusterId,
    /// The members: it listens to no other machine.
    pub(crate) told: MemberList,
}

/// The answer to [`Request::Join`].
#[derive(Serialize, Deserialize)]
pub(crate) enum Answer {
    Welcome(Welcome),
    Refused(String),
    /// It was never a member, or was evicted: it needs a ticket.
    Stranger,
    /// Why the members cannot decide now: it is to ask again.
    Later(String),
}

/// The machine at an address.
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
    /// A member of this cluster, which admits the sender only with a ticket.
    Stranger(ClusterId),
    /// A member that has no leader now.
    Nothing,
}

/// A committed command's log index and outcome.
pub(crate) type Committed = (u64, Outcome);
