//! One introduction point: its keys, and how it is established at a relay.
//!
//! The circuit's handler only counts each message that arrives, and adds it to the instance's
//! [`Backlog`]. See rend-spec-v3, sections 3.1 and 3.2.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use rand::RngExt as _;
use tokio::sync::Notify;
use tor_cell::relaycell::hs::est_intro::DosParams;
use tor_cell::relaycell::msg::Introduce2;
use tor_hscrypto::pk::{HsIntroPtSessionIdKey, HsSvcNtorKeypair};
use tor_linkspec::{CircTarget as _, OwnedCircTarget};
use tor_llcrypto::pk::ed25519;
use tor_netdoc::doc::hsdesc::IntroPointDesc;

use super::backlog::Backlog;
use super::config::IntroDos;
use super::replay::SeenMessages;
use crate::base::counters::InstanceCounters;
use crate::limits;
use crate::tor::circuits::{CircuitError, PointCircuit};
use crate::tor::stack::CircuitPool;
use crate::tor::turns::Purpose;

/// Why a point could not be established.
#[derive(Debug, thiserror::Error)]
pub(super) enum IntroError {
    /// The circuit failed, or the relay did not establish the point.
    #[error(transparent)]
    Circuit(#[from] CircuitError),
    /// The relay cannot be described to clients.
    #[error("cannot describe the relay: {0}")]
    Describe(String),
}

impl IntroError {
    /// Whether the cause is here: nothing was asked of the relay.
    pub(super) fn is_ours(&self) -> bool {
        matches!(self, IntroError::Circuit(error) if error.is_ours())
    }
}

/// The keys of one introduction point, and what belongs to them. They never leave the process;
/// each point has new ones.
pub(super) struct PointKeys {
    /// Names the point to its relay, and signs ESTABLISH_INTRO.
    session_id: ed25519::Keypair,
    /// Decrypts INTRODUCE2.
    pub(super) ntor: HsSvcNtorKeypair,
    /// The messages that were accepted for these keys.
    pub(super) seen: SeenMessages,
    /// INTRODUCE2 that were accepted.
    introductions: AtomicU32,
    /// After so many the point is replaced.
    introductions_max: u32,
    /// Rings once when so many were accepted.
    pub(super) worn_out: Notify,
    /// Whether a descriptor has named the point.
    is_named: AtomicBool,
    /// From when on its INTRODUCE2 are dropped, if it was retired. Its circuit closes later.
    ends: Mutex<Option<Instant>>,
}

impl std::fmt::Debug for PointKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("PointKeys([redacted])")
    }
}

impl PointKeys {
    /// New keys.
    pub(super) fn generate() -> Arc<PointKeys> {
        let bounds = limits::INTRODUCTIONS_PER_POINT_MIN..=limits::INTRODUCTIONS_PER_POINT_MAX;
        PointKeys::lasting(rand::rng().random_range(bounds))
    }

    /// New keys for so many INTRODUCE2.
    pub(super) fn lasting(introductions_max: u32) -> Arc<PointKeys> {
        let mut rng = rand::rng();
        Arc::new(PointKeys {
            session_id: ed25519::Keypair::generate(&mut rng),
            ntor: HsSvcNtorKeypair::generate(&mut rng),
            seen: SeenMessages::default(),
            introductions: AtomicU32::new(0),
            introductions_max,
            worn_out: Notify::new(),
            is_named: AtomicBool::new(false),
            ends: Mutex::new(None),
        })
    }

    /// The public half of the session id.
    pub(super) fn session_id(&self) -> HsIntroPtSessionIdKey {
        HsIntroPtSessionIdKey::from(self.session_id.verifying_key())
    }

    /// Whether a descriptor has named the point.
    pub(super) fn is_named(&self) -> bool {
        self.is_named.load(Ordering::Relaxed)
    }

    /// A descriptor is about to name the point.
    pub(super) fn set_named(&self) {
        self.is_named.store(true, Ordering::Relaxed);
    }

    /// The point answers no client from this time on, or from an earlier one that it has.
    pub(super) fn end_by(&self, end: Instant) {
        let mut ends = self.ends.lock().unwrap_or_else(PoisonError::into_inner);
        *ends = Some(ends.map_or(end, |ends| ends.min(end)));
    }

    /// Whether that time has come.
    fn has_ended(&self, now: Instant) -> bool {
        self.ends.lock().unwrap_or_else(PoisonError::into_inner).is_some_and(|ends| ends <= now)
    }

    /// Count an INTRODUCE2; ring at the last one for these keys.
    pub(super) fn count_introduction(&self) {
        let before = self.introductions.fetch_add(1, Ordering::Relaxed);
        if before.saturating_add(1) == self.introductions_max {
            self.worn_out.notify_one();
        }
    }
}

/// An INTRODUCE2 on its way to decryption.
pub(super) struct Introduction {
    /// The point it came through.
    pub(super) keys: Arc<PointKeys>,
    /// The message.
    pub(super) message: Introduce2,
    /// When it arrived.
    pub(super) arrived: Instant,
}

/// A point that is up. Dropping it closes its circuit.
pub(super) struct EstablishedPoint {
    /// The circuit.
    pub(super) circuit: PointCircuit,
    /// What clients need to know of it.
    pub(super) description: IntroPointDesc,
}

/// Establish a point with `keys` at `relay`, in the turn of `purpose`.
///
/// # Errors
/// [`IntroError`]; the circuit is closed then.
pub(super) async fn establish(
    (pool, purpose): (&CircuitPool, Purpose),
    is_direct: bool,
    relay: &OwnedCircTarget,
    keys: &Arc<PointKeys>,
    dos: Option<IntroDos>,
    introductions: &Arc<Backlog>,
    counters: &Arc<InstanceCounters>,
) -> Result<EstablishedPoint, IntroError> {
    let description = describe(relay, keys)?;
    let introduced = {
        let (keys, counters) = (Arc::clone(keys), Arc::clone(counters));
        let introductions = Arc::clone(introductions);
        move |message| {
            counters.note_introduction();
            if !keys.is_named() {
                counters.note_introduction_unnamed();
            }
            let (keys, arrived) = (Arc::clone(&keys), Instant::now());
            if !keys.has_ended(arrived) {
                introductions.add(Introduction { keys, message, arrived });
            }
        }
    };
    let dos = dos.and_then(dos_params);
    let session_id = &keys.session_id;
    let circuit = match is_direct {
        true => pool.establish_direct_point(purpose, relay, session_id, dos, introduced).await?,
        false => pool.establish_point_as(purpose, relay, session_id, dos, introduced).await?,
    };
    Ok(EstablishedPoint { circuit, description })
}

/// The DoS extension, if its values can be sent.
fn dos_params(dos: IntroDos) -> Option<DosParams> {
    let in_range = |value: u32| i32::try_from(value).ok();
    DosParams::new(in_range(dos.rate_per_second), in_range(dos.burst)).ok()
}

/// What clients need to know of the point.
pub(super) fn describe(
    relay: &OwnedCircTarget,
    keys: &PointKeys,
) -> Result<IntroPointDesc, IntroError> {
    let link_specifiers =
        relay.linkspecs().map_err(|error| IntroError::Describe(error.to_string()))?;
    IntroPointDesc::builder()
        .link_specifiers(link_specifiers)
        .ipt_kp_ntor(*relay.ntor_onion_key())
        .kp_hs_ipt_sid(keys.session_id())
        .kp_hss_ntor(keys.ntor.public().clone())
        .build()
        .map_err(|error| IntroError::Describe(error.to_string()))
}
