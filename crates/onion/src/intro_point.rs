//! One introduction point: its keys, and how it is established at a relay.
//!
//! The point's circuit receives INTRODUCE2 messages. They are not decrypted here: each is counted,
//! and added to the *backlog*, the queue of the instance that runs the point. See rend-spec-v3,
//! sections 3.1 and 3.2.

pub mod authentication;
pub(crate) mod backlog;
pub(crate) mod load_factor;
pub(crate) mod replay;
pub(crate) mod store;
pub(crate) mod wear;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Instant;

use data_encoding::HEXLOWER;
use digest::Digest as _;
use rand::{Rng as _, RngExt as _};
use rustbalance_tor::circuits::{BuiltPointCircuit, CircuitError, PointCircuit};
use rustbalance_types::clock;
use rustbalance_types::secret::SecretBytes;
use rustbalance_types::sync::Mutex;
use tokio::sync::{Notify, watch};
use tor_cell::relaycell::hs::est_intro::DosParams;
use tor_cell::relaycell::msg::Introduce2;
use tor_hscrypto::pk::{HsIntroPtSessionIdKey, HsSvcNtorKeypair};
use tor_linkspec::{CircTarget as _, OwnedCircTarget};
use tor_llcrypto::d::Sha3_256;
use tor_llcrypto::pk::{curve25519, ed25519};
use tor_netdoc::doc::hsdesc::IntroPointDesc;

use self::backlog::Backlog;
use self::replay::{ReplayLog, SeenMessages};
use crate::config::IntroDos;
use crate::limits;

#[derive(Debug, thiserror::Error)]
pub(crate) enum IntroError {
    /// The circuit failed, or the relay did not establish the point.
    #[error(transparent)]
    Circuit(#[from] CircuitError),
    #[error("cannot describe the relay: {0}")]
    Describe(String),
}

impl IntroError {
    /// Whether the cause is local: the relay was not contacted.
    pub(crate) fn is_ours(&self) -> bool {
        matches!(self, IntroError::Circuit(error) if error.is_ours())
    }
}

/// The keys of one introduction point, with its replay cache and usage count. No two points share
/// keys.
pub(crate) struct PointKeys {
    /// All other keys are derived from this seed. The seed leaves the process only in encrypted
    /// form, in the file that stores the point.
    pub(crate) seed: SecretBytes<32>,
    /// Identifies the point to its relay, and signs ESTABLISH_INTRO.
    session_id: ed25519::Keypair,
    /// Decrypts INTRODUCE2.
    pub(crate) ntor: HsSvcNtorKeypair,
    pub(crate) replay_cache: SeenMessages,
    introductions: AtomicU32,
    /// The number of introductions after which the point is *worn out*, and is replaced.
    pub(crate) introductions_max: u32,
    /// Notified once, at [`limits::WEAR_WATCHED_PERCENT`] of `introductions_max`.
    nearly_worn_out: Notify,
    /// Notified once, at `introductions_max`.
    pub(crate) worn_out: Notify,
    /// Whether a descriptor has ever listed the point.
    is_published: AtomicBool,
    /// Whether the next introduction may be this process's own, and so shows no leak.
    pub(crate) expects_own_visit: AtomicBool,
    /// Set when the point is *retired*: the time from which the point drops every INTRODUCE2. The
    /// circuit closes later.
    ends_at: Mutex<Option<Instant>>,
}

impl std::fmt::Debug for PointKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("PointKeys([redacted])")
    }
}

impl PointKeys {
    /// Generates keys with C tor's limit of introductions.
    pub(crate) fn generate() -> Arc<PointKeys> {
        PointKeys::for_load(1)
    }

    /// Generates keys that serve `load_factor` times as many introductions as C tor's.
    pub(crate) fn for_load(load_factor: u32) -> Arc<PointKeys> {
        let bounds = limits::INTRODUCTIONS_PER_POINT_MIN..=limits::INTRODUCTIONS_PER_POINT_MAX;
        PointKeys::with_limits(rand::rng().random_range(bounds) * load_factor, load_factor)
    }

    /// Generates keys that wear out after `introductions_max` introductions.
    #[cfg(test)]
    pub(crate) fn with_limit(introductions_max: u32) -> Arc<PointKeys> {
        PointKeys::with_limits(introductions_max, 1)
    }

    fn with_limits(introductions_max: u32, load_factor: u32) -> Arc<PointKeys> {
        let mut seed = SecretBytes::zeroed();
        rand::rng().fill_bytes(seed.expose_mut());
        PointKeys::from_seed(seed, introductions_max, load_factor)
    }

    pub(crate) fn from_seed(
        seed: SecretBytes<32>,
        introductions_max: u32,
        load_factor: u32,
    ) -> Arc<PointKeys> {
        let ntor = curve25519::StaticSecret::from(derive(&seed, "ntor"));
        Arc::new(PointKeys {
            session_id: ed25519::Keypair::from_bytes(&derive(&seed, "session")),
            ntor: HsSvcNtorKeypair::from_secret_key(ntor.into()),
            replay_cache: SeenMessages::new(derive(&seed, "replay"), load_factor),
            seed,
            introductions: AtomicU32::new(0),
            introductions_max,
            nearly_worn_out: Notify::new(),
            worn_out: Notify::new(),
            is_published: AtomicBool::new(false),
            expects_own_visit: AtomicBool::new(false),
            ends_at: Mutex::new(None),
        })
    }

    /// Takes over the replay log that another process has written for this point, and counts the
    /// log's entries as introductions.
    pub(crate) fn resume(&self, log: ReplayLog) -> std::io::Result<()> {
        self.replay_cache.attach(log)?;
        let count = u32::try_from(self.replay_cache.count()).unwrap_or(u32::MAX);
        self.introductions.fetch_max(count, Ordering::Relaxed);
        Ok(())
    }

