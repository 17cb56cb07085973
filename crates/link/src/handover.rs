//! Passes the open links of a process to the new process of an upgrade. Opening a second link
//! instead could trigger a guard's denial-of-service defence.
//!
//! 1. The old process [offers](offer_all) each link, and the new one
//!    [becomes a guest](InheritedLinks::receive) on it.
//! 2. The new process's arti [verifies](verify_inherited) each link by its recorded handshake.
//! 3. Once it is ready, the new process [takes](InheritedLinks::take) the sockets and the TLS
//!    states, and the old one is the guest until it ends.
//!
//! A *guest* sends and receives its cells through the process that has the link's socket;
//! `shared::connection::forwarding` describes that protocol. The functions here must be called on a
//! core, and act on the links of the whole process.

#[cfg(test)]
mod tests;

use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, PoisonError, Weak};
use std::time::Duration;

use futures::channel::oneshot;
use rustbalance_runtime::core::{LinkRecord, cores_of_stack};
use rustbalance_runtime::first_hop::RelayIdentity;
use rustbalance_runtime::link_stream::{LinkStream, is_dialling};
use rustbalance_runtime::{blocking, fd_passing, link_record, open_links, time};

use crate::limits;
use crate::offer::LinkOffer;
use crate::replay::{Replay, replaying};
use crate::shared::{LinkConnection, LinkPipe, LostGuardLink, SharedLink};

/// The version of the hand-over protocol. Links pass only between processes with the same version.
pub const VERSION: u32 = 1;

/// The links that the new process has inherited from the old process.
#[derive(Default)]
pub struct InheritedLinks {
    links: Vec<Arc<SharedLink>>,
    /// Set if one of the links to a guard closes before this process has taken it over.
    lost: Arc<LostGuardLink>,
}

/// Describes an inherited link. The caller makes arti dial this relay; arti then verifies and
/// adopts the link instead of opening a new one.
pub struct InheritedLink {
    /// The relay's identity.
    pub relay: RelayIdentity,
    /// The relay's address.
    pub peer: SocketAddr,
    /// Whether the link was opened for one-hop circuits, in single onion mode.
    pub is_direct: bool,
}

/// Whether every link to a guard can pass to another process.
pub fn can_pass_guards() -> bool {
    all_guard_links(LinkConnection::can_hand_over)
}

/// Whether every link to a guard is shared with the other process: no such link has opened since
/// the offer, and no dial is in progress.
pub fn shares_all_guards() -> bool {
    !is_dialling() && all_guard_links(|connection| connection.is_guest() || connection.has_guest())
}

