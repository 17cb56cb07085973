//! Tickets. A ticket is a signed text that admits one machine to the cluster. It works once, and
//! expires after some minutes.
//!
//! 1. `rustbalance cluster ticket` on a member prints the text `rbt1.CONTENTS.SIGNATURE`.
//! 2. The operator copies the text to the new machine, and gives it to `rustbalance cluster join`.
//! 3. The new machine connects to any member that the ticket lists, and that member checks it.
//!
//! A ticket lists the members' public keys and addresses. It contains no secret that opens the
//! vault, where the services' keys are kept. It may carry settings for the new machine.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};

use crate::command::{Name32, UsedTicket};
use crate::evictions::EvictionId;
use crate::limits::{CLUSTER_TICKET_BYTES_MAX, CLUSTER_TICKET_SECONDS_MAX};
use crate::link::{ClusterId, Identity, is_signed};
use crate::state::State;

/// The start of every ticket's text. The digit is the format's version.
const PREFIX: &str = "rbt1.";

/// Signed in front of a ticket's contents, so that the signature is valid for nothing else.
const SIGNATURE_CONTEXT: &[u8] = b"rustbalance cluster ticket 1\n";

/// Which keys of the services a machine receives once it is admitted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Grant {
    /// No keys. A machine that has its own keys serves and publishes; any other waits for keys.
    #[default]
    None,
    /// Credentials: the keys that publishing needs for some time periods, without the master key.
    Credentials,
    /// The master key.
    Master,
}

/// A member's identity and addresses, as a ticket lists them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerEndpoint {
    /// The public identity key of the member's machine.
    pub machine: Name32,
    /// The addresses at which the member is reached.
    pub addresses: Vec<String>,
}

/// The contents of a ticket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ticket {
    /// The cluster to which the ticket admits.
    pub cluster: ClusterId,
    /// The ticket's unique number.
    pub(crate) nonce: Name32,
    /// When the ticket expires, in seconds since the Unix epoch.
    pub until: u64,
    /// The keys that the admitted machine receives.
    pub grant: Grant,
    /// The only machine that may use the ticket; `None` for any machine. A ticket that grants keys
    /// must name a machine.
    pub holder: Option<Name32>,
    /// The endpoints of the members to which the new machine can present the ticket.
    #[serde(rename = "doors")]
    pub(crate) endpoints: Vec<PeerEndpoint>,
    /// The machine that has signed the ticket.
    pub signer: Name32,
    /// The last index of the Raft log when the ticket was made. A machine that was evicted after
    /// this index cannot use the ticket.
    pub after: u64,
    /// The evictions of `holder` that the signer had heard of.
    pub(crate) lifts: BTreeSet<EvictionId>,
    /// Locks and wipes up to this timestamp do not apply to the new machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) commands_ms: Option<u64>,
    /// The settings for the new machine, which this crate does not interpret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settings: Option<serde_json::Value>,
}

/// Why a ticket is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TicketError {
    /// The text does not have the form of a ticket.
    #[error("this is not a complete ticket from `rustbalance cluster ticket`")]
    NoTicket,
    /// The contents cannot be decoded, or the signature does not match them.
    #[error("the ticket was altered: copy all of it, or make another one")]
    Altered,
    /// The ticket is whole, but has no `lifts`.
    #[error("the ticket is of a release before 0.6.0: upgrade its node, and make another one")]
    OldRelease,
    /// The ticket has expired.
    #[error("the ticket has expired: make another one, or correct the members' clocks")]
    Expired,
    /// The ticket admits to another cluster.
    #[error("the ticket is for another cluster")]
    OtherCluster,
    /// The ticket names another machine than the one that presents it.
    #[error("the ticket is for another machine: its identity is not the one of `--for`")]
    OtherMachine,
    /// The machine that has signed the ticket is no longer a member.
    #[error("the member that has made the ticket was evicted: make another one")]
    Signer,
    /// The machine that presents the ticket was evicted after the ticket was made.
    #[error(
        "this machine has left the cluster since the ticket was made (by a join that has failed, \
         `cluster leave` or `cluster evict`), or the ticket does not name it: make another one, \
         with `--for`"
    )]
    TooOld,
    /// The ticket grants keys, but does not name the machine that may receive them.
    #[error("a ticket that grants something has to name a machine (`--for`)")]
    NoHolder,
}

