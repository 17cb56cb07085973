//! Verifies an introduction: refuses replays, checks the MAC and decrypts, checks the proof of work
//! and the rendezvous point, and hands the request to a core.
//!
//! Runs on the core whose point received the message. It costs about a twentieth of what serving
//! the rendezvous costs (proposal 327: 0.26 ms against 5.3 ms in C tor), so only the rendezvous is
//! balanced over cores, and over the nodes of a cluster where this one cannot serve it
//! ([`crate::rendezvous::referral`]). With proof of work the cores share the decryption too, and
//! requests wait by effort (`intro::pow`).
//!
//! This module decrypts and parses what clients write, one message at a time; a panic on one
//! message loses that message alone. Only the header, which is not encrypted and which the point's
//! relay has parsed before, is parsed by tor-proto in the circuit's reactor: tor-proto 0.47 gives a
//! handler no undecoded message. A panic there would cost the point, which is then established
//! again.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use rustbalance_tor::stack::CircuitPool;
use rustbalance_types::counters::InstanceCounters;
use tor_bytes::Reader;
use tor_cell::relaycell::hs::intro_payload::{IntroduceHandshakePayload, OnionKey};
use tor_hscrypto::RendCookie;
use tor_netdir::{NetDirProvider, Timeliness};

use super::backlog::Backlog;
use super::point::Introduction;
use super::pow::PowDefence;
use super::subcredentials::Subcredentials;
use crate::rendezvous::dispatch::Dispatcher;
use crate::rendezvous::session::ClientHandshake;
use crate::rendezvous::{RendezvousPoint, RendezvousRequest};
use crate::table::LocalInstance;

/// The components of a service that verify an introduction and pass it on.
#[derive(Clone, Copy)]
pub(crate) struct IntroAcceptor<'a> {
    pub(crate) subcredentials: &'a Subcredentials,
    pub(crate) pow: Option<&'a PowDefence>,
    pub(crate) dispatcher: &'a Dispatcher,
}

/// Why an INTRODUCE2 led to nothing. All of these are counted. None but a panic is logged above
/// debug, since any client of an introduction point can cause them at will.
#[derive(Debug, thiserror::Error)]
pub(crate) enum IntroductionError {
    #[error("replayed INTRODUCE2")]
    Replay,
    #[error("rendezvous cookie seen before")]
    CookieSeen,
    /// It does not decrypt under any live subcredential, or its contents make no sense.
    #[error("INTRODUCE2 does not decrypt")]
    Invalid,
    #[error("INTRODUCE2 with a wrong proof of work")]
    WrongSolution,
    /// It asks for a key type or a capability that we did not advertise.
    #[error("INTRODUCE2 asks for what we did not advertise")]
    Unsupported,
    #[error("unusable rendezvous point")]
    BadTarget,
    #[error("no usable directory")]
    NoDirectory,
    #[error("memory is short: no new client is served")]
    NoMemory,
    #[error("no core can take another client")]
    Overloaded,
    #[error("the introduction's code panicked")]
    Panicked,
}

/// What the plaintext of an acceptable INTRODUCE2 asks for.
pub(crate) struct IntroPayload {
    pub(crate) point: Box<RendezvousPoint>,
    pub(crate) cookie: RendCookie,
    pub(crate) congestion_control: bool,
    pub(crate) effort: u32,
}

/// Decrypt what arrives through one core's points, for as long as the future is polled.
pub(crate) async fn run(
    acceptor: IntroAcceptor<'_>,
    local: &LocalInstance,
    pool: &CircuitPool,
    introductions: &Arc<Backlog>,
) {
    let (instance, directory) = (local.number(), pool.directory().as_ref());
    let accept = |from: usize, one: &Introduction| {
        if local.drops_introductions.load(Ordering::Relaxed) {
            return Ok(());
        }
        accept(acceptor, from, directory, pool.allows_local_addrs(), one, Instant::now())
    };
    let Some(pow) = acceptor.pow else {
        return take_all(introductions, &local.counters, |one| accept(instance, one)).await;
    };
    let decrypting = pow.backlogs.take_all(instance, introductions, |from, counters, one| {
        count_failure(counters, || accept(from, one));
    });
    tokio::join!(decrypting, pow.serve(acceptor.dispatcher));
}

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
            tracing::error!(
                "internal error: handling an introduction panicked; other clients are not affected"
            );
        }
        E::Invalid | E::WrongSolution | E::Unsupported | E::BadTarget => {
            counters.note_introduction_invalid()
        }
    }
}

/// Verify one INTRODUCE2, and queue its request for a core or by effort. Waits for nothing.
pub(crate) fn accept(
    IntroAcceptor { subcredentials, pow, dispatcher }: IntroAcceptor<'_>,
    instance: usize,
    directory: &dyn NetDirProvider,
    allows_local_addrs: bool,
    introduction: &Introduction,
    now: Instant,
) -> Result<(), IntroductionError> {
    use IntroductionError as E;
    let Introduction { keys, message, arrived } = introduction;
    if !dispatcher.referrals.is_open() && dispatcher.overload.refuses() {
        return Err(E::NoMemory);
    }
    let has_memory = !dispatcher.overload.is_short();
    let body = message.encrypted_body();
    if keys.seen.contains(body) {
        return Err(E::Replay);
    }
    let (client, plaintext) =
        ClientHandshake::receive(keys, &subcredentials.get(), message).ok_or(E::Invalid)?;
    if !keys.seen.insert(body) {
        return Err(E::Replay);
    }
    // Counted after decryption: messages that do not decrypt cost their sender nothing, so they
    // must not wear the point out.
    keys.count_introduction();
    let IntroPayload { point, cookie, congestion_control, effort } =
        read_plaintext(&plaintext, pow, directory, allows_local_addrs)?;
    let request =
        RendezvousRequest { point, client, cookie, congestion_control, received: *arrived };
    if let Some(pow) = pow {
        pow.enqueue(instance, request, effort);
        return Ok(());
    }
    if !dispatcher.cookies.insert(cookie.into(), now) {
        return Err(E::CookieSeen);
    }
    if dispatcher.place(instance, request, has_memory) {
        return Ok(());
    }
    dispatcher.cookies.forget(&cookie.into());
    // `refuses` counts the refusal.
    Err(if !has_memory && dispatcher.overload.refuses() { E::NoMemory } else { E::Overloaded })
}

/// Read a decrypted INTRODUCE2, and verify its proof of work if the service has that defence.
pub(crate) fn read_plaintext(
    plaintext: &[u8],
    pow: Option<&PowDefence>,
    directory: &dyn NetDirProvider,
    allows_local_addrs: bool,
) -> Result<IntroPayload, IntroductionError> {
    use IntroductionError as E;
    // Bytes may be left over: the payload is padded.
    let payload: IntroduceHandshakePayload =
        Reader::from_slice(plaintext).extract().map_err(|_| E::Invalid)?;
    let effort = pow.map_or(Ok(0), |pow| pow.verify(&payload))?;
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
    Ok(IntroPayload { point, cookie: *payload.cookie(), congestion_control, effort })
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
