//! Passes the open links of one process, the *exporter*, to another process, the *importer*.
//! Opening a second link to a guard instead could trigger the guard's denial-of-service defence.
//!
//! For a while both processes use each link. One of them has the socket. The other is a *guest*: it
//! sends and receives its cells through the first, as `shared::connection::forwarding` describes.
//!
//! 1. The exporter [offers](offer_all) each link. The importer
//!    [becomes a guest](InheritedLinks::receive) on it, if it would have opened the link
//!    [in the same way](LinkTerms). Such a link is *inherited*.
//! 2. The importer's arti [verifies](verify_inherited) each link by its recorded handshake.
//! 3. Once it is ready, the importer [takes over](InheritedLinks::take_over) the sockets and the
//!    TLS states. The exporter is then the guest until it exits.
//!
//! `rustbalance_node` calls these steps. They act on the links of the whole process, and must be
//! called on a *core*, one of RustBalance's executor threads. A process may have several stacks,
//! and each link belongs to one.

#[cfg(test)]
mod tests;

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::channel::oneshot;
use rustbalance_runtime::socket_origin::{self, OriginDifference};
use rustbalance_runtime::{blocking, fd_passing, time};
use rustbalance_types::clock;

use crate::first_hop::RelayIdentity;
use crate::group::{current_group, open_links};
use crate::limits;
use crate::offer::OfferedLink;
use crate::reachable::ReachableAddrs;
use crate::registry::LinkRecord;
use crate::replay::{Replay, replaying};
use crate::shared::{LinkConnection, LinkPipe, LostGuardLink, SharedLink};
use crate::stream::{LinkStream, is_dialling};

/// The version of the hand-over protocol. Links pass only between processes with the same version.
pub const VERSION: u32 = 1;

/// How this process opens links. The importer compares each offered link with its own terms, and
/// also the link's socket with one of its own (see [`socket_origin`]).
#[derive(Clone, Debug)]
pub struct LinkTerms {
    /// The setting for padding. A relay keeps what was negotiated for the life of a link.
    pub padding: String,
    /// The addresses to which links are bound.
    pub sources: Vec<Ipv4Addr>,
    /// The addresses to which links may lead.
    pub reachable: ReachableAddrs,
}

/// The links that the importer has inherited from the exporter.
#[derive(Default)]
pub struct InheritedLinks {
    links: Vec<Arc<SharedLink>>,
    /// Set if one of the links to a guard closes before this process has taken it over.
    lost_guard: Arc<LostGuardLink>,
}

/// Describes an inherited link to the caller of [`verify_inherited`]. The caller makes arti dial
/// this relay; arti then verifies and adopts the link instead of opening a new one.
pub struct InheritedLink {
    /// The relay's identity.
    pub relay: RelayIdentity,
    /// The relay's address.
    pub peer: SocketAddr,
    /// Whether the link was opened for one-hop circuits, in single onion mode.
    pub is_direct: bool,
    link: Weak<SharedLink>,
}

impl InheritedLink {
    /// Whether this is an open link to a guard that the exporter still uses. The caller has to keep
    /// arti from closing such a link as unused: arti does not see the exporter's circuits.
    pub fn is_shared_with_exporter(&self) -> bool {
        let is_shared = |connection: &mut LinkConnection| {
            connection.leads_to_guard() && (connection.is_guest() || connection.has_guest())
        };
        self.link.upgrade().and_then(|link| link.with_connection(is_shared)) == Some(true)
    }
}

impl LinkTerms {
    /// Called in the importer. Reads the exporter's offers from `stream` without accepting
    /// any, and returns why a link to a guard cannot pass, if there is such a link. Blocks.
    pub fn check_offers(&self, stream: &UnixStream) -> io::Result<Option<&'static str>> {
        set_timeouts(stream)?;
        let mut to_guards = receive_offers(stream)?.into_iter().filter(|(offer, _)| offer.is_guard);
        Ok(to_guards.find_map(|(offer, [_, tcp])| self.refusal(&offer, &tcp)))
    }

    /// Returns why an offered link, with the socket `tcp`, cannot pass to this process.
    fn refusal(&self, offer: &OfferedLink, tcp: &OwnedFd) -> Option<&'static str> {
        if offer.padding != self.padding.as_bytes() {
            return Some("their padding differs");
        }
        if self.reachable.check(offer.peer).is_err() {
            return Some("one leads to an address that the new process does not dial");
        }
        match socket_origin::difference(tcp.as_fd(), offer.peer, &self.sources) {
            Ok(None) => None,
            Ok(Some(OriginDifference::Namespace)) => Some("they are in another network namespace"),
            Ok(Some(OriginDifference::Owner)) => Some("another user or group has opened them"),
            Ok(Some(OriginDifference::Route)) => Some("the route to a relay has changed"),
            Err(_) => Some("their sockets cannot be examined"),
        }
    }
}

