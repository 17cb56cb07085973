//! The commands of the replicated log, and their outcomes.
//!
//! A command is JSON in the log, and is parsed when it is applied. So members of an earlier version
//! store and replicate a command that they do not know, and all of them ignore it.

use std::sync::Arc;

use rustbalance_policy::roulette::Selection;
pub use rustbalance_types::name32::{Name32, NotHex32};
use serde::{Deserialize, Serialize};

/// A member's number: the log index of its admission. A restarted process is a new member.
pub type MemberId = u64;

/// A publish permit's number: its log index. A higher token revokes all lower ones.
pub type FencingToken = u64;

/// The name of a descriptor: 16 bytes of a digest of what its signature covers.
pub type DocumentName = u128;

/// A machine that is no member now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Away {
    /// Its identity.
    pub machine: Name32,
    /// The operator's name for it.
    pub name: String,
}

/// One change of the replicated state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    /// A machine founds the cluster, as member 0.
    Found {
        /// The machine's identity.
        machine: Name32,
        /// The operator's name for it.
        name: String,
        /// Where other members reach it.
        addresses: Vec<String>,
        /// Its weight in the draw of the publisher.
        weight: u16,
        /// Machines that join without a ticket: those of the previous cluster.
        #[serde(default)]
        known: Vec<Name32>,
        /// No member may publish until the cluster has this many members.
        #[serde(default)]
        members_min: u16,
        /// Silent machines of the previous cluster. They may still form a cluster.
        #[serde(default)]
        lost: Vec<Away>,
    },
    /// A process of a machine joins.
    Admit {
        /// The machine's identity.
        machine: Name32,
        /// The operator's name for it.
        name: String,
        /// Where other members reach it.
        addresses: Vec<String>,
        /// Its weight in the draw of the publisher.
        weight: u16,
        /// The ticket that lets it in; `None` for a machine that was a member before.
        ticket: Option<UsedTicket>,
        /// Ended members of the same machine, which the new member replaces.
        replaces: Vec<MemberId>,
    },
    /// A member is gone. Its machine may come back without a ticket.
    Remove {
        /// The subject of the command.
        member: MemberId,
    },
    /// Remove a member. Its machine needs a ticket to rejoin.
    Evict {
        /// The subject of the command.
        member: MemberId,
    },
    /// Evict a machine that is away, or was lost at a refounding. It needs a ticket to rejoin.
    GiveUp {
        /// The subject of the command.
        machine: Name32,
    },
    /// Give the publish permit to a member.
    Assign {
        /// The current permit, as the proposer knows it.
        expect: Option<FencingToken>,
        /// The member that may publish.
        to: MemberId,
    },
    /// The publisher renews its permit.
    Renew {
        /// Its publish permit.
        token: FencingToken,
    },
    /// The publisher is about to upload descriptors.
    Publish {
        /// Its publish permit.
        token: FencingToken,
        /// The period's blinded key.
        key: Name32,
        /// Their revision counter.
        counter: u64,
        /// The documents.
        documents: Vec<DocumentName>,
    },
    /// Record documents that a member published outside this cluster. Later counters are higher.
    Confess {
        /// The period's blinded key.
        key: Name32,
        /// The highest counter.
        counter: u64,
        /// The documents.
        documents: Vec<DocumentName>,
    },
    /// Change the selection: the machines whose introduction points are published.
    Name {
        /// The log index of the last such change, as the proposer knows it.
        expect: u64,
        /// The subject of the command.
        naming: Selection,
    },
}

/// A ticket that was used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsedTicket {
    /// The ticket's unique number.
    pub nonce: Name32,
    /// When it ends, in seconds from 1970.
    pub until: u64,
    /// When it was shown, by the clock of the member that took it.
    pub at: u64,
    /// The last log index when the ticket was made.
    #[serde(default)]
    pub after: u64,
}

/// A command as the log has it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Written(Arc<str>);

impl Written {
    /// Write a command.
    ///
    /// # Errors
    /// When it cannot be written as JSON, which none of ours does.
    pub fn new(command: &Command) -> serde_json::Result<Written> {
        serde_json::to_string(command).map(|text| Written(text.into()))
    }

    /// Its length in a frame, with escaped characters.
    pub fn len_bytes(&self) -> usize {
        serde_json::to_string(self).map_or(usize::MAX, |text| text.len())
    }

    /// The command; `None` if it is of a later version.
    pub fn read(&self) -> Option<Command> {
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
    /// It was done.
    Done,
    /// A member was admitted under this number.
    Admitted(MemberId),
    /// A member got the publish permit with this token.
    Assigned(FencingToken),
    /// It was refused, and nothing has changed.
    Refused(Rejection),
    /// It is of a later version than this program, and has changed nothing here.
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
    /// The ticket was used.
    #[error("this ticket was used before: make another one")]
    TicketUsed,
    /// The ticket has expired.
    #[error("this ticket has expired: make another one")]
    TicketExpired,
    /// The ticket is older than the eviction.
    #[error("this machine was evicted after the ticket was made: make another one")]
    TicketTooOld,
    /// The list of used tickets is full.
    #[error("too many tickets were used within an hour: try again later")]
    TooManyTickets,
    /// The machine has no ticket, and was no member.
    #[error("this machine was never a member: it needs a ticket")]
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
    /// The selection has changed since the proposer read it.
    #[error("another node has just changed the published nodes: try again")]
    Changed,
    /// The revision counter is not above the last one.
    #[error("a descriptor with this or a higher revision counter was published")]
    OldCounter,
}
