//! Hands the keys of services to a machine that joins the cluster (`hand_out`).
//!
//! A machine joins with a ticket that a node of the cluster has signed. A ticket may grant one
//! named machine the services' keys. That machine sends a `KeyRequest` to the node that has signed
//! the ticket. The request has the ticket, a new public key, a nonce and the names of the services.
//! The answer has each service's keys, *sealed* (encrypted) to that public key.
//!
//! Keys are never in a ticket, in the Raft log or in a snapshot. Only the node that made a ticket
//! gives keys for it, and only to a peer that has authenticated as the machine named in the ticket.
//! So a member without keys gains none by making a ticket or by writing to the log.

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
use crate::protocol::OLD_RELEASE;
use crate::protocol::key_request::KeyRequest;
use crate::protocol::vault::GrantTerms;
use crate::services::Configured;
use crate::state::State;
use crate::ticket::{Grant, Ticket, TicketError};

/// The interface through which the cluster's code reaches this node's services and their keys.
pub trait HostServices: fmt::Debug + Send + Sync {
    /// Returns the configured services, including services that still wait for keys.
    fn services(&self) -> Vec<Configured>;

    /// Returns a service's keys for another node. `grant` says which kind of keys that node may
    /// have. May take some seconds.
    ///
    /// # Errors
    /// The reason why the keys cannot be given.
    fn give(&self, service: &str, grant: Grant) -> Result<Handed, NotGiven>;

    /// Serves a client whose introduction another member has received. `client` is the client's
    /// request, encoded as text. Returns whether this member now serves the client, or already did.
    /// The default returns `false`.
    fn serve(&self, onion: &str, client: &str) -> bool {
        let _ = (onion, client);
        false
    }

    /// Returns the member's [`ClusterVault`]. The default returns `None`.
    fn vault(&self) -> Option<Arc<ClusterVault>> {
        None
    }
}

/// Why [`hand_out`] refuses a whole request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HandOutError {
    #[error(transparent)]
    Ticket(#[from] TicketError),
    #[error("only the node that made this ticket can give the keys")]
    OtherSigner,
    /// The ticket admits the machine, but grants no keys.
    #[error("this ticket grants no keys: make one with `--grant` and `--for`")]
    NoGrant,
    #[error("more than {SERVICES_MAX} services are asked for")]
    TooMany,
    #[error("the joining node is refused: {OLD_RELEASE}")]
    OldRelease,
}

/// The keys of one service, sealed to the machine that has asked.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Sealed {
    service: String,
    kind: KeysKind,
    /// The sealed contents, in Base64.
    sealed: String,
    /// The signed permission to have the keys, and whether they must be stored encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) terms: Option<GrantTerms>,
}

/// Returns the context that the encryption of the keys is bound to. The receiver can decrypt the
/// keys only with the same context.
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

/// The state that a joining machine needs to decrypt the answer to its [`KeyRequest`].
pub(crate) struct PendingKeyRequest {
    cluster: ClusterId,
    /// The sender of the keys: the ticket's signer.
    sender: Name32,
    /// The receiver of the keys: this machine.
    receiver: Name32,
    nonce: Name32,
    key: ReceiverKey,
}

impl PendingKeyRequest {
    /// Creates a request for the keys of `services`, and the state for decrypting its answer.
    /// `machine` is this machine. `text` is the signed text from which `ticket` was parsed.
    pub(crate) fn new(
        cluster: ClusterId,
        machine: Name32,
        text: &str,
        ticket: &Ticket,
        services: Vec<String>,
    ) -> (PendingKeyRequest, KeyRequest) {
        let key = ReceiverKey::generate();
        let nonce = Name32(rand::random());
        let to = Name32(*key.public());
        let sender = ticket.signer;
        let request = KeyRequest {
            ticket: text.to_owned(),
            to,
            nonce,
            services,
            grant_details: None,
            obeys_memory_only: true,
        };
        (PendingKeyRequest { cluster, sender, receiver: machine, nonce, key }, request)
    }

    /// Decrypts the keys of one service.
    ///
    /// # Errors
    /// [`TransferError::Refused`].
    pub(crate) fn open(&self, answer: Sealed) -> Result<Handed, TransferError> {
        let Sealed { service, kind, sealed, .. } = answer;
        let sealed = STANDARD.decode(sealed).map_err(|_| TransferError::Refused)?;
        let purpose = purpose(&self.cluster, &self.sender, &self.receiver, &service, &self.nonce);
        let contents = self.key.open(&purpose, &sealed)?;
        Ok(Handed { service, kind, contents })
    }
}