/// Whether every link to a guard can be handed over to another process. A link that uses TLS 1.2
/// cannot.
pub fn can_pass_guards() -> bool {
    all_guard_links(LinkConnection::can_hand_over)
}

/// Whether every link to a guard is shared with another process. Returns false if
/// a link to a guard has opened after [`offer_all`], or if a connection to a relay is being opened.
pub fn shares_all_guards() -> bool {
    !is_dialling() && all_guard_links(|connection| connection.is_guest() || connection.has_guest())
}

/// Called in the exporter. Sends an offer on `stream` for each link that arti has verified and
/// that can be handed over. An empty message ends the list.
pub async fn offer_all(stream: UnixStream, terms: LinkTerms) -> io::Result<()> {
    let deadline = time::cached_now() + Duration::from_secs(limits::OFFER_DIAL_SECONDS_MAX);
    while is_dialling() && time::cached_now() < deadline {
        time::sleep(Duration::from_millis(10)).await;
    }
    let links: Vec<_> = shared_links().collect();
    transfer_blocking(stream, move |stream| {
        for (record, link) in links {
            let offered = link.with_connection(|connection| {
                let offer = build_offer(&record, connection, &terms)?;
                Some((offer, connection.add_guest()))
            });
            if let Some((offer, sockets)) = offered.flatten() {
                fd_passing::send(stream, &offer.encode(), &sockets?)?;
            }
        }
        fd_passing::send(stream, &[], &[])
    })
    .await
}

/// Called in the exporter to cancel a hand-over. Closes the importer's circuits, and keeps
/// that process from taking over any link.
pub fn remove_guests() {
    for (_, link) in shared_links() {
        link.with_connection(LinkConnection::remove_guest);
    }
}

impl InheritedLinks {
    /// Called in the importer. Reads the exporter's offers from `stream`, and becomes a guest
    /// on each offered link that fits its `terms`.
    pub async fn receive(stream: UnixStream, terms: &LinkTerms) -> io::Result<InheritedLinks> {
        let mut offers = transfer_blocking(stream, receive_offers).await?;
        offers.retain(|(offer, [_, tcp])| terms.refusal(offer, tcp).is_none());
        // Assign links round-robin, guards first, so that a stack's guards get different cores.
        offers.sort_by_key(|(offer, _)| (offer.stack, !offer.is_guard));
        let mut inherited = InheritedLinks::default();
        for (index, (offer, sockets)) in offers.into_iter().enumerate() {
            let cores = current_group().map(|group| group.cores_of_stack(offer.stack));
            let cores = cores.unwrap_or_default();
            let core = index.checked_rem(cores.len()).map(|at| &cores[at]);
            let core = core.ok_or_else(|| io::Error::other("a Tor stack has no data core"))?;
            let lost =
                if offer.is_guard { Arc::downgrade(&inherited.lost_guard) } else { Weak::new() };
            let (sender, receiver) = oneshot::channel();
            core.spawn(async move { drop(sender.send(inherit(offer, sockets, lost))) });
            inherited.links.push(receiver.await.map_err(io::Error::other)??);
        }
        Ok(inherited)
    }

    /// Whether a link to a guard has closed before this process took it over. The exporter then
    /// dials that guard again. To avoid a second link, this process opens no link to a guard until
    /// `self` is dropped.
    pub fn has_lost_guard(&self) -> bool {
        self.lost_guard.get().is_some()
    }

    /// Asks the exporter for the socket and the TLS state of each link, and returns without
    /// waiting; poll [`InheritedLinks::are_taken_over`] for the result. The exporter hands a
    /// link over only after it has flushed the link's pending writes.
    pub fn take_over(&self) {
        for link in &self.links {
            link.with_connection(LinkConnection::ask_for_state);
        }
    }

    /// Whether each link has been taken over or has closed.
    pub fn are_taken_over(&self) -> bool {
        let is_guest =
            |link: &Arc<SharedLink>| link.with_connection(|connection| connection.is_guest());
        !self.links.iter().any(|link| is_guest(link) == Some(true))
    }
}

