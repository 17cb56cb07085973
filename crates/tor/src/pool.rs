//! The circuit pool of one core, made by `TorStack::circuit_pool`. It wraps arti's pool, and makes
//! each build wait for two things. The first is a *turn*: the permission to start one circuit under
//! the stack's rate limit ([`crate::load`]). The second is a reachable guard ([`crate::guards`]).

use std::pin::Pin;
use std::sync::Arc;
use std::time::Instant;

use rustbalance_link::CoreRuntime;
use rustbalance_types::sync::RwLock;
use tor_circmgr::hspool::HsCircPool;
use tor_netdir::NetDirProvider;
use tor_proto::circuit::UniqId;
use tor_rtcompat::scheduler::TaskHandle;

use crate::engine::{CoreEngine, PathPlanner};
use crate::guards::GuardSupervisor;
use crate::load::{CircuitLaunchError, CountedCircuit, Load};
use crate::turns::Purpose;
use crate::window_cap::RelayQueues;

/// Builds the circuits of one core.
#[derive(Clone)]
pub struct CircuitPool {
    pub(crate) pool: Arc<HsCircPool<CoreRuntime>>,
    pub(crate) directory: Arc<dyn NetDirProvider>,
    pub(crate) guards: Arc<GuardSupervisor>,
    /// The stack's circuit counts and its rate limit.
    pub(crate) load: Arc<Load>,
    pub(crate) allows_local_addrs: bool,
    /// Whether the operator has set `cc_cwnd_max`.
    pub(crate) has_window_override: bool,
    /// The limits of relays' queues in the current consensus.
    pub(crate) relay_queues: Arc<RwLock<RelayQueues>>,
    /// The core's own circuit engine; `None` if arti carries this core's circuits.
    pub(crate) engine: Option<CoreEngine>,
    /// Chooses the paths of the core's circuits; `None` if arti chooses them.
    pub(crate) planner: Option<Arc<PathPlanner>>,
    /// The handles of the pool's background tasks. Dropping them would stop the tasks.
    pub(crate) _tasks: Arc<Vec<TaskHandle>>,
    /// The wrapper around the directory that the pool's background tasks get. The tasks end when it
    /// is dropped.
    pub(crate) _task_directory: Arc<dyn NetDirProvider>,
}

impl CircuitPool {
    /// Returns arti's pool. It is used by [`crate::circuits`], and for rendezvous circuits that run
    /// on arti.
    pub fn circuits(&self) -> &Arc<HsCircPool<CoreRuntime>> {
        &self.pool
    }

    /// Wait for a turn, and then run `circuit`, a future of arti that builds a circuit. The wait
    /// applies while a guard refuses circuits, or while another process has a link to the guard.
    ///
    /// The future is boxed because arti's build futures are large. Unboxed, it would take that
    /// memory for the whole life of the calling task.
    ///
    /// # Errors
    /// [`CircuitLaunchError`].
    pub async fn launch<T>(
        &self,
        purpose: Purpose,
        circuit: Pin<Box<impl Future<Output = tor_circmgr::Result<T>>>>,
    ) -> Result<T, CircuitLaunchError> {
        self.turn(purpose).await?;
        self.build(circuit).await
    }

    /// Wait for a turn, the permission to call [`Self::build`] once. Use these two functions
    /// instead of [`Self::launch`] if a timeout must cover the build but not the wait.
    ///
    /// # Errors
    /// [`CircuitLaunchError`].
    pub async fn turn(&self, purpose: Purpose) -> Result<(), CircuitLaunchError> {
        self.load.wait_for_turn(purpose).await
    }

    /// Like [`Self::turn`], for the rendezvous circuit of a client whose introduction was received
    /// at `arrived`. While circuits are rate-limited the newest client is served first, and a
    /// client that has probably given up gets no turn.
    ///
    /// # Errors
    /// [`CircuitLaunchError`].
    pub async fn client_turn(&self, arrived: Instant) -> Result<(), CircuitLaunchError> {
        self.load.wait_for_client_turn(arrived).await
    }

    /// Returns how many more clients would soon get a turn from [`Self::client_turn`].
    pub fn client_turns_free(&self) -> usize {
        self.load.client_turns_free()
    }

    /// Build a circuit, after [`Self::turn`] has returned. [`Self::launch`] explains why the future
    /// is boxed.
    ///
    /// # Errors
    /// [`CircuitLaunchError`].
    pub async fn build<T>(
        &self,
        circuit: Pin<Box<impl Future<Output = tor_circmgr::Result<T>>>>,
    ) -> Result<T, CircuitLaunchError> {
        let built = self.guards.run_build(self.load.run_and_record(circuit)).await;
        // `Throttled` means that no build was started; here, because no guard could be used.
        built.unwrap_or(Err(CircuitLaunchError::Throttled))
    }

    /// Wait until a guard is reachable again: a request that has failed for lack of a guard can
    /// then be retried at once.
    pub async fn guard_is_back(&self) {
        self.guards.wait_for_guard().await;
    }

    /// Whether a circuit that closed at `at` may have been lost with a guard's link.
    pub fn has_lost_link_around(&self, at: Instant) -> bool {
        self.guards.has_lost_link_around(at)
    }

    /// Count a circuit as open until the returned value is dropped.
    pub fn count_open(&self, circuit: &UniqId) -> CountedCircuit {
        self.load.count_open(circuit)
    }

    /// Whether `[arti.address_filter] allow_local_addrs` is set, as on a private network.
    pub fn allows_local_addrs(&self) -> bool {
        self.allows_local_addrs
    }

    /// The network's directory.
    pub fn directory(&self) -> &Arc<dyn NetDirProvider> {
        &self.directory
    }
}
