//! Verifies an introduction: refuses replays, checks the MAC and decrypts, checks the proof of work
//! and the rendezvous point, and hands the request to a core.
//!
//! A message enters the replay cache, and counts towards its point's limit of introductions, only
//! when its rendezvous begins. So a message that was refused is checked again if the point's relay
//! resends it, but the service serves each message at most once.
//!
//! Runs on the core whose point received the message or, in a flood, on any core
//! (`shared_backlogs`). If this node cannot serve the rendezvous, the request goes to another node
//! of the cluster ([`crate::rendezvous::referral`]). With proof of work, requests wait in a queue
//! in which their effort decides their chance (`admission::pow`).
//!
//! This module decrypts and parses untrusted input from clients. A batch of messages is decrypted
//! together, and then each is parsed alone; a panic there loses that message alone. The exception
//! is the unencrypted header, which the point's relay has already parsed. The point's circuit
//! parses that header before this module gets the message, with either engine (`circuits::point` in
//! the crate `tor`). A malformed header closes the circuit, and the point is established again.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use rustbalance_tor::stack::CircuitPool;
use rustbalance_types::clock;
use rustbalance_types::counters::InstanceCounters;
use tor_bytes::Reader;
use tor_cell::relaycell::hs::intro_payload::{IntroduceHandshakePayload, OnionKey};
use tor_netdir::{NetDirProvider, Timeliness};

use super::client::{DecryptedClient, IntroductionError, PointCheck, catch_panic, count_error};
use super::pow::PowDefence;
use super::shared_backlogs::SharedBacklogs;
use super::subcredentials::Subcredentials;
use crate::instance_table::LocalInstance;
use crate::intro_point::Introduction;
use crate::intro_point::backlog::Backlog;
use crate::intro_point::replay::{MessageMac, TagWrite};
use crate::rendezvous::dispatch::{Destination, Dispatcher};
use crate::rendezvous_request::RendezvousRequest;
use crate::rendezvous_request::handshake::ClientHandshake;
use crate::rendezvous_request::point::RendezvousPoint;

/// The parts of a service that are needed to verify an introduction and to hand its request to a
/// core.
#[derive(Clone, Copy)]
pub(crate) struct IntroAcceptor<'a> {
    pub(crate) subcredentials: &'a Subcredentials,
    pub(crate) pow: Option<&'a PowDefence>,
    pub(crate) dispatcher: &'a Dispatcher,
}

/// Verifies the introductions that arrive through the points of the instance `local`, for as long
/// as the future is polled. The points queue them in `introductions`.
pub(crate) async fn run(
    acceptor: IntroAcceptor<'_>,
    backlogs: &SharedBacklogs,
    local: &LocalInstance,
    pool: &CircuitPool,
    introductions: &Arc<Backlog>,
) {
    let point_check = |point: &RendezvousPoint| {
        check_point(point, pool.directory().as_ref(), pool.allows_local_addrs())
    };
    // `from` is the number of the instance whose point received the message.
    let accept_batch = |from: usize, counters: &InstanceCounters, batch: &[Introduction]| {
        if !local.drops_introductions.load(Ordering::Relaxed) {
            let outcomes = accept(acceptor, from, &point_check, batch, clock::now());
            for error in outcomes.into_iter().filter_map(Result::err) {
                count_error(&error, counters);
            }
        }
    };
    let decrypting = backlogs.accept_all(local.number(), introductions, accept_batch);
    let Some(pow) = acceptor.pow else { return decrypting.await };
    // How many more clients could soon get a circuit under the guards' rate limit.
    let circuits_allowed =
        || if acceptor.dispatcher.is_single_onion { usize::MAX } else { pool.client_turns_free() };
    let serving = pow.serve(acceptor.dispatcher, &point_check, circuits_allowed);
    tokio::join!(decrypting, rustbalance_runtime::when_woken(serving));
}