/// Converts `time` to seconds since the Unix epoch.
fn unix_seconds(time: SystemTime) -> u64 {
    time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs()
}

impl Ticket {
    /// Creates a ticket that expires after `lifetime`, or after an hour if that is sooner.
    ///
    /// # Errors
    /// [`TicketError::NoHolder`].
    pub fn new(
        (cluster, signer): (ClusterId, Name32),
        lifetime: Duration,
        (grant, holder): (Grant, Option<Name32>),
        (endpoints, last_log_index): (Vec<PeerEndpoint>, u64),
        now: SystemTime,
    ) -> Result<Ticket, TicketError> {
        if grant != Grant::None && holder.is_none() {
            return Err(TicketError::NoHolder);
        }
        let lifetime = lifetime.min(Duration::from_secs(CLUSTER_TICKET_SECONDS_MAX));
        Ok(Ticket {
            cluster,
            nonce: Name32(rand::random()),
            until: unix_seconds(now + lifetime),
            grant,
            holder,
            endpoints,
            signer,
            after: last_log_index,
            lifts: BTreeSet::new(),
            commands_ms: None,
            settings: None,
        })
    }

    /// Signs the ticket, and returns the text that an operator copies.
    ///
    /// # Errors
    /// When signing fails, or the ticket cannot be written as JSON. Neither is expected to happen.
    pub fn sign(&self, identity: &Identity) -> std::io::Result<String> {
        Ticket::signed_text(&serde_json::to_vec(self)?, identity)
    }

    /// Signs `contents`, a ticket as JSON, and returns the ticket's text.
    pub(crate) fn signed_text(contents: &[u8], identity: &Identity) -> std::io::Result<String> {
        let signature = identity.sign(&[SIGNATURE_CONTEXT, contents].concat())?;
        let [contents, signature] = [contents, &signature].map(|part| URL_SAFE_NO_PAD.encode(part));
        Ok(format!("{PREFIX}{contents}.{signature}"))
    }

    /// Returns a ticket's text without the characters that mail programs and terminals insert when
    /// they wrap a long line: white space, `>`, `=`, backslashes, and invisible characters.
    pub fn unwrapped(text: &str) -> String {
        let is_inserted = |c: &char| c.is_whitespace() || ">=\\\u{ad}\u{200b}\u{feff}".contains(*c);
        text.chars().filter(|c| !is_inserted(c)).collect()
    }

    /// Parses a ticket's text, and verifies its signature. Whether the signer is a member is left
    /// to [`Ticket::check`].
    ///
    /// # Errors
    /// [`TicketError::NoTicket`], [`TicketError::Altered`], [`TicketError::OldRelease`].
    pub fn read(text: &str) -> Result<Ticket, TicketError> {
        let text = Ticket::unwrapped(text);
        let parts = text.strip_prefix(PREFIX).filter(|_| text.len() <= CLUSTER_TICKET_BYTES_MAX);
        let (contents, signature) =
            parts.and_then(|parts| parts.split_once('.')).ok_or(TicketError::NoTicket)?;
        let decode = |part| URL_SAFE_NO_PAD.decode(part).map_err(|_| TicketError::Altered);
        let contents = decode(contents)?;
        let signature = decode(signature)?;
        let is_signed_by =
            |signer| is_signed(signer, &[SIGNATURE_CONTEXT, &contents].concat(), &signature);
        if let Ok(ticket) = serde_json::from_slice::<Ticket>(&contents) {
            return is_signed_by(ticket.signer).then_some(ticket).ok_or(TicketError::Altered);
        }
        let json: serde_json::Value = serde_json::from_slice(&contents).unwrap_or_default();
        let is_old =
            json["lifts"].is_null() && Name32::deserialize(&json["signer"]).is_ok_and(is_signed_by);
        Err(if is_old { TicketError::OldRelease } else { TicketError::Altered })
    }

