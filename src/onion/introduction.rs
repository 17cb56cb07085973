//! From INTRODUCE2 to a rendezvous: refuses replays, decrypts, hands the request to a core.
//!
//! Runs on the core whose point received the message. It costs about a twentieth of what serving
//! the rendezvous costs (proposal 327: 0.26 ms against 5.3 ms in C tor), so only the rendezvous is
//! balanced over cores, and over the nodes of a cluster where this one cannot serve it
//! ([`super::referral`]). With proof of work the cores share the decryption too, and requests wait
//! by effort (`onion::pow`).
//!
//! This module decrypts and parses what clients write, one message at a time; a panic on one
//! message loses that message alone. Only the header, which is not encrypted and which the point's
//! relay has parsed before, is parsed by tor-proto in the circuit's reactor: tor-proto 0.47 gives a
//! handler no undecoded message. A panic there would cost the point, which is then established
//! again.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Instant;

use tor_bytes::Reader;
use tor_cell::relaycell::hs::intro_payload::{IntroduceHandshakePayload, OnionKey};
use tor_netdir::{NetDirProvider, Timeliness};

use super::backlog::Backlog;
use super::intro::Introduction;
use super::rendezvous::{RendezvousPoint, RendezvousRequest};
use super::service::{Seat, Service};
use super::session::ClientHandshake;
use crate::base::counters::InstanceCounters;
use crate::tor::stack::CircuitPool;

/// Why an INTRODUCE2 led to nothing. All of these are counted. None but a panic is logged above
/// debug, since any client of an introduction point can cause them at will.
#[derive(Debug, thiserror::Error)]
pub(super) enum IntroductionError {
    /// The message was accepted before.
    #[error("replayed INTRODUCE2")]
    Replay,
    /// The cookie's rendezvous was begun before.
    #[error("rendezvous cookie seen before")]
    CookieSeen,
    /// It does not decrypt under any live subcredential, or its contents make no sense.
    #[error("INTRODUCE2 does not decrypt")]
    Invalid,
    /// Its solution of the puzzle is wrong.
    #[error("INTRODUCE2 with a wrong proof of work")]
    WrongSolution,
    /// It asks for a key type or a capability that we did not advertise.
    #[error("INTRODUCE2 asks for what we did not advertise")]
    Unsupported,
    /// No circuit could end at the rendezvous point.
    #[error("unusable rendezvous point")]
    BadTarget,
    /// No directory.
    #[error("no usable directory")]
    NoDirectory,
    /// Memory is short.
    #[error("memory is short: no new client is served")]
    NoMemory,
    /// No core has room for another client.
    #[error("no core can take another client")]
    Overloaded,
    /// A fault of ours.
    #[error("the introduction's code panicked")]
    Panicked,
}

/// Decrypt what arrives through one core's points, for as long as the future is polled.
pub(super) async fn run(
    service: &Arc<Service>,
    seat: &Seat,
    pool: &CircuitPool,
    introductions: &Arc<Backlog>,
) {
    let (instance, directory) = (seat.number(), pool.directory().as_ref());
    let accept = |from: usize, one: &Introduction| {
        accept(service, from, directory, pool.allows_local_addrs(), one, Instant::now())
    };
    let Some(pow) = &service.pow else {
        return take_all(introductions, &seat.counters, |one| accept(instance, one)).await;
    };
    let decrypting = pow.backlogs.take_all((instance, introductions), |from, counters, one| {
        count_failure(counters, || accept(from, one));
    });
    tokio::join!(decrypting, pow.serve(service));
}

/// Accept each introduction, and count the failures.
async fn take_all(
    introductions: &Backlog,
    counters: &InstanceCounters,
    accept: impl Fn(&Introduction) -> Result<(), IntroductionError>,
) {
    loop {
        let introduction = introductions.next().await;
        count_failure(counters, || accept(&introduction));
        // One message per turn: sockets and circuits of this core go on under a flood.
        tokio::task::yield_now().await;
    }
}

