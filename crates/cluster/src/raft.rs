//! Raft, by the crate `openraft`, in memory only: log, state machine and network.
//!
//! A restarted process is a new member with an unused number. So no member ever returns with an
//! older log, and the log needs no disk: a majority of live members knows every committed entry.

pub mod engine;
pub mod log;
pub mod machine;
pub mod network;
#[cfg(test)]
mod released;
#[cfg(test)]
mod simulation;

use openraft::impls::{Vote, leader_id_adv};
#[cfg(any(test, fuzzing))]
pub(crate) use openraft::raft::{
    AppendEntriesResponse, SnapshotResponse, TransferLeaderResponse, VoteResponse,
};
use openraft::vote::RaftLeaderId;
use openraft::{Entry, EntryPayload, RaftTypeConfig};
use serde::{Deserialize, Serialize};

use crate::command::{Name32, Outcome, Written};

openraft::declare_raft_types!(
    /// What our Raft is made of.
    pub Types:
        D = Written,
        R = Outcome,
        NodeId = u64,
        Node = Peer,
        AsyncRuntime = openraft_rt_tokio::TokioRuntime,
);

/// Where a member is reached.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// Its machine's key.
    pub machine: Name32,
    /// Its addresses, the best first, as a link takes them.
    pub addresses: Vec<String>,
}

impl std::fmt::Display for Peer {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.addresses.join(", "))
    }
}

type Leader = leader_id_adv::LeaderId<u64, u64>;

/// What an entry of the log holds.
type Payload = EntryPayload<Written, u64, Peer>;

/// [`Types`], or the same with another runtime: simulations have one with a clock of its own.
pub trait RaftTypes:
    RaftTypeConfig<
        D = Written,
        R = Outcome,
        NodeId = u64,
        Node = Peer,
        Term = u64,
        LeaderId = Leader,
        Vote = Vote<Leader>,
        Payload = Payload,
        Entry = Entry<<Leader as RaftLeaderId>::Committed, Payload>,
    >
{
}

impl<C> RaftTypes for C where
    C: RaftTypeConfig<
            D = Written,
            R = Outcome,
            NodeId = u64,
            Node = Peer,
            Term = u64,
            LeaderId = Leader,
            Vote = Vote<Leader>,
            Payload = Payload,
            Entry = Entry<<Leader as RaftLeaderId>::Committed, Payload>,
        >
{
}
