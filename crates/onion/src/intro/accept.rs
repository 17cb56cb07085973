//! Verifies an introduction: refuses replays, checks the MAC and decrypts, checks the proof of work
//! and the rendezvous point, and hands the request to a core.
//!
//! A message enters the replay cache, and counts towards its point's limit of introductions, only
//! when its rendezvous begins. So the point's relay can resend a refused message, but the service
//! serves each message at most once.
//!
//! Runs on the core whose point received the message. Verifying costs about a twentieth of serving
//! the rendezvous (proposal 327: 0.26 ms against 5.3 ms in C tor), so only the rendezvous is
//! balanced over cores. If this node cannot serve the rendezvous, the request goes to another node
//! of the cluster ([`crate::rendezvous::referral`]). With proof of work the cores share the
//! decryption too, and requests wait by effort (`intro::pow`).
//!
//! This module decrypts and parses untrusted input from clients, one message at a time; a panic on
//! one message loses that message alone. The exception is the unencrypted header, which the point's
//! relay has parsed before. tor-proto 0.47 parses it in the circuit's reactor, since it passes only
//! decoded messages to a handler. A panic there would close the introduction point, which is then
//! established again.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use rustbalance_tor::stack::CircuitPool;
use rustbalance_types::counters::InstanceCounters;
use tor_bytes::Reader;
use tor_cell::relaycell::hs::intro_payload::{IntroduceHandshakePayload, OnionKey};
use tor_netdir::{NetDirProvider, Timeliness};

use super::client::{DecryptedClient, IntroductionError, PointCheck, count_failure};
use super::pow::PowDefence;
use super::subcredentials::Subcredentials;
use crate::intro_point::Introduction;
use crate::intro_point::backlog::Backlog;
use crate::rendezvous::dispatch::Dispatcher;
use crate::rendezvous_request::RendezvousRequest;
use crate::rendezvous_request::handshake::ClientHandshake;
use crate::rendezvous_request::point::RendezvousPoint;
use crate::table::LocalInstance;

/// The components of a service that verify an introduction and pass it on.
#[derive(Clone, Copy)]
pub(crate) struct IntroAcceptor<'a> {
    pub(crate) subcredentials: &'a Subcredentials,
    pub(crate) pow: Option<&'a PowDefence>,
    pub(crate) dispatcher: &'a Dispatcher,
}

/// Decrypt the introductions that arrive through one core's points, for as long as the future is
/// polled.
pub(crate) async fn run(
    acceptor: IntroAcceptor<'_>,
    local: &LocalInstance,
    pool: &CircuitPool,
    introductions: &Arc<Backlog>,
) {
    let check = |point: &RendezvousPoint| {
        check_point(point, pool.directory().as_ref(), pool.allows_local_addrs())
    };
    // `from` is the instance whose point received the message.
    let accept = |from: usize, introduction: &Introduction| {
        if local.drops_introductions.load(Ordering::Relaxed) {
            return Ok(());
        }
        accept(acceptor, from, &check, introduction, Instant::now())
    };
    let instance = local.number();
    let Some(pow) = acceptor.pow else {
        let accept = |introduction: &Introduction| accept(instance, introduction);
        return take_all(introductions, &local.counters, accept).await;
    };
    let decrypting =
        pow.backlogs.take_all(instance, introductions, |from, counters, introduction| {
            count_failure(counters, || accept(from, introduction));
        });
    // How many more clients could soon get a circuit under the guards' rate limit.
    let circuits_allowed = || match acceptor.dispatcher.is_single_onion {
        true => usize::MAX,
        false => pool.client_turns_free(),
    };
    tokio::join!(decrypting, pow.serve(acceptor.dispatcher, &check, circuits_allowed));
}

async fn take_all(
    introductions: &Backlog,
    counters: &InstanceCounters,
    accept: impl Fn(&Introduction) -> Result<(), IntroductionError>,
) {
    loop {
        let introduction = introductions.next().await;
        count_failure(counters, || accept(&introduction));
        // Yield after each message, so that this core's sockets and circuits are served during a
        // flood.
        tokio::task::yield_now().await;
    }
}

/// Verify one INTRODUCE2, and hand its request to a core or, with proof of work, queue it by
/// effort. Never blocks.
pub(crate) fn accept(
    IntroAcceptor { subcredentials, pow, dispatcher }: IntroAcceptor<'_>,
    instance: usize,
    check: PointCheck<'_>,
    introduction: &Introduction,
    now: Instant,
) -> Result<(), IntroductionError> {
    use IntroductionError as E;
    let Introduction { keys, message, arrived } = introduction;
    // When memory is short, refuse at once, unless another node could take the client.
    if !dispatcher.referrals.is_open() && dispatcher.overload.refuses() {
        return Err(E::NoMemory);
    }
    if pow.is_none() && !dispatcher.has_room() {
        return Err(E::Overloaded);
    }
    let mac = *message.encrypted_body().last_chunk().ok_or(E::Invalid)?;
    if keys.seen.contains(&mac) {
        return Err(E::Replay);
    }
    let (handshake, plaintext) =
        ClientHandshake::receive(keys, &subcredentials.get(), message).ok_or(E::Invalid)?;
    let payload = parse(&plaintext)?;
    let client = || {
        let request = read_request(&payload, handshake, *arrived)?;
        Ok(DecryptedClient { instance, request, keys: Arc::clone(keys), mac })
    };
    match pow {
        Some(pow) => {
            if let Some(place) = pow.admit(&payload)? {
                pow.enqueue(client()?, place);
            }
            Ok(())
        }
        None if client()?.begin(dispatcher, check, now)? => Ok(()),
        // `refuses` counts the refusal.
        None if dispatcher.overload.refuses() => Err(E::NoMemory),
        None => Err(E::Overloaded),
    }
}

/// Parse a decrypted INTRODUCE2. Bytes may be left over: the payload is padded.
pub(crate) fn parse(plaintext: &[u8]) -> Result<IntroduceHandshakePayload, IntroductionError> {
    Reader::from_slice(plaintext).extract().map_err(|_| IntroductionError::Invalid)
}

/// Returns the rendezvous that a payload asks for.
pub(crate) fn read_request(
    payload: &IntroduceHandshakePayload,
    client: ClientHandshake,
    received: Instant,
) -> Result<RendezvousRequest, IntroductionError> {
    let OnionKey::NtorOnionKey(ntor_key) = payload.onion_key() else {
        return Err(IntroductionError::Unsupported);
    };
    let congestion_control = asks_congestion_control(payload)?;
    let specifiers = payload.link_specifiers().to_vec();
    let point = Box::new(RendezvousPoint { specifiers, ntor_key: *ntor_key });
    Ok(RendezvousRequest { point, client, cookie: *payload.cookie(), congestion_control, received })
}

/// Check a rendezvous point against the directory; this implements [`PointCheck`].
pub(crate) fn check_point(
    point: &RendezvousPoint,
    directory: &dyn NetDirProvider,
    allows_local_addrs: bool,
) -> Result<(), IntroductionError> {
    let netdir =
        directory.netdir(Timeliness::Timely).map_err(|_| IntroductionError::NoDirectory)?;
    point.is_usable(&netdir, allows_local_addrs).then_some(()).ok_or(IntroductionError::BadTarget)
}

/// Whether the client asks for congestion control; any other request is refused.
fn asks_congestion_control(payload: &IntroduceHandshakePayload) -> Result<bool, IntroductionError> {
    match payload.subprotocol_request_extension() {
        Some(_) => Err(IntroductionError::Unsupported),
        None => Ok(payload.cc_request_extension().is_some()),
    }
}

#[cfg(test)]
mod tests;
