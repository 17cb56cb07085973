//! Counts the circuits on each link of a Tor stack, and makes requests for circuits wait while they
//! are rate-limited. The stack's circuit pools and circuit engines all share one `Load`.
//!
//! Circuits are rate-limited while [every guard is in trouble](crate::health), or while
//! another process has a link to the same guard. Each request then waits for a *turn*, the
//! permission to start one circuit; [`crate::turns`] decides the order. Even without a rate limit,
//! descriptor uploads and polls of HSDirs start one after another, because all services may want
//! them at the same moment.
//!
//! A circuit that arti builds in advance is counted only once we use it, and takes no turn. arti
//! limits those builds itself: it runs one at a time, and pauses for half a minute when several
//! have failed.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard};
use std::time::{Duration, Instant};

use rustbalance_runtime as runtime;
use rustbalance_types::clock;
use rustbalance_types::sync::Mutex;
use tor_circmgr::Error as ArtiError;
use tor_proto::Error as ProtocolError;
use tor_proto::channel::Channel;
use tor_proto::circuit::UniqId;

use crate::health::StackHealth;
use crate::limits;
use crate::turns::{GuardAllowance, GuardShare, Purpose, Turn, Turns};

/// Why a request for a circuit has failed.
#[derive(Debug, thiserror::Error)]
pub enum CircuitLaunchError {
    /// The request was held back, and no build was started. Either no guard is reachable, or
    /// circuits are rate-limited and too many requests wait. Circuits are rate-limited while guards
    /// refuse them or do not answer, or while another process has a link to the same guards.
    #[error("no guard is reachable, or circuits are rate-limited and too many requests wait")]
    Throttled,
    /// The build has failed.
    #[error(transparent)]
    Circuit(Box<ArtiError>),
}

impl From<ArtiError> for CircuitLaunchError {
    fn from(error: ArtiError) -> CircuitLaunchError {
        CircuitLaunchError::Circuit(Box::new(error))
    }
}

/// The circuit counts of one link.
#[derive(Debug, Default)]
struct LinkLoad {
    /// Our open circuits on the link.
    open: AtomicU64,
    /// Circuits that its relay refused to make.
    refused_total: AtomicU64,
}

/// The counts of each link, by arti's channel number.
#[derive(Debug, Default)]
struct Links {
    by_channel: BTreeMap<u64, Arc<LinkLoad>>,
    /// Maps our link numbers to arti's channel numbers; *channel* is arti's word for a link.
    channels: BTreeMap<u64, u64>,
}

/// Counts a circuit as open until dropped.
#[derive(Debug)]
pub struct CountedCircuit(Option<Arc<LinkLoad>>);

impl CountedCircuit {
    fn on(link: Option<Arc<LinkLoad>>) -> CountedCircuit {
        link.as_ref().inspect(|link| _ = link.open.fetch_add(1, Ordering::Relaxed));
        CountedCircuit(link)
    }
}

