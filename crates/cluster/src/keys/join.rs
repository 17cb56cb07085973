//! Hands the keys of services to a joining machine whose ticket grants them (`hand_out`).
//!
//! ```text
//!   joiner --KeyRequest{ticket, new public key, nonce, services}--> the ticket's signer
//!          <------------ each service's keys, sealed to that public key ------------'
//! ```
//!
//! Keys are never in a ticket, in the log or in a snapshot. Only the node that made a ticket gives
//! keys for it, and only over a link to the machine that the ticket names. So a member without keys
//! gains none by making a ticket or by writing to the log.

use std::fmt;
use std::sync::Arc;
use std::time::SystemTime;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustbalance_vault::KeysKind;
use rustbalance_vault::transfer::{ReceiverKey, TransferError, TransferPurpose, seal};
use serde::{Deserialize, Serialize};

use crate::command::Name32;
use crate::keys::vault::ClusterVault;
use crate::keys::{Handed, NotGiven};
use crate::limits::SERVICES_MAX;
use crate::link::ClusterId;
use crate::protocol::key_request::KeyRequest;
use crate::protocol::vault::GrantTerms;
use crate::services::Configured;
use crate::state::State;
use crate::ticket::{Grant, Ticket, TicketError};

/// A member's access to its services and their keys.
pub trait Keeper: fmt::Debug + Send + Sync {
    /// The configured services, including those that wait for keys.
    fn services(&self) -> Vec<Configured>;

    /// The keys of a service that `grant` allows. May take some seconds.
    ///
    /// # Errors
    /// [`NotGiven`].
    fn give(&self, service: &str, grant: Grant) -> Result<Handed, NotGiven>;

    /// Serve a client that another member has introduced. Returns whether the client is served, now
    /// or already. By default it is not.
    fn serve(&self, onion: &str, client: &str) -> bool {
        let _ = (onion, client);
        false
    }

    /// The member's part in the vaults of its cluster. By default it has none.
    #[doc(hidden)]
    fn vault(&self) -> Option<Arc<ClusterVault>> {
        None
    }
}

/// Why a machine gets no keys.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NotHanded {
    #[error(transparent)]
    Ticket(#[from] TicketError),
    #[error("only the node that made this ticket can give the keys")]
    OtherSigner,
    /// It lets the machine in, and no more.
    #[error("this ticket grants no keys: make one with `--grant` and `--for`")]
    NoGrant,
    #[error("more than {SERVICES_MAX} services are asked for")]
    TooMany,
}

/// The keys of one service, sealed to the machine that has asked.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Sealed {
    service: String,
    kind: KeysKind,
    /// The sealed contents, in Base64.
    sealed: String,
    /// How they are to be kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) terms: Option<GrantTerms>,
}

/// What both sides bind the sealed keys to.
fn purpose<'a>(
    cluster: &'a ClusterId,
    sender: &'a Name32,
    receiver: &'a Name32,
    service: &'a str,
    nonce: &'a Name32,
) -> TransferPurpose<'a> {
    TransferPurpose {
        cluster,
        sender: &sender.0,
        receiver: &receiver.0,
        contents: service,
        nonce: &nonce.0,
    }
}

pub(crate) struct PendingKeyRequest {
    cluster: ClusterId,
    /// The node that has made the ticket, and this machine.
    between: [Name32; 2],
    nonce: Name32,
    key: ReceiverKey,
}

impl PendingKeyRequest {
    /// A request of `machine` for the keys of these services. `text` is the signed `ticket`.
    pub(crate) fn new(
        cluster: ClusterId,
        machine: Name32,
        text: &str,
        ticket: &Ticket,
        services: Vec<String>,
    ) -> (PendingKeyRequest, KeyRequest) {
        let (key, nonce) = (ReceiverKey::generate(), Name32(rand::random()));
        let to = Name32(*key.public());
        let between = [ticket.signer, machine];
        let asked = KeyRequest { ticket: text.to_owned(), to, nonce, services, asker: None };
        (PendingKeyRequest { cluster, between, nonce, key }, asked)
    }

    /// Open the keys of one service.
    ///
    /// # Errors
    /// [`TransferError::Refused`].
    pub(crate) fn open(&self, answer: Sealed) -> Result<Handed, TransferError> {
        let ([sender, receiver], Sealed { service, kind, sealed, .. }) = (&self.between, answer);
        let sealed = STANDARD.decode(sealed).map_err(|_| TransferError::Refused)?;
        let purpose = purpose(&self.cluster, sender, receiver, &service, &self.nonce);
        let contents = self.key.open(&purpose, &sealed)?;
        Ok(Handed { service, kind, contents })
    }
}

