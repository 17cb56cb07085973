//! The commands that a cluster writes into its Raft log, and their outcomes.
//!
//! * A *machine* is identified by its public key.
//! * The publisher's permission to upload descriptors is the *publish permit*.
//! * A cluster that has lost its majority is *refounded*: its machines create a new cluster.
//!
//! The log stores a command as JSON text, which is parsed only when the command is applied. So a
//! member of an earlier version can store and replicate a command that it does not know. It skips
//! that command when it applies the log.

use std::sync::Arc;

use rustbalance_policy::roulette::Selection;
pub use rustbalance_types::name32::{Name32, NotHex32};
use serde::{Deserialize, Serialize};

use crate::changes::ChangeNote;

/// A member's ID: the log index of its admission. A restarted process is a new member.
pub type MemberId = u64;

/// The *token* of a publish permit: the log index at which the permit was assigned. A permit with a
/// higher token revokes all earlier permits.
pub type FencingToken = u64;

/// Identifies a descriptor: 16 bytes of a digest of the descriptor's signed part.
pub(crate) type DocumentName = u128;

/// A machine's key with its name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedMachine {
    /// The machine's public key.
    pub machine: Name32,
    /// The operator's name for the machine.
    pub name: String,
}

/// One change of the replicated state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    /// A machine founds the cluster, as member 0.
    Found {
        /// The machine's public key.
        machine: Name32,
        /// The operator's name for the machine.
        name: String,
        /// The addresses at which other members reach the machine.
        addresses: Vec<String>,
        /// The machine's weight in the random choice of the publisher.
        weight: u16,
        /// After a refounding: the machines of the previous cluster. They join without a ticket.
        known: Vec<Name32>,
        /// No member may publish until the cluster has this many members.
        members_min: u16,
        /// After a refounding: the machines of the previous cluster that have not answered. They
        /// may still be running as a separate cluster.
        lost: Vec<NamedMachine>,
    },
    /// A process of a machine joins.
    Admit {
        /// The machine's public key.
        machine: Name32,
        /// The operator's name for the machine.
        name: String,
        /// The addresses at which other members reach the machine.
        addresses: Vec<String>,
        /// The machine's weight in the random choice of the publisher.
        weight: u16,
        /// The ticket that admits the machine; `None` if the machine was a member before.
        ticket: Option<UsedTicket>,
        /// The machine's earlier members, whose processes have ended. This command removes them.
        replaces: Vec<MemberId>,
    },
    /// Removes a member. Its machine may rejoin without a ticket.
    Remove {
        /// The member to remove.
        member: MemberId,
    },
    /// Removes a member. Its machine needs a new ticket to rejoin.
    Evict {
        /// The member to evict.
        member: MemberId,
    },
    /// Evicts a machine that currently has no member. The machine needs a new ticket to rejoin.
    #[serde(rename = "give_up")]
    EvictMachine {
        /// The machine to evict.
        machine: Name32,
    },
    /// Gives the publish permit to a member.
    Assign {
        /// The token of the current permit, as the proposer of this command knows it. The command
        /// is refused if the current permit has another token.
        expect: Option<FencingToken>,
        /// The member that may publish.
        to: MemberId,
    },
    /// The publisher renews its permit.
    Renew {
        /// The token of the publisher's permit.
        token: FencingToken,
    },
    /// The publisher is about to upload descriptors.
    Publish {
        /// The token of the publisher's permit.
        token: FencingToken,
        /// The service's blinded key for the descriptors' time period.
        key: Name32,
        /// The descriptors' revision counter.
        counter: u64,
        /// The descriptors' digests.
        documents: Vec<DocumentName>,
    },
    /// Records descriptors that were published outside this cluster, for example before a
    /// refounding. Later `Publish` commands for the same key need a higher revision counter.
    #[serde(rename = "confess")]
    RecordPublished {
        /// The service's blinded key for the descriptors' time period.
        key: Name32,
        /// The highest revision counter of these descriptors.
        counter: u64,
        /// The descriptors' digests.
        documents: Vec<DocumentName>,
    },
    /// Selects the machines whose introduction points are listed in the descriptors.
    #[serde(rename = "name")]
    Select {
        /// The log index of the last selection that the proposer knows. The command is refused if
        /// there is a later selection.
        expect: u64,
        /// The new selection.
        #[serde(rename = "naming")]
        selection: Selection,
        /// Why other machines are published; `None` if the same ones are.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        note: Option<ChangeNote>,
    },
}

/// The log's record of the ticket with which a machine has joined.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsedTicket {
    /// The ticket's unique number.
    pub(crate) nonce: Name32,
    /// When the ticket expires, in seconds since the Unix epoch.
    pub until: u64,
    /// When the ticket was presented, by the clock of the member that has checked it.
    pub at: u64,
    /// The last log index when the ticket was made. A machine that was evicted after this index
    /// cannot use the ticket.
    pub after: u64,
}

/// A [`Command`] serialized as JSON, which is how the log stores it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Written(Arc<str>);

impl Written {
    /// Serializes a command.
    ///
    /// # Errors
    /// If serialization fails, which does not happen for any current command.
    pub(crate) fn new(command: &Command) -> serde_json::Result<Written> {
        serde_json::to_string(command).map(|text| Written(text.into()))
    }

    /// Returns the command's size in a message between members, where it is an escaped JSON string.
    pub(crate) fn len_bytes(&self) -> usize {
        serde_json::to_string(self).map_or(usize::MAX, |text| text.len())
    }

    /// Parses the command. Returns `None` for a command that this version does not know.
    pub(crate) fn read(&self) -> Option<Command> {
        serde_json::from_str(&self.0).ok()
    }
}

impl std::fmt::Display for Written {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.0)
    }
}

/// The result of a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The command was carried out.
    Done,
    /// A member was admitted under this ID.
    Admitted(MemberId),
    /// A member got the publish permit with this token.
    Assigned(FencingToken),
    /// The command was refused, and nothing has changed.
    Refused(Rejection),
    /// This version does not know the command, so this member has skipped it.
    Unknown,
}

/// Why a command was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum Rejection {
    /// The cluster is full.
    #[error("the cluster is full: evict a node that is gone")]
    Full,
    /// A field exceeds its limit.
    #[error("a name, an address or a list is too long")]
    TooLong,
    /// The ticket was used before.
    #[error("this ticket was used before: make another one")]
    TicketUsed,
    /// The ticket has expired.
    #[error("this ticket has expired: make another one, or correct the members' clocks")]
    TicketExpired,
    /// The machine was evicted after the ticket was made.
    #[error(
        "this machine has left the cluster since the ticket was made (by a join that has failed, \
         `cluster leave` or `cluster evict`): make another one"
    )]
    TicketTooOld,
    /// The list of used tickets is full.
    #[error("too many tickets were used within an hour: try again later")]
    TooManyTickets,
    /// The machine has no ticket, and was never a member or was evicted.
    #[error("this machine was evicted, or was never a member: it needs a ticket")]
    Stranger,
    /// Another process of the machine is a member.
    #[error("another process of this machine is a member")]
    AlreadyThere,
    /// The member is unknown.
    #[error("there is no such member")]
    NoMember,
    /// Too few machines have rejoined after a refounding.
    #[error("too few of the machines have come back: nothing is published yet")]
    TooFew,
    /// Another member has the publish permit.
    #[error("another node has become the publisher")]
    OldToken,
    /// The selection of published machines has changed since the proposer read it.
    #[error("another node has just changed the published nodes: try again")]
    Changed,
    /// The revision counter is not above the last one.
    #[error("a descriptor with this or a higher revision counter was published")]
    OldCounter,
}