/// Accept one introduction, and count a failure or a panic.
fn count_failure(
    counters: &InstanceCounters,
    accept: impl FnOnce() -> Result<(), IntroductionError>,
) {
    // A panic leaves no state of ours half changed: what is shared is behind locks that outlive it.
    let accepted = std::panic::catch_unwind(AssertUnwindSafe(accept));
    if let Err(error) = accepted.unwrap_or(Err(IntroductionError::Panicked)) {
        count(&error, counters);
    }
}

/// Count why an introduction led to nothing.
fn count(error: &IntroductionError, counters: &InstanceCounters) {
    use IntroductionError as E;
    tracing::debug!("introduction: {error}");
    match error {
        E::Replay | E::CookieSeen => counters.note_replay_refused(),
        // `Overload::refuses` has counted it.
        E::NoMemory => {}
        E::Overloaded => counters.note_queue_full(),
        E::NoDirectory => counters.note_introduction_no_directory(),
        E::Panicked => {
            counters.note_introduction_panicked();
            tracing::error!("a fault in this program: an introduction panicked; others go on");
        }
        E::Invalid | E::WrongSolution | E::Unsupported | E::BadTarget => {
            counters.note_introduction_invalid()
        }
    }
}

/// Take one INTRODUCE2 as far as a core's queue, or the queue by effort. Waits for nothing.
pub(super) fn accept(
    service: &Service,
    instance: usize,
    directory: &dyn NetDirProvider,
    allows_local_addrs: bool,
    introduction: &Introduction,
    now: Instant,
) -> Result<(), IntroductionError> {
    use IntroductionError as E;
    let Introduction { keys, message, arrived } = introduction;
    if !service.referrals.is_open() && service.overload.refuses() {
        return Err(E::NoMemory);
    }
    let has_memory = !service.overload.is_short();
    let body = message.encrypted_body();
    if keys.seen.contains(body) {
        return Err(E::Replay);
    }
    let (client, plaintext) =
        ClientHandshake::receive(keys, &service.subcredentials(), message).ok_or(E::Invalid)?;
    if !keys.seen.insert(body) {
        return Err(E::Replay);
    }
    // Counted after decryption: messages that do not decrypt cost their sender nothing, so they
    // must not wear the point out.
    keys.count_introduction();
    // Bytes may be left over: the payload is padded.
    let payload: IntroduceHandshakePayload =
        Reader::from_slice(&plaintext).extract().map_err(|_| E::Invalid)?;
    let effort = service.pow.as_ref().map_or(Ok(0), |pow| pow.verify(&payload))?;
    let OnionKey::NtorOnionKey(ntor_key) = payload.onion_key() else {
        return Err(E::Unsupported);
    };
    let congestion_control = negotiated(&payload)?;
    let netdir = directory.netdir(Timeliness::Timely).map_err(|_| E::NoDirectory)?;
    let specifiers = payload.link_specifiers().to_vec();
    let point = Box::new(RendezvousPoint { specifiers, ntor_key: *ntor_key });
    if !point.is_usable(&netdir, allows_local_addrs) {
        return Err(E::BadTarget);
    }
    let cookie = *payload.cookie();
    let request =
        RendezvousRequest { point, client, cookie, congestion_control, received: *arrived };
    if let Some(pow) = &service.pow {
        pow.enqueue(instance, request, effort);
        return Ok(());
    }
    if !service.cookies.insert(cookie.into(), now) {
        return Err(E::CookieSeen);
    }
    if service.place(instance, request, has_memory) {
        return Ok(());
    }
    service.cookies.forget(&cookie.into());
    // This counts it.
    Err(if !has_memory && service.overload.refuses() { E::NoMemory } else { E::Overloaded })
}

/// Whether the client asks for congestion control; any other request is refused.
fn negotiated(payload: &IntroduceHandshakePayload) -> Result<bool, IntroductionError> {
    match payload.subprotocol_request_extension() {
        Some(_) => Err(IntroductionError::Unsupported),
        None => Ok(payload.cc_request_extension().is_some()),
    }
}

#[cfg(test)]
mod tests;
