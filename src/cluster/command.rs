//! What members of a cluster agree on, one command after another.
//!
//! A command is text (JSON) in the log, and read when it is applied. So a member of an earlier
//! version keeps and passes on what it does not know, and changes nothing by it, as all of its
//! version do.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::naming::Naming;

/// The number of a member: the place of its admission in the log. A process that starts again is a
/// new member.
pub type MemberId = u64;

/// The number of a right to publish: its place in the log. A higher one ends all lower ones.
pub type FencingToken = u64;

/// The name of a descriptor: 16 bytes of a digest of what its signature covers.
pub type DocumentName = u128;

/// 32 bytes: a blinded key, a machine's identity, what tells one ticket from others.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(into = "String", try_from = "String")]
pub struct Name32(pub [u8; 32]);

impl From<Name32> for String {
    fn from(name: Name32) -> String {
        name.0.iter().map(|byte| format!("{byte:02x}")).collect()
    }
}

/// A text is no [`Name32`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this is not 32 bytes in hexadecimal")]
pub struct NotHex32;

impl TryFrom<String> for Name32 {
    type Error = NotHex32;

    fn try_from(text: String) -> Result<Name32, Self::Error> {
        let mut bytes = [0; 32];
        if text.len() != 64 || !text.is_ascii() {
            return Err(NotHex32);
        }
        for (byte, at) in bytes.iter_mut().zip((0..64).step_by(2)) {
            *byte = u8::from_str_radix(&text[at..at + 2], 16).map_err(|_| NotHex32)?;
        }
        Ok(Name32(bytes))
    }
}

/// A machine that is no member now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Away {
    /// Its identity.
    pub machine: Name32,
    /// The operator's name for it.
    pub name: String,
}

/// One change of what members agree on.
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
        /// How often it is drawn beside others.
        weight: u16,
        /// Machines that come without a ticket: those of a cluster that this one follows.
        #[serde(default)]
        known: Vec<Name32>,
        /// No member may publish until there are so many.
        #[serde(default)]
        members_min: u16,
        /// Machines of the cluster before that do not answer: they may be one still.
        #[serde(default)]
        lost: Vec<Away>,
    },
    /// A process of a machine comes.
    Admit {
        /// The machine's identity.
        machine: Name32,
        /// The operator's name for it.
        name: String,
        /// Where other members reach it.
        addresses: Vec<String>,
        /// How often it is drawn beside others.
        weight: u16,
        /// The ticket that lets it in; `None` for a machine that was a member before.
        ticket: Option<UsedTicket>,
        /// Processes of the same machine that are gone: it takes their place.
        replaces: Vec<MemberId>,
    },
    /// A member is gone. Its machine may come back without a ticket.
    Remove {
        /// Which.
        member: MemberId,
    },
    /// A machine is not to come back without a ticket: this member's.
    Evict {
        /// Which.
        member: MemberId,
    },
    /// A machine that is no member now, or was lost when the cluster was founded anew, is gone for
    /// good: it is not to come back without a ticket.
    GiveUp {
        /// Which.
        machine: Name32,
    },
    /// This member may publish from now on, and no other.
    Assign {
        /// The right that it ends, as the member knows that proposes this.
        expect: Option<FencingToken>,
        /// The member that may publish.
        to: MemberId,
    },
    /// The publisher is there.
    Renew {
        /// Its right.
        token: FencingToken,
    },
    /// The publisher is about to upload descriptors.
    Publish {
        /// Its right.
        token: FencingToken,
        /// The period's blinded key.
        key: Name32,
        /// Their revision counter.
        counter: u64,
        /// The documents.
        documents: Vec<DocumentName>,
    },
    /// A member that was alone has published: its documents are ours, and others begin above them.
    Confess {
        /// The period's blinded key.
        key: Name32,
        /// The highest counter.
        counter: u64,
        /// The documents.
        documents: Vec<DocumentName>,
    },
    /// Descriptors name other machines from now on.
    Name {
        /// Where the last such change stands in the log, as the member knows that proposes this.
        expect: u64,
        /// Which.
        naming: Naming,
    },
}

/// A ticket that was used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsedTicket {
    /// What tells it from others.
    pub nonce: Name32,
    /// When it ends, in seconds from 1970.
    pub until: u64,
    /// When it was shown, by the clock of the member that took it.
    pub at: u64,
    /// How far the log was when it was made.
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

    /// How long it is in a frame, where some characters take more than one.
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

/// What a command has led to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// It was done.
    Done,
    /// There is a new member: this one.
    Admitted(MemberId),
    /// A member has the right to publish: this one.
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
    #[error("the cluster has as many members as there may be: evict one that is gone")]
    Full,
    /// Something has no bound that it should have.
    #[error("a name, an address or a list is too long")]
    TooLong,
    /// The ticket.
    #[error("this ticket was used before: make another one")]
    TicketUsed,
    /// The ticket.
    #[error("this ticket has expired: make another one")]
    TicketExpired,
    /// The ticket.
    #[error("this machine was evicted after the ticket was made: make another one")]
    TicketTooOld,
    /// Tickets.
    #[error("too many tickets were used within an hour: try again later")]
    TooManyTickets,
    /// The machine has no ticket, and was no member.
    #[error("this machine was never a member: it needs a ticket")]
    Stranger,
    /// The machine is a member, and its process is another one.
    #[error("another process of this machine is a member")]
    AlreadyThere,
    /// The member.
    #[error("there is no such member")]
    NoMember,
    /// Not enough have come.
    #[error("too few of the machines have come back: nothing is published yet")]
    TooFew,
    /// The right to publish has gone to another member.
    #[error("another member has the right to publish by now")]
    OldToken,
    /// Which machines are named.
    #[error("another node has changed this meanwhile: try again")]
    Changed,
    /// The counter.
    #[error("a descriptor with this or a higher revision counter was published")]
    OldCounter,
}
