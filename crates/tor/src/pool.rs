//! The circuit pool of one core, made by `TorStack::circuit_pool`. It wraps arti's pool: a build
//! first waits for the stack's rate limit ([`crate::load`]) and for a reachable guard
//! ([`crate::guards`]).

use std::pin::Pin;
use std::sync::Arc;
use std::time::Instant;

use rustbalance_link::CoreRuntime;
use tor_circmgr::hspool::HsCircPool;
use tor_netdir::NetDirProvider;
use tor_proto::circuit::UniqId;
use tor_rtcompat::scheduler::TaskHandle;

use crate::direct::DirectLinks;
use crate::engine::CoreEngine;
use crate::guards::{GuardSupervisor, PoolTaskDirectory};
use crate::load::{CircuitLaunchError, CountedCircuit, Load};
use crate::turns::Purpose;

/// Circuits for one core.
#[derive(Clone)]
pub struct CircuitPool {
    pub(crate) pool: Arc<HsCircPool<CoreRuntime>>,
    pub(crate) directory: Arc<dyn NetDirProvider>,
    pub(crate) guards: Arc<GuardSupervisor>,
    /// The stack's circuit counts and its rate limit.
    pub(crate) load: Arc<Load>,
    pub(crate) allows_local_addrs: bool,
    /// The core's circuit engine, if clients' circuits run on it.
    pub(crate) engine: Option<CoreEngine>,
    /// The stack's direct links, in single onion mode.
    pub(crate) direct: Option<Arc<DirectLinks>>,
    /// Schedules of the pool's tasks.
    pub(crate) _tasks: Arc<Vec<TaskHandle>>,
    /// The view of the network's directory that the pool's tasks get. They end when it is dropped.
    pub(crate) task_directory: Arc<PoolTaskDirectory>,
}

impl CircuitPool {
    /// arti's pool: for [`crate::circuits`], and for rendezvous circuits that run on arti.
    pub fn circuits(&self) -> &Arc<HsCircPool<CoreRuntime>> {
        &self.pool
    }

    /// Build a circuit. While a guard refuses circuits or another process has a link to it, first
    /// wait for a turn. The future is boxed because arti's build futures are large, and the calling
    /// task outlives the build.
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

    /// Wait for a turn, the permission to call [`Self::build`] once. For callers whose timeout must
    /// not include this wait.
    ///
    /// # Errors
    /// [`CircuitLaunchError`].
    pub async fn turn(&self, purpose: Purpose) -> Result<(), CircuitLaunchError> {
        self.load.turn(purpose).await
    }

    /// [`Self::turn`] for a client whose introduction was received at `arrived`. While circuits are
    /// rate-limited the newest client is first, and a client that has probably given up gets no
    /// turn.
    ///
    /// # Errors
    /// [`CircuitLaunchError`].
    pub async fn client_turn(&self, arrived: Instant) -> Result<(), CircuitLaunchError> {
        self.load.client_turn(arrived).await
    }

    /// Returns how many more clients would soon get a turn from [`Self::client_turn`].
    #[doc(hidden)]
    pub fn client_turns_free(&self) -> usize {
        self.load.client_turns_free()
    }

    /// Build a circuit after [`Self::turn`]. [`Self::launch`] explains the box.
    ///
    /// # Errors
    /// [`CircuitLaunchError`].
    pub async fn build<T>(
        &self,
        circuit: Pin<Box<impl Future<Output = tor_circmgr::Result<T>>>>,
    ) -> Result<T, CircuitLaunchError> {
        let built = self.guards.run_build(self.load.build(circuit)).await;
        built.unwrap_or(Err(CircuitLaunchError::Braked))
    }

    /// Wait until a guard is reachable again: a request that has failed for lack of a guard can
    /// then be retried at once.
    #[doc(hidden)]
    pub async fn guard_is_back(&self) {
        self.guards.wait_for_guard().await;
    }

    /// Whether a circuit that closed at `at` may have been lost with a guard's link.
    #[doc(hidden)]
    pub fn has_lost_link_around(&self, at: Instant) -> bool {
        self.guards.has_lost_link_around(at)
    }

    /// Count a circuit as open until the returned value is dropped.
    pub fn count_open(&self, circuit: &UniqId) -> CountedCircuit {
        self.load.open(circuit)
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