    /// Returns the name of the file that stores the point. The name cannot be derived from a
    /// descriptor.
    pub(crate) fn file_name(&self) -> String {
        HEXLOWER.encode(&derive(&self.seed, "file")[..8])
    }

    pub(crate) fn session_id(&self) -> HsIntroPtSessionIdKey {
        HsIntroPtSessionIdKey::from(self.session_id.verifying_key())
    }

    pub(crate) fn is_published(&self) -> bool {
        self.is_published.load(Ordering::Relaxed)
    }

    pub(crate) fn set_published(&self) {
        self.is_published.store(true, Ordering::Relaxed);
    }

    /// Retires the point: it drops INTRODUCE2 from `end` on, unless an earlier end is set.
    pub(crate) fn end_by(&self, end: Instant) {
        let mut ends_at = self.ends_at.lock();
        *ends_at = Some(ends_at.map_or(end, |previous| previous.min(end)));
    }

    pub(crate) fn is_retired(&self) -> bool {
        self.ends_at.lock().is_some()
    }

    /// Whether the point was retired, and the time given to [`Self::end_by`] has come.
    pub(crate) fn has_ended(&self, now: Instant) -> bool {
        self.ends_at.lock().is_some_and(|end| end <= now)
    }

    /// Counts an INTRODUCE2, and notifies `nearly_worn_out` or `worn_out` at their thresholds.
    pub(crate) fn count_introduction(&self) {
        let before = self.introductions.fetch_add(1, Ordering::Relaxed);
        if before.saturating_add(1) == self.nearly_worn_out_threshold() {
            self.nearly_worn_out.notify_one();
        }
        if before.saturating_add(1) == self.introductions_max {
            self.worn_out.notify_one();
        }
    }

    /// Returns how many more INTRODUCE2 the point takes until it is worn out.
    pub(crate) fn introductions_left(&self) -> u32 {
        self.introductions_max.saturating_sub(self.introductions.load(Ordering::Relaxed))
    }

    /// Waits until the point has used most of `introductions_max`.
    pub(crate) async fn nearly_worn_out(&self) {
        if self.introductions.load(Ordering::Relaxed) < self.nearly_worn_out_threshold() {
            self.nearly_worn_out.notified().await;
        }
    }

    fn nearly_worn_out_threshold(&self) -> u32 {
        self.introductions_max / 100 * limits::WEAR_WATCHED_PERCENT
    }
}

fn derive(seed: &SecretBytes<32>, label: &str) -> [u8; 32] {
    Sha3_256::new().chain_update(seed.expose()).chain_update(label).finalize().into()
}

/// An INTRODUCE2 that is not decrypted yet.
pub(crate) struct Introduction {
    pub(crate) keys: Arc<PointKeys>,
    pub(crate) message: Introduce2,
    pub(crate) arrived: Instant,
}

/// An established introduction point. Dropping it closes its circuit.
pub(crate) struct EstablishedPoint {
    pub(crate) circuit: PointCircuit,
    /// The point's entry in a descriptor.
    pub(crate) description: IntroPointDesc,
    /// The rate limits that were sent to the relay.
    pub(crate) dos: Option<IntroDos>,
    /// The backlog that receives the INTRODUCE2 messages. A reload of the configuration replaces
    /// the backlog, while the circuit stays open.
    backlog: watch::Sender<Arc<Backlog>>,
}

impl EstablishedPoint {
    /// Sends all further INTRODUCE2 messages to `backlog`.
    pub(crate) fn deliver_to(&self, backlog: &Arc<Backlog>) {
        self.backlog.send_replace(Arc::clone(backlog));
    }

    pub(crate) fn delivers_to(&self, backlog: &Arc<Backlog>) -> bool {
        Arc::ptr_eq(&self.backlog.borrow(), backlog)
    }
}

/// Establishes a point with `keys` on a circuit to `relay`. The relay is asked to apply the rate
/// limits `dos`, and the point's INTRODUCE2 messages go to `backlog`.
///
/// # Errors
/// [`IntroError`]; the circuit is closed then.
pub(crate) async fn establish(
    circuit: BuiltPointCircuit,
    relay: &OwnedCircTarget,
    keys: &Arc<PointKeys>,
    dos: Option<IntroDos>,
    backlog: &Arc<Backlog>,
) -> Result<EstablishedPoint, IntroError> {
    let description = describe(relay, keys)?;
    let (backlog, current_backlog) = watch::channel(Arc::clone(backlog));
    let on_introduce2 = {
        let keys = Arc::clone(keys);
        move |message| {
            let backlog = current_backlog.borrow();
            let counters = backlog.counters();
            counters.note_introduction();
            if !keys.is_published() && !keys.expects_own_visit.swap(false, Ordering::Relaxed) {
                // "Unnamed": the message came to a point that no descriptor has listed.
                counters.note_introduction_unpublished();
            }
            let keys = Arc::clone(&keys);
            let arrived = clock::now();
            if !keys.has_ended(arrived) {
                backlog.add(Introduction { keys, message, arrived });
            }
        }
    };
    let params = dos.and_then(dos_params);
    let circuit = circuit.establish(relay, &keys.session_id, params, on_introduce2).await?;
    Ok(EstablishedPoint { circuit, description, dos, backlog })
}

/// Returns the DoS extension of ESTABLISH_INTRO; `None` if the extension cannot be built from
/// `dos`.
fn dos_params(dos: IntroDos) -> Option<DosParams> {
    let in_range = |value: u32| i32::try_from(value).ok();
    DosParams::new(in_range(dos.rate_per_second), in_range(dos.burst)).ok()
}

/// Returns the point's entry in a descriptor.
pub(crate) fn describe(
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