/// Offers each verified link that can be passed on, then sends an empty message to end the list.
pub async fn offer_all(stream: UnixStream) -> io::Result<()> {
    let until = time::now() + Duration::from_secs(limits::OFFER_DIAL_SECONDS_MAX);
    while is_dialling() && time::now() < until {
        time::sleep(Duration::from_millis(10)).await;
    }
    let links: Vec<_> = shared_links().collect();
    exchange(stream, move |stream| {
        for (record, link) in links {
            let offered = link.with_connection(|connection| {
                let offer = describe(&record, connection)?;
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

/// Called in the old process after a failed upgrade. Closes the new process's circuits, and keeps
/// that process from taking over any link.
pub fn remove_guests() {
    for (_, link) in shared_links() {
        link.with_connection(LinkConnection::remove_guest);
    }
}

impl InheritedLinks {
    /// Become a guest on each link that the old process offers.
    pub async fn receive(stream: UnixStream) -> io::Result<InheritedLinks> {
        let mut offers = exchange(stream, receive_offers).await?;
        // Assign links round-robin, guards first, so that a stack's guards get different cores.
        offers.sort_by_key(|(offer, _)| (offer.stack, !offer.is_guard));
        let mut inherited = InheritedLinks::default();
        for (index, (offer, sockets)) in offers.into_iter().enumerate() {
            let cores = cores_of_stack(offer.stack);
            let core = index.checked_rem(cores.len()).map(|at| &cores[at]);
            let core = core.ok_or_else(|| io::Error::other("a Tor stack has no data core"))?;
            let lost = if offer.is_guard { Arc::downgrade(&inherited.lost) } else { Weak::new() };
            let (done, link) = oneshot::channel();
            core.spawn(async move { drop(done.send(inherit(offer, sockets, lost))) });
            inherited.links.push(link.await.map_err(io::Error::other)??);
        }
        Ok(inherited)
    }

    /// Whether a link to a guard has closed before this process took it over. This process then
    /// dials no guard until `self` is dropped.
    pub fn has_lost_guard(&self) -> bool {
        self.lost.get().is_some()
    }

    /// Asks the old process for the socket and the TLS state of each link, without waiting. A link
    /// whose writes are stalled is handed over once they have been flushed.
    pub fn take(&self) {
        for link in &self.links {
            link.with_connection(LinkConnection::ask_for_state);
        }
    }

    /// Whether each link has been taken over or has closed.
    pub fn are_taken(&self) -> bool {
        let is_guest = |link: &Arc<SharedLink>| link.with_connection(|open| open.is_guest());
        !self.links.iter().any(|link| is_guest(link) == Some(true))
    }
}

/// Calls `dial` once for each inherited link of a stack. `dial` must poll arti's dial of the relay
/// once; that poll replays the handshake and gives arti the link. A link that arti does not accept
/// is closed.
pub fn verify_inherited(stack: u16, mut dial: impl FnMut(InheritedLink)) {
    for (record, link) in shared_links().filter(|(record, _)| record.stack == stack) {
        let relay = link.unverified_relay.lock().unwrap_or_else(PoisonError::into_inner).take();
        let Some(relay) = relay else { continue };
        let replay = link.with_connection(|connection| {
            let transcript = connection.transcript();
            let age = transcript.ended_at.map(|at| at.elapsed()).unwrap_or_default();
            let pipe = LinkPipe::new(Arc::clone(&link));
            Replay { stream: Some((pipe, transcript.certificate.clone())), age }
        });
        let Some(replay) = replay else { continue };
        let inherited = InheritedLink { relay, peer: record.peer, is_direct: record.is_direct() };
        replaying(replay, || dial(inherited));
    }
}

fn shared_links() -> impl Iterator<Item = (Arc<LinkRecord>, Arc<SharedLink>)> {
    let records = open_links().into_iter();
    records.filter_map(|record| link_record::shared_link(&record).map(|link| (record, link)))
}

/// Whether `check` returns true for every open link to a guard.
fn all_guard_links(check: fn(&mut LinkConnection) -> bool) -> bool {
    let fails = |connection: &mut LinkConnection| connection.leads_to_guard() && !check(connection);
    !shared_links().any(|(_, link)| link.with_connection(fails) == Some(true))
}

/// Builds a link's offer. Returns `None` if the link is not verified or cannot be handed over.
fn describe(record: &LinkRecord, connection: &mut LinkConnection) -> Option<LinkOffer> {
    let relay = record.first_hop().relay.filter(|_| connection.can_hand_over())?;
    let is_guard = connection.leads_to_guard();
    let transcript = connection.transcript();
    Some(LinkOffer {
        stack: record.stack,
        is_direct: record.is_direct(),
        is_guard,
        relay,
        age: transcript.ended_at?.elapsed(),
        peer: record.peer,
        certificate: transcript.certificate.clone(),
        cells: transcript.cells.clone(),
    })
}

fn receive_offers(stream: &UnixStream) -> io::Result<Vec<(LinkOffer, [OwnedFd; 2])>> {
    let mut offers = Vec::new();
    loop {
        let (bytes, sockets) = fd_passing::receive(stream)?;
        if bytes.is_empty() {
            return Ok(offers);
        }
        let offer = LinkOffer::decode(&bytes).zip(sockets.try_into().ok());
        offers.push(offer.ok_or(io::ErrorKind::InvalidData)?);
    }
}

/// Start an offered link on the calling core.
fn inherit(
    offer: LinkOffer,
    [unix, tcp]: [OwnedFd; 2],
    lost: Weak<LostGuardLink>,
) -> io::Result<Arc<SharedLink>> {
    let stream = LinkStream::inherit(unix, offer.peer, offer.is_direct)?;
    let connection = LinkConnection::inherited(stream, tcp, &offer);
    let link = SharedLink::spawn(connection, lost);
    *link.unverified_relay.lock().unwrap_or_else(PoisonError::into_inner) = Some(offer.relay);
    Ok(link)
}

/// Runs `transfer`, which sends or receives on `stream`, on a blocking thread and with timeouts.
async fn exchange<T: Send + 'static>(
    stream: UnixStream,
    transfer: impl FnOnce(&UnixStream) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let timeout = Some(Duration::from_secs(limits::OFFER_SECONDS_MAX));
    stream.set_nonblocking(false)?;
    stream.set_read_timeout(timeout)?;
    stream.set_write_timeout(timeout)?;
    let result = blocking::spawn(move || transfer(&stream)).await.map_err(io::Error::other)?;
    result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
