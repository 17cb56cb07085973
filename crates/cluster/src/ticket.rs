//! Tickets: a member lets another machine in, once and for some minutes. A ticket has no secret
//! that opens the vault; it names members, their keys and where they are, and one of them has
//! signed it.
//!
//! ```text
//!   cluster ticket --> rbt1.CONTENTS.SIGNATURE --by hand--> cluster join --link--> any member
//! ```

use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};

use crate::command::{Name32, UsedTicket};
use crate::limits::{CLUSTER_TICKET_BYTES_MAX, CLUSTER_TICKET_SECONDS_MAX};
use crate::link::{ClusterId, Identity, is_signed};
use crate::state::State;

/// What a ticket begins with, and its version.
const PREFIX: &str = "rbt1.";

/// What the signature is of, beside the contents.
const PURPOSE: &[u8] = b"rustbalance cluster ticket 1\n";

/// What a machine gets of the vault once it is let in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Grant {
    /// Nothing: with keys of its own it serves and publishes, without them it waits for some.
    #[default]
    None,
    /// Credentials for some time periods.
    Credentials,
    /// The master key.
    Master,
}

/// A member, as a ticket names it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerEndpoint {
    /// Its machine's key.
    pub machine: Name32,
    /// Where it is reached.
    pub addresses: Vec<String>,
}

/// What a ticket says.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ticket {
    /// The cluster.
    pub cluster: ClusterId,
    /// The ticket's unique number.
    pub nonce: Name32,
    /// When it ends, in seconds from 1970.
    pub until: u64,
    /// What the machine gets.
    pub grant: Grant,
    /// The only machine that may use it; has to be there for any grant.
    pub holder: Option<Name32>,
    /// The members that accept it.
    pub doors: Vec<PeerEndpoint>,
    /// The machine that has signed it.
    pub signer: Name32,
    /// The last log index when it was made. A machine evicted later cannot use it.
    #[serde(default)]
    pub after: u64,
}

/// Why a ticket lets no machine in.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TicketError {
    /// The text.
    #[error("this is not a complete ticket from `rustbalance cluster ticket`")]
    NoTicket,
    /// Its signature.
    #[error("the ticket was altered: copy all of it, or make another one")]
    Altered,
    /// Its end.
    #[error("the ticket has expired: make another one")]
    Expired,
    /// It is for others.
    #[error("the ticket is for another cluster")]
    OtherCluster,
    /// It is for others.
    #[error("the ticket is for another machine: its identity is not the one of `--for`")]
    OtherMachine,
    /// The member that has signed it is gone.
    #[error("the member that has made the ticket was evicted: make another one")]
    Signer,
    /// The machine was sent away.
    #[error("this machine was evicted after the ticket was made: make another one")]
    TooOld,
    /// A grant for any machine that has the ticket.
    #[error("a ticket that grants something has to name a machine (`--for`)")]
    NoHolder,
}

/// Seconds from 1970.
fn seconds(time: SystemTime) -> u64 {
    time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs()
}

impl Ticket {
    /// A new ticket, which ends after `lifetime`, an hour at most.
    ///
    /// # Errors
    /// [`TicketError::NoHolder`].
    pub fn new(
        (cluster, signer): (ClusterId, Name32),
        lifetime: Duration,
        (grant, holder): (Grant, Option<Name32>),
        (doors, after): (Vec<PeerEndpoint>, u64),
        now: SystemTime,
    ) -> Result<Ticket, TicketError> {
        if grant != Grant::None && holder.is_none() {
            return Err(TicketError::NoHolder);
        }
        let lifetime = lifetime.min(Duration::from_secs(CLUSTER_TICKET_SECONDS_MAX));
        let (nonce, until) = (Name32(rand::random()), seconds(now + lifetime));
        Ok(Ticket { cluster, nonce, until, grant, holder, doors, signer, after })
    }

    /// The text that an operator copies.
    ///
    /// # Errors
    /// When the identity cannot sign, or the contents cannot be written, which none of ours does.
    pub fn sign(&self, identity: &Identity) -> std::io::Result<String> {
        Ticket::signed_text(&serde_json::to_vec(self)?, identity)
    }

    /// The text of a ticket with these contents.
    pub(crate) fn signed_text(contents: &[u8], identity: &Identity) -> std::io::Result<String> {
        let signature = identity.sign(&[PURPOSE, contents].concat())?;
        let [contents, signature] = [contents, &signature].map(|one| URL_SAFE_NO_PAD.encode(one));
        Ok(format!("{PREFIX}{contents}.{signature}"))
    }

    /// A ticket's text without what mail programs and terminals put into a long line: white space,
    /// marks of quotation and of soft breaks, and characters of no width.
    pub fn unwrapped(text: &str) -> String {
        let is_added =
            |one: &char| one.is_whitespace() || ">=\\\u{ad}\u{200b}\u{feff}".contains(*one);
        text.chars().filter(|one| !is_added(one)).collect()
    }