impl Drop for CountedCircuit {
    fn drop(&mut self) {
        if let Some(link) = &self.0 {
            link.open.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

/// The circuit counts of a stack's links, and the queue of its requests for circuits.
#[derive(Debug)]
pub(crate) struct Load {
    health: Arc<StackHealth>,
    links: Mutex<Links>,
    /// Decides when requests have to wait.
    turns: Mutex<Turns>,
    /// Spaces uploads out: each upload holds this lock for [`limits::DESCRIPTOR_TURNS_APART_MS`]
    /// before it begins.
    upload_spacing: tokio::sync::Mutex<()>,
    /// Spaces polls out in the same way.
    poll_spacing: tokio::sync::Mutex<()>,
    /// Estimates how many more circuits the guards would accept.
    allowance: Mutex<GuardAllowance>,
    /// Circuits that relays have refused, also on links that have since closed.
    pub(crate) refused_total: AtomicU64,
}

impl Load {
    /// Create empty counts. `share` is this process's part of the guards' rate limit, if another
    /// process uses the same guards.
    pub(crate) fn new(health: Arc<StackHealth>, share: Option<GuardShare>) -> Load {
        let now = clock::now();
        let mut turns = Turns::default();
        let create_limit = *health.create_limit.read();
        turns.set_create_limit(create_limit, now);
        turns.set_share(share, now);
        Load {
            health,
            links: Mutex::default(),
            turns: Mutex::new(turns),
            upload_spacing: tokio::sync::Mutex::default(),
            poll_spacing: tokio::sync::Mutex::default(),
            allowance: Mutex::new(GuardAllowance::new(create_limit, now)),
            refused_total: AtomicU64::new(0),
        }
    }

    /// Locks the turns, and updates their rate limit from the guards' health. If the limit has
    /// changed, that grants the turns that are now due.
    fn turns(&self) -> MutexGuard<'_, Turns> {
        let has_pace = self.health.pace().is_some();
        let mut turns = self.turns.lock();
        if has_pace || turns.is_rate_limited() {
            // Read again under the lock, so that no core applies an older limit after a newer one.
            turns.set_create_limit(*self.health.create_limit.read(), clock::now());
            turns.set_guard_pace(self.health.pace(), clock::now());
        }
        turns
    }

    /// Record which arti channel belongs to `link`.
    pub(crate) fn set_channel(&self, link: u64, channel: &Channel) {
        if let Some(channel) = channel_number(channel) {
            self.links.lock().channels.insert(link, channel);
        }
    }

    /// Forget the links that are not in `open`.
    pub(crate) fn retain_links(&self, open: &[u64]) {
        let mut links = self.links.lock();
        links.channels.retain(|link, _| open.contains(link));
        let Links { by_channel, channels } = &mut *links;
        let in_use = |load: &LinkLoad| load.open.load(Ordering::Relaxed) > 0;
        by_channel.retain(|channel, load| {
            in_use(load) || channels.values().any(|known| known == channel)
        });
    }

    /// Returns the counts of the link that `circuit` is on. The channel's number is parsed from the
    /// text of the circuit's ID.
    fn load_of_circuit(&self, circuit: &UniqId) -> Option<Arc<LinkLoad>> {
        let text = circuit.display_chan_circ().to_string();
        let channel = number_after(text.split_once('.')?.0, "")?;
        Some(Arc::clone(self.links.lock().by_channel.entry(channel).or_default()))
    }

    /// Returns the numbers of open and of refused circuits on a link; `None` for a link that was
    /// opened only for the directory, or a moment ago.
    pub(crate) fn counts_of_link(&self, link: u64) -> Option<(u64, u64)> {
        let links = self.links.lock();
        let load = links.by_channel.get(links.channels.get(&link)?);
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Some(load.map_or((0, 0), |load| (read(&load.open), read(&load.refused_total))))
    }

    /// Count a circuit as open until the returned value is dropped.
    pub(crate) fn count_open(&self, circuit: &UniqId) -> CountedCircuit {
        CountedCircuit::on(self.load_of_circuit(circuit))
    }

    /// Like [`Self::count_open`], for a circuit on `channel` that arti has no ID for.
    pub(crate) fn count_open_on(&self, channel: &Channel) -> CountedCircuit {
        CountedCircuit::on(self.load_of_channel(channel))
    }

    fn load_of_channel(&self, channel: &Channel) -> Option<Arc<LinkLoad>> {
        Some(Arc::clone(self.links.lock().by_channel.entry(channel_number(channel)?).or_default()))
    }

    /// Whether circuits have to wait for their turn now.
    pub(crate) fn is_rate_limited(&self) -> bool {
        self.turns().is_rate_limited()
    }

    /// Returns how many more clients would soon get a turn.
    pub(crate) fn client_turns_free(&self) -> usize {
        self.turns().client_turns_free()
    }

    /// Takes a turn if one is due now and no request waits for it.
    pub(crate) fn take_spare_turn(&self) -> bool {
        self.turns().take_spare_turn(clock::now())
    }

    /// Reads the state of the links if that is due, and applies the resulting rate limit.
    pub(crate) fn poll_health(&self) {
        self.health.poll_links_if_due();
        // `turns` applies the rate limit as a side effect.
        drop(self.turns());
    }

    /// Record that a circuit was built, which may end the rate limit.
    pub(crate) fn note_built(&self) {
        if self.health.pace().is_some() {
            self.health.poll_links();
            drop(self.turns());
        }
    }

    /// Whether an introduction point or a descriptor upload is waiting for its turn.
    pub(crate) fn has_waiting_point_or_upload(&self) -> bool {
        self.turns().has_waiting_point_or_upload()
    }

    /// Await a circuit build, and record whether it succeeded or was refused. The caller must
    /// already have waited for a turn.
    pub(crate) async fn run_and_record<T>(
        &self,
        circuit: impl Future<Output = Result<T, ArtiError>>,
    ) -> Result<T, CircuitLaunchError> {
        let built = circuit.await;
        match &built {
            Ok(_) => self.note_built(),
            Err(ArtiError::Protocol {
                error: ProtocolError::CircRefused(_), unique_id, ..
            }) => {
                self.note_refused(unique_id.as_ref().and_then(|id| self.load_of_circuit(id)));
            }
            Err(_) => {}
        }
        Ok(built?)
    }

    /// Wait for a turn. An upload also waits until earlier uploads have begun, and a poll until
    /// earlier polls have begun.
    pub(crate) async fn wait_for_turn(&self, purpose: Purpose) -> Result<(), CircuitLaunchError> {
        let spacing = match purpose {
            Purpose::Upload => &self.upload_spacing,
            Purpose::Poll => &self.poll_spacing,
            Purpose::Point => return self.wait_in_queue(purpose, clock::now()).await,
            Purpose::Rendezvous => return self.wait_for_client_turn(clock::now()).await,
        };
        loop {
            let was_rate_limited = self.turns().is_rate_limited();
            self.wait_in_queue(purpose, clock::now()).await?;
            // A busy core ends this sleep late, so circuits begin no faster than the core can build
            // them. Unlike a limit on concurrent builds, the sleep does not slow builds down when
            // the relays are merely far away.
            let _spacing = spacing.lock().await;
            runtime::sleep(Duration::from_millis(limits::DESCRIPTOR_TURNS_APART_MS)).await;
            // If the rate limit has begun during this wait, queue again.
            if was_rate_limited || !self.turns().is_rate_limited() {
                return Ok(());
            }
        }
    }

    /// Wait for the turn of a client whose introduction was received at `arrived`.
    pub(crate) async fn wait_for_client_turn(
        &self,
        arrived: Instant,
    ) -> Result<(), CircuitLaunchError> {
        if rustbalance_link::rtcompat::circuit_builds() >= limits::CIRCUIT_BUILDS_MAX {
            return Err(CircuitLaunchError::Throttled);
        }
        self.wait_in_queue(Purpose::Rendezvous, arrived).await
    }

    /// Wait in the queue of [`Turns`], for a request that was made at `since`. No separate task
    /// grants the turns: each waiting task, when its timer fires, grants all turns that are due,
    /// also those of other requests.
    async fn wait_in_queue(
        &self,
        purpose: Purpose,
        since: Instant,
    ) -> Result<(), CircuitLaunchError> {
        let mut granted = match self.turns().ask(purpose, since, clock::now()) {
            Turn::Now => return Ok(()),
            Turn::Later(granted) => granted,
            Turn::Never => return Err(CircuitLaunchError::Throttled),
        };
        let deadline = purpose.deadline(since);
        loop {
            let next = self.turns().next_turn_at(clock::now());
            let wake = deadline.map_or(next, |deadline| deadline.min(next));
            tokio::select! {
                biased;
                granted = &mut granted => return granted.map_err(|_| CircuitLaunchError::Throttled),
                () = runtime::sleep_until(wake) => {}
            }
            let now = clock::now();
            if deadline.is_some_and(|deadline| deadline <= now) {
                // A turn that arrived at the last moment is used.
                return granted.try_recv().map_err(|_| CircuitLaunchError::Throttled);
            }
            self.turns().grant_due_turns(now);
        }
    }

    /// Set this process's share of the guards' rate limit; `None` gives it the whole limit.
    pub(crate) fn set_share(&self, share: Option<GuardShare>) {
        self.turns().set_share(share, clock::now());
        // The sharing has ended. The other process's circuits are missing from the estimate, so
        // lower it.
        if share.is_none() {
            self.allowance.lock().note_shared();
        }
    }

    /// Update the estimate of how many more circuits the guards would accept now, and return it.
    /// `started` is the total number of circuits started on our links so far.
    pub(crate) fn update_allowance(&self, started: u64) -> u64 {
        let mut allowance = self.allowance.lock();
        allowance.update(started, *self.health.create_limit.read(), clock::now());
        allowance.circuits_left()
    }

    /// Record that the relay of this channel has refused a circuit of the engine.
    pub(crate) fn note_refused_on(&self, channel: &Channel) {
        self.note_refused(self.load_of_channel(channel));
    }

    /// Record that the relay of a link has refused a circuit.
    fn note_refused(&self, link: Option<Arc<LinkLoad>>) {
        self.refused_total.fetch_add(1, Ordering::Relaxed);
        if let Some(link) = link {
            link.refused_total.fetch_add(1, Ordering::Relaxed);
        }
        self.health.poll_links();
    }
}

/// Whether the first relay has refused a circuit.
pub(crate) fn is_refusal(error: &CircuitLaunchError) -> bool {
    let CircuitLaunchError::Circuit(error) = error else { return false };
    matches!(**error, ArtiError::Protocol { error: ProtocolError::CircRefused(_), .. })
}

fn channel_number(channel: &Channel) -> Option<u64> {
    number_after(&channel.unique_id().to_string(), "Chan ")
}

/// Parse the number after `prefix`; `None` if `text` contains anything else.
fn number_after(text: &str, prefix: &str) -> Option<u64> {
    text.strip_prefix(prefix)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::Arc;
    use std::time::Duration;

    use futures::future::{join, join_all};
    use futures::{FutureExt as _, poll};
    use rustbalance_types::clock;

    use super::{CircuitLaunchError, GuardShare, Load, Purpose, number_after};
    use crate::health::StackHealth;
    use crate::limits;

    fn new_load() -> Load {
        Load::new(Arc::new(StackHealth::new(0, 2, true, Arc::default())), None)
    }

    #[test]
    fn the_numbers_of_channels_are_read_as_arti_writes_them() {
        assert_eq!(number_after("Chan 17", "Chan "), Some(17));
        assert_eq!(number_after("17", ""), Some(17));
        assert_eq!(number_after("Circ 17", "Chan "), None);
    }

    #[tokio::test]
    async fn uploads_and_polls_begin_one_after_another_and_hold_up_nothing_else() {
        let load = new_load();
        let begin = async |purpose| {
            load.wait_for_turn(purpose).await.expect("no relay refuses");
            clock::now()
        };
        let ten = |purpose| join_all([purpose; 10].map(begin));
        let mut all = pin!(join(ten(Purpose::Poll), ten(Purpose::Upload)));
        assert!(poll!(&mut all).is_pending());
        for purpose in [Purpose::Point, Purpose::Rendezvous] {
            assert!(
                matches!(load.wait_for_turn(purpose).now_or_never(), Some(Ok(()))),
                "{purpose:?}"
            );
        }
        let (polls, uploads) = all.await;
        assert!(uploads[0] < polls[9], "uploads do not wait for the polls");
        let apart = Duration::from_millis(limits::DESCRIPTOR_TURNS_APART_MS);
        for begun in [polls, uploads] {
            assert!(begun.windows(2).all(|pair| pair[1] >= pair[0] + apart), "{begun:?}");
        }
    }

    #[tokio::test]
    async fn an_upload_that_has_not_begun_keeps_to_the_share_of_an_upgrade() {
        let load = new_load();
        let mut upload = pin!(load.wait_for_turn(Purpose::Upload));
        assert!(poll!(&mut upload).is_pending());
        let shared = clock::now();
        load.set_share(Some(GuardShare::Old(0)));
        upload.await.expect("the upload gets a turn");
        assert!(clock::since(shared) >= Duration::from_millis(limits::SHARE_PAUSE_MS_OLD));
    }

    #[tokio::test]
    async fn under_a_rate_limit_clients_that_have_left_get_no_turn() {
        let load = new_load();
        let patience = Duration::from_millis(limits::REFUSED_WAIT_MS_MAX);
        let long_ago = clock::now().checked_sub(patience).expect("the machine runs for longer");
        assert_eq!(load.client_turns_free(), usize::MAX);
        load.wait_for_client_turn(long_ago).await.expect("circuits are not rationed");
        load.set_share(Some(GuardShare::Old(1)));
        assert!(matches!(
            load.wait_for_client_turn(long_ago).await,
            Err(CircuitLaunchError::Throttled)
        ));
        load.wait_for_turn(Purpose::Rendezvous).await.expect("the first waits for nothing");
        assert_eq!(load.client_turns_free(), 1);
        let mut waiting = pin!(load.wait_for_turn(Purpose::Rendezvous));
        assert!(poll!(&mut waiting).is_pending());
        assert_eq!(load.client_turns_free(), 0);
        // A point has its turn before the waiting client.
        load.wait_for_turn(Purpose::Point).await.expect("a point waits for one pause");
        assert!(!matches!(poll!(&mut waiting), std::task::Poll::Ready(Ok(()))), "it came first");
    }
}
