//! *Refers* clients: passes them to another node of the cluster, when this node has decrypted their
//! INTRODUCE2 but has no guard, backend, memory, free core or turn of proof of work for them.
//!
//! A client waits in [`Referrals`] until the cluster sends its request to another node, where
//! `Dispatcher::take_referral` accepts it. If no node takes the client, this node serves it. A
//! request is sent as the base64 of these fields:
//!
//! | bytes | field |
//! |---|---|
//! | 20 | the rendezvous cookie |
//! | 1 | whether the client asks for congestion control |
//! | 4 | the request's age in milliseconds |
//! | 148 | the keys of the virtual hop, which service and client share |
//! | 64 | the handshake reply for RENDEZVOUS1 |
//! | 32 | the rendezvous point's ntor key |
//! | the rest | the rendezvous point's link specifiers, as in EXTEND2 |
//!
//! The other node gets the keys of this one client, and no key of the service.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use rustbalance_runtime::{Full, Mailbox};
use rustbalance_types::clock;
use tor_bytes::Reader;
use tor_llcrypto::pk::curve25519;
use zeroize::Zeroizing;

use crate::descriptor::point_text::{read_specifiers, write_specifiers};
use crate::limits::REFERRALS_WAITING_MAX;
use crate::rendezvous_request::RendezvousRequest;
use crate::rendezvous_request::handshake::{ANSWER_BYTES, ClientHandshake, HOP_KEY_BYTES};
use crate::rendezvous_request::point::RendezvousPoint;

/// The clients of one service that wait to be referred. Clones share one queue.
#[derive(Clone, Debug)]
pub struct Referrals {
    /// The queue. Every core pushes requests, and the control core takes them.
    pub(super) waiting: Mailbox<RendezvousRequest>,
    /// Whether another node can serve clients.
    is_open: Arc<AtomicBool>,
    /// Whether this node passes all its clients to other nodes if possible, because it cannot serve
    /// them itself, for example without a guard or a backend.
    prefers_others: Arc<AtomicBool>,
}

impl Referrals {
    pub(crate) fn new() -> Referrals {
        Referrals {
            waiting: Mailbox::new(REFERRALS_WAITING_MAX),
            is_open: Arc::default(),
            prefers_others: Arc::default(),
        }
    }

    /// Sets whether referrals are open, that is, whether another node can serve clients.
    pub fn open(&self, is_open: bool) {
        self.is_open.store(is_open, Ordering::Relaxed);
    }

    /// Sets whether other nodes are preferred for all clients, because this node cannot serve
    /// them all.
    pub fn prefer(&self, prefers_others: bool) {
        self.prefers_others.store(prefers_others, Ordering::Relaxed);
    }

    pub(crate) fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Relaxed)
    }

    pub(crate) fn prefers_others(&self) -> bool {
        self.prefers_others.load(Ordering::Relaxed)
    }

    /// Queues a client for another node.
    ///
    /// # Errors
    /// [`Full`]: there is no other node, or the queue is full.
    pub(crate) fn push(&self, request: RendezvousRequest) -> Result<(), Full<RendezvousRequest>> {
        if self.is_open() { self.waiting.push(request) } else { Err(Full(request)) }
    }

    /// Returns the number of clients in the queue.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting.len()
    }
}

/// The outcome of asking a node to serve a referred client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Taken {
    /// The node serves the client.
    Served,
    /// The node has already seen the client's rendezvous cookie, so the request is a duplicate.
    Seen,
    /// The node cannot serve the client.
    Unable,
}

/// Encode a request; `None` if its rendezvous point or its handshake cannot be encoded.
pub(crate) fn encode(request: RendezvousRequest) -> Option<String> {
    let RendezvousRequest { point, client, cookie, congestion_control, received, .. } = request;
    let age_ms = u32::try_from(clock::since(received).as_millis()).ok()?;
    let (keys, answer) = client.into_parts()?;
    let mut bytes = Zeroizing::new(Vec::with_capacity(1024));
    bytes.extend_from_slice(cookie.as_ref());
    bytes.push(u8::from(congestion_control));
    bytes.extend_from_slice(&age_ms.to_be_bytes());
    bytes.extend_from_slice(&keys);
    bytes.extend_from_slice(&answer);
    bytes.extend_from_slice(point.ntor_key.as_bytes());
    write_specifiers(&mut bytes, &point.specifiers)?;
    Some(STANDARD_NO_PAD.encode(&*bytes))
}