    /// Read a ticket. Whether its signer may let a machine in is for the members to say
    /// ([`Ticket::check`]).
    ///
    /// # Errors
    /// [`TicketError::NoTicket`], [`TicketError::Altered`].
    pub fn read(text: &str) -> Result<Ticket, TicketError> {
        let text = Ticket::unwrapped(text);
        let parts = text.strip_prefix(PREFIX).filter(|_| text.len() <= CLUSTER_TICKET_BYTES_MAX);
        let (contents, signature) =
            parts.and_then(|parts| parts.split_once('.')).ok_or(TicketError::NoTicket)?;
        let decode = |part| URL_SAFE_NO_PAD.decode(part).map_err(|_| TicketError::Altered);
        let (contents, signature) = (decode(contents)?, decode(signature)?);
        let ticket: Ticket = serde_json::from_slice(&contents).map_err(|_| TicketError::Altered)?;
        match is_signed(ticket.signer, &[PURPOSE, &contents].concat(), &signature) {
            true => Ok(ticket),
            false => Err(TicketError::Altered),
        }
    }

    /// Check the ticket that `machine` presents. The log decides later whether it was used before.
    ///
    /// # Errors
    /// [`TicketError`].
    pub fn check(
        &self,
        cluster: ClusterId,
        state: &State,
        machine: Name32,
        now: SystemTime,
    ) -> Result<UsedTicket, TicketError> {
        let Ticket { nonce, until, after, .. } = *self;
        let at = seconds(now);
        match () {
            () if self.cluster != cluster => Err(TicketError::OtherCluster),
            () if !state.members().values().any(|one| one.machine == self.signer) => {
                Err(TicketError::Signer)
            }
            () if until <= at => Err(TicketError::Expired),
            () if self.holder.is_some_and(|holder| holder != machine) => {
                Err(TicketError::OtherMachine)
            }
            () if state.was_evicted_after(machine, after) => Err(TicketError::TooOld),
            () if self.holder.is_none() && self.grant != Grant::None => Err(TicketError::NoHolder),
            () => {
                // It is remembered for longer: another member's clock may be behind this one's.
                let until = until.saturating_add(CLUSTER_TICKET_SECONDS_MAX);
                Ok(UsedTicket { nonce, until, at, after })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use super::{Grant, PeerEndpoint, Ticket, TicketError};
    use crate::command::{Command, Name32};
    use crate::link::tests::identity;
    use crate::state::State;
    use crate::state::tests::{admit_machine, apply};

    const MINUTES: Duration = Duration::from_secs(600);

    #[test]
    fn it_lets_its_machine_in_until_it_ends() {
        let (signer, holder) = (identity(1), Name32([9; 32]));
        let now = SystemTime::now();
        let endpoint =
            PeerEndpoint { machine: signer.public(), addresses: vec!["192.0.2.1:7000".to_owned()] };
        let whose = ([7; 16], signer.public());
        let grant = (Grant::Master, Some(holder));
        let ticket =
            Ticket::new(whose, MINUTES, grant, (vec![endpoint], 0), now).expect("it names one");
        let text = ticket.sign(&signer).expect("it can sign");
        let read = Ticket::read(&format!(" {text}\n")).expect("it was just made");
        assert_eq!(read, ticket);
        let lines: Vec<_> = text.as_bytes().chunks(72).map(String::from_utf8_lossy).collect();
        for between in ["\n", "\r\n> ", "=\r\n", " ", " \\\n", "\u{200b}"] {
            assert_eq!(Ticket::read(&lines.join(between)).as_ref(), Ok(&ticket), "{between:?}");
        }

        let mut state = State::default();
        let checked = read.check([7; 16], &state, holder, now);
        assert_eq!(checked, Err(TicketError::Signer), "nobody is a member");
        apply(&mut state, 1, &admit_machine(signer.public()));
        assert!(read.check([7; 16], &state, holder, now).is_ok());
        let refused = |cluster, machine, at| {
            read.check(cluster, &state, machine, at).expect_err("it is refused")
        };
        assert_eq!(refused([8; 16], holder, now), TicketError::OtherCluster);
        assert_eq!(refused([7; 16], Name32([8; 32]), now), TicketError::OtherMachine);
        assert_eq!(refused([7; 16], holder, now + MINUTES), TicketError::Expired);
        apply(&mut state, 2, &admit_machine(holder));
        apply(&mut state, 3, &Command::Evict { member: 2 });
        let late = read.check([7; 16], &state, holder, now);
        assert_eq!(late, Err(TicketError::TooOld), "it would bring keys to one that was sent away");
        let nobody = Ticket::new(whose, MINUTES, (Grant::Credentials, None), (Vec::new(), 0), now);
        assert_eq!(nobody, Err(TicketError::NoHolder));
    }

    /// Proves that no change of a ticket's text goes unnoticed, and that none does harm.
    #[test]
    fn whatever_is_changed_is_found() {
        let signer = identity(1);
        let whose = ([7; 16], signer.public());
        let now = SystemTime::now();
        let ticket = Ticket::new(whose, MINUTES, (Grant::None, None), (Vec::new(), 0), now);
        let text = ticket.expect("it grants nothing").sign(&signer).expect("it can sign");
        for at in 0..text.len() {
            for other in [b'A', b'B', b'.', b'-'] {
                let mut bytes = text.clone().into_bytes();
                if std::mem::replace(&mut bytes[at], other) != other {
                    let text = String::from_utf8(bytes).expect("ASCII");
                    Ticket::read(&text).expect_err(&text);
                }
            }
            Ticket::read(&text[..at]).expect_err("it is cut off");
        }
        assert!(Ticket::read(&text).is_ok());
    }
}