/// Answers the key request of `machine`; `me` is this node. Returns for each service its sealed
/// keys, or the reason for refusing them.
///
/// # Errors
/// [`HandOutError`] if the whole request is refused.
pub(crate) fn hand_out(
    host: &dyn HostServices,
    cluster: ClusterId,
    me: Name32,
    machine: Name32,
    state: &State,
    request: &KeyRequest,
    now: SystemTime,
) -> Result<Vec<Result<Sealed, NotGiven>>, HandOutError> {
    let ticket = Ticket::read(&request.ticket)?;
    ticket.check(cluster, state, machine, now)?;
    if ticket.signer != me {
        return Err(HandOutError::OtherSigner);
    }
    if ticket.grant == Grant::None || ticket.holder != Some(machine) {
        return Err(HandOutError::NoGrant);
    }
    if request.services.len() > SERVICES_MAX {
        return Err(HandOutError::TooMany);
    }
    if !request.obeys_memory_only {
        return Err(HandOutError::OldRelease);
    }
    let seal_keys = |service: &String| {
        let keys = host.give(service, ticket.grant)?;
        let purpose = purpose(&cluster, &me, &machine, service, &request.nonce);
        let sealed = seal(&request.to.0, &purpose, &keys.contents);
        let sealed = STANDARD.encode(sealed.map_err(|error| NotGiven(error.to_string()))?);
        let terms = host.vault().map(|vault| vault.grant_terms(&keys, machine, request));
        Ok(Sealed { service: service.clone(), kind: keys.kind, sealed, terms: terms.transpose()? })
    };
    Ok(request.services.iter().map(seal_keys).collect())
}

#[cfg(test)]
pub(crate) mod tests {
    use std::time::Duration;

    use rustbalance_types::clock;
    use zeroize::Zeroizing;

    use super::{
        Grant, HandOutError, HostServices, KeysKind, PendingKeyRequest, Sealed, Ticket, hand_out,
    };
    use crate::keys::{Handed, NotGiven};
    use crate::link::tests::identity;
    use crate::services::Configured;
    use crate::state::State;
    use crate::state::tests::{admit_machine, apply};
    use crate::ticket::TicketError;

    /// Keeps the key of the service `shop`.
    #[derive(Debug)]
    pub(crate) struct Shop;

    impl HostServices for Shop {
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

    /// Requests keys from machine 1 as machine `by`, after `later` seconds, with a ticket that
    /// `signer` has signed and that gives `grant` to machine 2.
    fn ask(signer: u8, grant: Grant, by: u8, later: u64) -> Result<Handed, HandOutError> {
        let (cluster, now) = ([7; 16], clock::wall());
        let (me, machine) = (identity(1).public(), identity(by).public());
        let mut state = State::default();
        for (index, member) in (1..).zip([1, 2, 3]) {
            apply(&mut state, index, &admit_machine(identity(member).public()));
        }
        let issuer = (cluster, identity(signer).public());
        let holder = Some(identity(2).public());
        let lifetime = Duration::from_secs(60);
        let ticket = Ticket::new(issuer, lifetime, (grant, holder), (Vec::new(), 0), now)?;
        let text = ticket.sign(&identity(signer)).expect("the key can sign");
        let services = vec!["shop".to_owned(), "blog".to_owned()];
        let (pending, mut request) =
            PendingKeyRequest::new(cluster, machine, &text, &ticket, services);
        let at = now + Duration::from_secs(later);
        request.obeys_memory_only = false;
        assert!(hand_out(&Shop, cluster, me, machine, &state, &request, at).is_err());
        request.obeys_memory_only = true;
        let mut answer = hand_out(&Shop, cluster, me, machine, &state, &request, at)?;
        assert!(answer.pop().expect("there are two").is_err_and(|why| why.0.contains("blog")));
        let shop = answer.pop().expect("there are two").expect("the shop has keys");
        // The keys do not open for another request, or under another service's name.
        let (second, _) = PendingKeyRequest::new(cluster, machine, &text, &ticket, Vec::new());
        assert!(second.open(shop.clone()).is_err());
        assert!(pending.open(Sealed { service: "blog".to_owned(), ..shop.clone() }).is_err());
        Ok(pending.open(shop).expect("the keys are sealed to this request"))
    }

    #[test]
    fn the_machine_that_a_ticket_names_gets_what_it_grants() {
        for (grant, kind) in
            [(Grant::Master, KeysKind::Master), (Grant::Credentials, KeysKind::Credentials)]
        {
            let handed = ask(1, grant, 2, 0).expect("the ticket grants the keys");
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
        assert!(matches!(refused(1, Grant::None, 2, 0), HandOutError::NoGrant));
        // A member that has no keys signs a ticket for itself.
        assert!(matches!(refused(2, master, 2, 0), HandOutError::OtherSigner));
        let other = refused(1, master, 3, 0);
        assert!(matches!(other, HandOutError::Ticket(TicketError::OtherMachine)), "{other}");
        let late = refused(1, master, 2, 61);
        assert!(matches!(late, HandOutError::Ticket(TicketError::Expired)), "{late}");
    }
}