    /// Checks, on a member, the ticket that `machine` presents. Whether the ticket was used before
    /// is checked later, when the admission is applied from the Raft log.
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
        let at = unix_seconds(now);
        if self.cluster != cluster {
            Err(TicketError::OtherCluster)
        } else if !state.has_machine(self.signer) {
            Err(TicketError::Signer)
        } else if until <= at {
            Err(TicketError::Expired)
        } else if self.holder.is_some_and(|holder| holder != machine) {
            Err(TicketError::OtherMachine)
        } else if state.was_evicted_after(machine, after) {
            Err(TicketError::TooOld)
        } else if self.holder.is_none() && self.grant != Grant::None {
            Err(TicketError::NoHolder)
        } else {
            Ok(UsedTicket { nonce, until: self.remembered_until(), at, after })
        }
    }

    /// Whether the cluster may have forgotten by `now` that the ticket was used.
    pub(crate) fn is_forgotten(&self, now: SystemTime) -> bool {
        self.remembered_until() <= unix_seconds(now)
    }

    /// The cluster remembers a used ticket beyond its expiry, because a member whose clock is slow
    /// would still accept it.
    fn remembered_until(&self) -> u64 {
        self.until.saturating_add(CLUSTER_TICKET_SECONDS_MAX)
    }
}

/// Adds `settings` to the ticket `text`, which `identity` has signed, and signs it again.
///
/// # Errors
/// If `text` is no ticket of `identity`, or the new ticket would be too long to be read.
pub fn add_settings(
    text: &str,
    settings: &impl Serialize,
    identity: &Identity,
) -> std::io::Result<String> {
    let ticket = Ticket::read(text).map_err(std::io::Error::other)?;
    if ticket.signer != identity.public() {
        return Err(std::io::Error::other("node.key has changed since the start"));
    }
    let text =
        Ticket { settings: Some(serde_json::to_value(settings)?), ..ticket }.sign(identity)?;
    if text.len() > CLUSTER_TICKET_BYTES_MAX {
        let reason = format!("the settings do not fit into {CLUSTER_TICKET_BYTES_MAX} bytes");
        return Err(std::io::Error::other(reason));
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustbalance_types::clock;

    use super::{Grant, PeerEndpoint, Ticket, TicketError, add_settings};
    use crate::command::{Command, Name32};
    use crate::link::tests::identity;
    use crate::state::State;
    use crate::state::tests::{admit_machine, apply};

    const MINUTES: Duration = Duration::from_secs(600);

    #[test]
    fn it_lets_its_machine_in_until_it_ends() {
        let (signer, holder) = (identity(1), Name32([9; 32]));
        let now = clock::wall();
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
        // A join that fails is undone by the same command.
        assert!(TicketError::TooOld.to_string().contains("a join that has failed"));
        let nobody = Ticket::new(whose, MINUTES, (Grant::Credentials, None), (Vec::new(), 0), now);
        assert_eq!(nobody, Err(TicketError::NoHolder));
    }

    /// Proves that no change of a ticket's text goes unnoticed, and that none does harm.
    #[test]
    fn whatever_is_changed_is_found() {
        let signer = identity(1);
        let whose = ([7; 16], signer.public());
        let now = clock::wall();
        let ticket = Ticket::new(whose, MINUTES, (Grant::None, None), (Vec::new(), 0), now);
        let text = ticket.expect("it grants nothing").sign(&signer).expect("it can sign");
        let settings = |text: &str| Ticket::read(text).map(|ticket| ticket.settings);
        assert_eq!(settings(&text), Ok(None));
        add_settings(&text, &"x".repeat(16 << 10), &signer).expect_err("it would be too long");
        let text = add_settings(&text, &"backends", &signer).expect("it is short");
        assert_eq!(settings(&text), Ok(Some("backends".into())));
        for at in 0..text.len() {
            for other in *b"AB.-" {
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