/// Decode a request; `None` if the text is malformed.
pub(crate) fn decode(text: &str, now: Instant) -> Option<RendezvousRequest> {
    let bytes = Zeroizing::new(STANDARD_NO_PAD.decode(text).ok()?);
    let mut reader = Reader::from_slice(&bytes);
    let cookie: [u8; 20] = reader.extract().ok()?;
    let congestion_control = match reader.take_u8().ok()? {
        0 => false,
        1 => true,
        _ => return None,
    };
    let age_ms = u64::from(reader.take_u32().ok()?);
    let keys = reader.take(HOP_KEY_BYTES).ok()?;
    let answer = reader.take(ANSWER_BYTES).ok()?;
    let client = ClientHandshake::from_parts(keys, answer);
    let ntor_key: [u8; 32] = reader.extract().ok()?;
    let specifiers = read_specifiers(reader)?;
    let received = now.checked_sub(Duration::from_millis(age_ms))?;
    let ntor_key = curve25519::PublicKey::from(ntor_key);
    Some(RendezvousRequest {
        point: Box::new(RendezvousPoint { specifiers, ntor_key }),
        client,
        cookie: cookie.into(),
        congestion_control,
        effort: 0,
        received,
        tag_write: Default::default(),
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt as _;
    use rustbalance_types::clock;

    use super::{Taken, decode, encode};
    use crate::limits::{REFERRAL_AGE_MS_MAX, REFERRALS_AT_ONCE};
    use crate::rendezvous::dispatch::Destination::ThisNode;
    use crate::service::tests::{Clients, service};

    #[test]
    fn clients_without_a_backend_here_are_served_by_another_node_once() {
        let ([here, there], mut clients) = ([service(1), service(1)], Clients::new());
        let next = || here.next_referrals(9).now_or_never();
        here.referrals.prefer(true);
        assert!(
            here.dispatcher.place(0, clients.next(), ThisNode, true),
            "no other node serves, so this one does"
        );
        assert_eq!((here.table.local_instances()[0].rendezvous_waiting(), next()), (1, None));
        here.referrals.open(true);
        (0..2).for_each(|_| {
            assert!(
                here.dispatcher.place(0, clients.next(), ThisNode, true),
                "there is another node"
            )
        });
        assert!(
            here.dispatcher.place(0, clients.next(), ThisNode, false),
            "nor does it take memory"
        );
        assert_eq!(here.table.local_instances()[0].counters.handed_to_nodes_total(), 3);
        let referred = next().expect("three referrals wait");
        assert_eq!(referred.len(), 3);
        assert_eq!(there.take_referral(&referred[0]), Taken::Served);
        assert_eq!(there.take_referral(&referred[0]), Taken::Seen);
        there.referrals.prefer(true);
        assert_eq!(there.take_referral(&referred[1]), Taken::Unable, "it has no backend either");
        here.take_back(&referred[1]);
        assert_eq!(there.table.local_instances()[0].rendezvous_waiting(), 1);
        assert_eq!(
            here.table.local_instances()[0].rendezvous_waiting(),
            2,
            "the client is told here at least"
        );
        // A node's own clients have priority, and a client that has waited long is not referred.
        there.referrals.prefer(false);
        for _ in 1..REFERRALS_AT_ONCE {
            there.dispatcher.dispatch(0, clients.next()).expect("the queue has room");
        }
        assert_eq!(there.take_referral(&referred[2]), Taken::Unable);
        let long_ago = Duration::from_millis(REFERRAL_AGE_MS_MAX + 1);
        let mut old = clients.next();
        old.received = clock::now().checked_sub(long_ago).expect("the machine runs for longer");
        assert!(here.dispatcher.place(0, old, ThisNode, true), "there is another node");
        assert_eq!(next(), Some(Vec::new()));
        assert!(here.dispatcher.place(0, clients.next(), ThisNode, true), "there is another node");
        here.end_referrals();
        assert_eq!(here.table.local_instances()[0].rendezvous_waiting(), 4);
    }

    #[test]
    fn a_client_is_read_as_it_was_written_and_nothing_else_is() {
        let (mut clients, now) = (Clients::new(), clock::now());
        let text = encode(clients.next()).expect("a new request encodes");
        let again = decode(&text, now).expect("an encoded request decodes");
        assert!(again.congestion_control);
        assert!(decode(&text[..text.len() - 4], now).is_none(), "it is cut off");
        assert!(decode(&format!("{text}AAAA"), now).is_none(), "there is more");
        assert!(decode("what?", now).is_none());
        // Skip the age field, which may have changed.
        let written = encode(again).expect("a decoded request encodes");
        assert_eq!((&written[..27], &written[36..]), (&text[..27], &text[36..]));
    }
}