/// Verifies a batch of INTRODUCE2 that arrived through points of `instance`, and hands each request
/// to a core. With proof of work, puts the requests into the effort queue instead. Returns the
/// outcome of each message. Never blocks.
pub(crate) fn accept(
    acceptor: IntroAcceptor<'_>,
    instance: usize,
    point_check: PointCheck<'_>,
    batch: &[Introduction],
    now: Instant,
) -> Vec<Result<(), IntroductionError>> {
    // First the cheap checks. A message that passes them yields its MAC.
    let macs: Vec<_> =
        batch.iter().map(|introduction| catch_panic(|| screen(acceptor, introduction))).collect();
    // Then the messages that have passed are decrypted together.
    let passed = batch.iter().zip(&macs).filter(|(_, mac)| mac.is_ok());
    let messages: Vec<_> =
        passed.map(|(introduction, _)| (&*introduction.keys, &introduction.message)).collect();
    let decrypt = || Ok(ClientHandshake::receive_all(&acceptor.subcredentials.get(), &messages));
    let mut decrypted = catch_panic(decrypt).map(Vec::into_iter);
    // Last, each message that has passed takes the next result from `decrypted`, and is admitted.
    let finish = |(introduction, mac): (&Introduction, Result<MessageMac, _>)| {
        let mac = mac?;
        let decrypted = decrypted.as_mut().map_err(|error| *error)?;
        let client = decrypted.next().flatten().ok_or(IntroductionError::Invalid)?;
        catch_panic(|| admit(acceptor, instance, point_check, (introduction, mac), client, now))
    };
    batch.iter().zip(macs).map(finish).collect()
}

/// Makes the checks that need no decryption, and returns the message's MAC.
fn screen(
    IntroAcceptor { pow, dispatcher, .. }: IntroAcceptor<'_>,
    Introduction { keys, message, .. }: &Introduction,
) -> Result<MessageMac, IntroductionError> {
    use IntroductionError as E;
    // When memory is short, refuse at once, unless the client can be referred to another node.
    if !dispatcher.referrals.is_open() && dispatcher.overload.refuses() {
        return Err(E::NoMemory);
    }
    if pow.is_none() && !dispatcher.has_room() {
        return Err(E::Overloaded);
    }
    let mac = *message.encrypted_body().last_chunk().ok_or(E::Invalid)?;
    if keys.replay_cache.contains(&mac) { Err(E::Replay) } else { Ok(mac) }
}

/// Checks the plaintext of a decrypted introduction, and passes its client on.
fn admit(
    IntroAcceptor { pow, dispatcher, .. }: IntroAcceptor<'_>,
    instance: usize,
    point_check: PointCheck<'_>,
    (Introduction { keys, arrived, .. }, mac): (&Introduction, MessageMac),
    (handshake, plaintext): (ClientHandshake, Vec<u8>),
    now: Instant,
) -> Result<(), IntroductionError> {
    use IntroductionError as E;
    let payload = parse(&plaintext)?;
    let decrypted_client = || {
        let request = read_request(&payload, handshake, *arrived)?;
        Ok(DecryptedClient { instance, request, keys: Arc::clone(keys), mac })
    };
    if let Some(pow) = pow {
        if let Some(priority) = pow.admit(&payload)? {
            pow.enqueue(decrypted_client()?, priority);
        }
        return Ok(());
    }
    if decrypted_client()?.begin_rendezvous(dispatcher, Destination::ThisNode, point_check, now)? {
        return Ok(());
    }
    // No core or node took the request. If memory is short, `refuses` counts the refusal.
    Err(if dispatcher.overload.refuses() { E::NoMemory } else { E::Overloaded })
}

/// Parse a decrypted INTRODUCE2. Bytes may be left over: the payload is padded.
pub(crate) fn parse(plaintext: &[u8]) -> Result<IntroduceHandshakePayload, IntroductionError> {
    Reader::from_slice(plaintext).extract().map_err(|_| IntroductionError::Invalid)
}

/// Builds the rendezvous request from a decrypted INTRODUCE2 payload.
pub(crate) fn read_request(
    payload: &IntroduceHandshakePayload,
    client: ClientHandshake,
    received: Instant,
) -> Result<RendezvousRequest, IntroductionError> {
    let OnionKey::NtorOnionKey(ntor_key) = payload.onion_key() else {
        return Err(IntroductionError::Unsupported);
    };
    if payload.subprotocol_request_extension().is_some() {
        return Err(IntroductionError::Unsupported);
    }
    let congestion_control = payload.cc_request_extension().is_some();
    let specifiers = payload.link_specifiers().to_vec();
    let point = Box::new(RendezvousPoint { specifiers, ntor_key: *ntor_key });
    let cookie = *payload.cookie();
    let tag_write = TagWrite::default();
    Ok(RendezvousRequest {
        point,
        client,
        cookie,
        congestion_control,
        effort: 0,
        received,
        tag_write,
    })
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

#[cfg(test)]
mod tests;