/// Answer `machine` as the node `me`: for each service its sealed keys, or the reason to refuse.
///
/// # Errors
/// [`NotHanded`]: it gets none at all.
pub(crate) fn hand_out(
    keeper: &dyn Keeper,
    cluster: ClusterId,
    me: Name32,
    machine: Name32,
    state: &State,
    asked: &KeyRequest,
    now: SystemTime,
) -> Result<Vec<Result<Sealed, NotGiven>>, NotHanded> {
    let ticket = Ticket::read(&asked.ticket)?;
    ticket.check(cluster, state, machine, now)?;
    if ticket.signer != me {
        return Err(NotHanded::OtherSigner);
    }
    if ticket.grant == Grant::None || ticket.holder != Some(machine) {
        return Err(NotHanded::NoGrant);
    }
    if asked.services.len() > SERVICES_MAX {
        return Err(NotHanded::TooMany);
    }
    let give = |service: &String| {
        let given = keeper.give(service, ticket.grant)?;
        let purpose = purpose(&cluster, &me, &machine, service, &asked.nonce);
        let sealed = seal(&asked.to.0, &purpose, &given.contents);
        let sealed = STANDARD.encode(sealed.map_err(|error| NotGiven(error.to_string()))?);
        let terms = keeper.vault().map(|vault| vault.terms(&given, machine, asked.asker));
        Ok(Sealed { service: service.clone(), kind: given.kind, sealed, terms: terms.transpose()? })
    };
    Ok(asked.services.iter().map(give).collect())
}

#[cfg(test)]
pub(crate) mod tests {
    use std::time::{Duration, SystemTime};

    use zeroize::Zeroizing;

    use super::{Grant, Keeper, KeysKind, NotHanded, PendingKeyRequest, Sealed, Ticket, hand_out};
    use crate::keys::{Handed, NotGiven};
    use crate::link::tests::identity;
    use crate::services::Configured;
    use crate::state::State;
    use crate::state::tests::{admit_machine, apply};
    use crate::ticket::TicketError;

    /// Keeps the key of the service `shop`.
    #[derive(Debug)]
    pub(crate) struct Shop;

    impl Keeper for Shop {
        fn services(&self) -> Vec<Configured> {
            vec![Configured { name: "shop".to_owned(), ..Configured::default() }]
        }

        fn give(&self, service: &str, grant: Grant) -> Result<Handed, NotGiven> {
            let kind = match (service, grant) {
                ("shop", Grant::Master) => KeysKind::Master,
                ("shop", _) => KeysKind::Credentials,
                _ => return Err(NotGiven(format!("there is no service {service:?} here"))),
            };
            let contents = Zeroizing::new(b"the key".to_vec());
            Ok(Handed { service: service.to_owned(), kind, contents })
        }
    }

    /// What comes of a ticket that this machine has signed, which grants that to machine 2, when
    /// that machine shows it.
    fn ask(signer: u8, grant: Grant, by: u8, later: u64) -> Result<Handed, NotHanded> {
        let (cluster, now) = ([7; 16], SystemTime::now());
        let (me, machine) = (identity(1).public(), identity(by).public());
        let mut state = State::default();
        for (index, member) in (1..).zip([1, 2, 3]) {
            apply(&mut state, index, &admit_machine(identity(member).public()));
        }
        let whose = (cluster, identity(signer).public());
        let holder = Some(identity(2).public());
        let lifetime = Duration::from_secs(60);
        let ticket = Ticket::new(whose, lifetime, (grant, holder), (Vec::new(), 0), now)?;
        let text = ticket.sign(&identity(signer)).expect("it can sign");
        let services = vec!["shop".to_owned(), "blog".to_owned()];
        let (question, asked) = PendingKeyRequest::new(cluster, machine, &text, &ticket, services);
        let at = now + Duration::from_secs(later);
        let mut answer = hand_out(&Shop, cluster, me, machine, &state, &asked, at)?;
        assert!(answer.pop().expect("there are two").is_err_and(|why| why.0.contains("blog")));
        let shop = answer.pop().expect("there are two").expect("it has this one");
        // For another question, or as another service's, it does not open.
        let (other, _) = PendingKeyRequest::new(cluster, machine, &text, &ticket, Vec::new());
        assert!(other.open(shop.clone()).is_err());
        assert!(question.open(Sealed { service: "blog".to_owned(), ..shop.clone() }).is_err());
        Ok(question.open(shop).expect("it is for this question"))
    }

    #[test]
    fn the_machine_that_a_ticket_names_gets_what_it_grants() {
        for (grant, kind) in
            [(Grant::Master, KeysKind::Master), (Grant::Credentials, KeysKind::Credentials)]
        {
            let handed = ask(1, grant, 2, 0).expect("it is granted");
            assert_eq!((handed.kind, &handed.contents[..]), (kind, &b"the key"[..]));
        }
    }

    #[test]
    fn nobody_else_gets_anything() {
        let refused = |signer, grant, by, later| match ask(signer, grant, by, later) {
            Ok(_) => panic!("it was handed out"),
            Err(error) => error,
        };
        let master = Grant::Master;
        assert!(matches!(refused(1, Grant::None, 2, 0), NotHanded::NoGrant));
        // A member that has no keys signs a ticket for itself.
        assert!(matches!(refused(2, master, 2, 0), NotHanded::OtherSigner));
        let other = refused(1, master, 3, 0);
        assert!(matches!(other, NotHanded::Ticket(TicketError::OtherMachine)), "{other}");
        let late = refused(1, master, 2, 61);
        assert!(matches!(late, NotHanded::Ticket(TicketError::Expired)), "{late}");
    }
}