/// Makes the arti of `stack` verify and adopt its inherited links. Calls `dial` for each link.
/// `dial` must ask arti for a link to the relay, and poll that future once. During that poll, the
/// recorded handshake is replayed to arti. A link that arti does not accept is closed.
pub fn verify_inherited(stack: u16, mut dial: impl FnMut(InheritedLink)) {
    for (record, link) in shared_links().filter(|(record, _)| record.stack == stack) {
        // `unverified_relay` is set only on an inherited link that arti has not yet been given.
        let relay = link.unverified_relay.lock().take();
        let Some(relay) = relay else { continue };
        let replay = link.with_connection(|connection| {
            // The transcript is the recorded handshake. `age` is the time since it ended.
            let transcript = connection.transcript();
            let age = transcript.ended_at.map(clock::since).unwrap_or_default();
            let pipe = LinkPipe::new(Arc::clone(&link), Some(transcript.certificate.clone()));
            Replay { pipe: Some(pipe), age }
        });
        let Some(replay) = replay else { continue };
        let inherited = InheritedLink {
            relay,
            peer: record.peer,
            is_direct: record.is_direct(),
            link: Arc::downgrade(&link),
        };
        replaying(replay, || dial(inherited));
    }
}

/// Returns the open links of this process, each with the record that names its stack and its relay.
fn shared_links() -> impl Iterator<Item = (Arc<LinkRecord>, Arc<SharedLink>)> {
    let records = open_links().into_iter();
    records.filter_map(|record| record.shared().map(|link| (record, link)))
}

/// Whether `check` returns true for every open link to a guard.
fn all_guard_links(check: fn(&mut LinkConnection) -> bool) -> bool {
    let fails = |connection: &mut LinkConnection| connection.leads_to_guard() && !check(connection);
    !shared_links().any(|(_, link)| link.with_connection(fails) == Some(true))
}

/// Builds a link's offer. Returns `None` if the link is not verified or cannot be handed over.
fn build_offer(
    record: &LinkRecord,
    connection: &mut LinkConnection,
    terms: &LinkTerms,
) -> Option<OfferedLink> {
    let relay = record.first_hop().relay.filter(|_| connection.can_hand_over())?;
    let is_guard = connection.leads_to_guard();
    let transcript = connection.transcript();
    Some(OfferedLink {
        stack: record.stack,
        is_direct: record.is_direct(),
        is_guard,
        relay,
        age: clock::since(transcript.ended_at?),
        peer: record.peer,
        certificate: transcript.certificate.clone(),
        cells: transcript.cells.clone(),
        padding: terms.padding.clone().into_bytes(),
        overloaded: record.pressure().export(clock::now()),
    })
}

fn receive_offers(stream: &UnixStream) -> io::Result<Vec<(OfferedLink, [OwnedFd; 2])>> {
    let mut offers = Vec::new();
    loop {
        let (bytes, sockets) = fd_passing::receive(stream)?;
        if bytes.is_empty() {
            return Ok(offers);
        }
        let offer = OfferedLink::decode(&bytes).zip(sockets.try_into().ok());
        offers.push(offer.ok_or(io::ErrorKind::InvalidData)?);
    }
}

/// Starts this process's guest end of an offered link, on the calling core. Cells pass through the
/// socket `unix` until this process takes over `tcp`, the socket to the relay. If the link closes
/// before that, it sets `lost`. `lost` refers to [`InheritedLinks::lost_guard`] for a link to a
/// guard, and to nothing for any other link.
fn inherit(
    offer: OfferedLink,
    [unix, tcp]: [OwnedFd; 2],
    lost: Weak<LostGuardLink>,
) -> io::Result<Arc<SharedLink>> {
    let stream = LinkStream::inherit(unix, offer.peer, offer.is_direct)?;
    let connection = LinkConnection::inherited(stream, tcp, &offer);
    let link = SharedLink::spawn(connection, lost);
    link.pressure().inherit(&offer.overloaded, clock::now());
    *link.unverified_relay.lock() = Some(offer.relay);
    Ok(link)
}

/// Runs `transfer`, which sends or receives on `stream`, on a blocking thread and with timeouts.
async fn transfer_blocking<T: Send + 'static>(
    stream: UnixStream,
    transfer: impl FnOnce(&UnixStream) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    set_timeouts(&stream)?;
    let result = blocking::spawn(move || transfer(&stream)).await.map_err(io::Error::other)?;
    result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Makes `stream` block, for a limited time.
fn set_timeouts(stream: &UnixStream) -> io::Result<()> {
    let timeout = Some(Duration::from_secs(limits::OFFER_SECONDS_MAX));
    stream.set_nonblocking(false)?;
    stream.set_read_timeout(timeout)?;
    stream.set_write_timeout(timeout)
}
