//! Sends one request to one HSDir, over a circuit that carries nothing else. `rustbalance_onion`
//! uploads and downloads descriptors this way.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustbalance_link::CoreRuntime;
use rustbalance_runtime as runtime;
use tor_circmgr::{ClientOnionServiceDirTunnel, ServiceOnionServiceDirTunnel};
use tor_dirclient::request::Requestable;
use tor_dirclient::{DirResponse, SourceInfo, send_request};
use tor_guardmgr::vanguards::VanguardMgrError;
use tor_linkspec::OwnedCircTarget;
use tor_netdir::Timeliness;
use tor_proto::ClientTunnel;
use tor_proto::client::stream::DataStream;

use crate::attempts::{CircuitAttempts, LAST_HOP_TIME};
use crate::engine::PathPlanner;
use crate::limits;
use crate::load::{CircuitLaunchError, is_refusal};
use crate::stack::CircuitPool;
use crate::turns::Purpose;

/// The kind of circuit that carries a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirCircuit {
    /// A service-side circuit, for uploads. It cannot carry a download: tor-proto closes it after
    /// more than a few incoming cells (`n_incoming_cells_permitted`).
    Service,
    /// A client-side circuit, for downloads.
    Client,
}

/// Why a request to an HSDir has failed.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// There is no usable network directory (consensus) to build a circuit with.
    #[error("no usable directory: {0}")]
    Directory(#[source] tor_netdir::Error),
    /// No circuit to the HSDir could be built.
    #[error("cannot reach the HSDir: {0}")]
    Circuit(#[from] CircuitLaunchError),
    /// The circuit closed before the request was sent.
    #[error("the request failed: {0}")]
    Closed(#[source] tor_proto::Error),
    /// The request was sent, and the exchange failed.
    #[error("the request failed: {0}")]
    Failed(#[source] Box<tor_dirclient::Error>),
    /// The HSDir's answer is invalid.
    #[error("the request failed: {0}")]
    Answer(#[source] Box<tor_dirclient::RequestFailedError>),
    /// The request timed out.
    #[error("no answer in time")]
    Timeout {
        /// Whether the request had been sent.
        sent: bool,
    },
}

impl RequestError {
    /// Whether the HSDir may have received the request.
    pub fn was_sent(&self) -> bool {
        matches!(self, RequestError::Failed(_) | RequestError::Timeout { sent: true })
    }

    /// Whether arti had not chosen its vanguards yet, as just after the first directory has come.
    /// No circuit was begun.
    pub fn lacks_vanguards(&self) -> bool {
        let RequestError::Circuit(CircuitLaunchError::Circuit(error)) = self else { return false };
        matches!(
            **error,
            tor_circmgr::Error::VanguardMgrInit(VanguardMgrError::BootstrapRequired { .. })
        )
    }
}

/// A built circuit of either kind; arti's word for it is *tunnel*.
pub(super) enum Tunnel {
    Service(ServiceOnionServiceDirTunnel),
    Client(ClientOnionServiceDirTunnel),
}

impl AsRef<ClientTunnel> for Tunnel {
    fn as_ref(&self) -> &ClientTunnel {
        match self {
            Tunnel::Service(tunnel) => tunnel.as_ref(),
            Tunnel::Client(tunnel) => tunnel.as_ref(),
        }
    }
}

impl Tunnel {
    /// Open a directory stream (BEGIN_DIR) to the HSDir.
    async fn begin_dir_stream(&self) -> Result<DataStream, CircuitLaunchError> {
        Ok(match self {
            Tunnel::Service(tunnel) => tunnel.begin_dir_stream().await?,
            Tunnel::Client(tunnel) => tunnel.begin_dir_stream().await?,
        })
    }
}

impl CircuitPool {
    /// Send `request` to `hsdir` once, and wait for the answer. The caller must first await
    /// [`Self::turn`], which waits until the rate limit allows a new circuit.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn ask_hsdir<R: Requestable>(
        &self,
        hsdir: OwnedCircTarget,
        circuit: DirCircuit,
        request: &R,
    ) -> Result<DirResponse, RequestError> {
        let time_limit = Duration::from_millis(limits::UPLOAD_ATTEMPT_MS_MAX);
        let sent = AtomicBool::new(false);
        let exchange = self.ask_without_timeout(hsdir, circuit, request, &sent);
        match runtime::timeout(time_limit, exchange).await {
            Ok(result) => result,
            Err(_) => Err(RequestError::Timeout { sent: sent.load(Ordering::Relaxed) }),
        }
    }

    /// [`Self::ask_hsdir`] without its timeout. Sets `sent` once the HSDir may have the request.
    async fn ask_without_timeout<R: Requestable>(
        &self,
        hsdir: OwnedCircTarget,
        circuit: DirCircuit,
        request: &R,
        sent: &AtomicBool,
    ) -> Result<DirResponse, RequestError> {
        let netdir = self.directory().netdir(Timeliness::Timely);
        let netdir = netdir.map_err(RequestError::Directory)?;
        let circuits = self.circuits();
        let tunnel = match (&self.planner, circuit) {
            (Some(planner), _) => Box::pin(self.planned_tunnel(planner, &hsdir, circuit)).await?,
            (None, DirCircuit::Service) => {
                let tunnel = circuits.get_or_launch_svc_dir(&netdir, hsdir);
                Tunnel::Service(self.build(Box::pin(tunnel)).await?)
            }
            (None, DirCircuit::Client) => {
                let tunnel = circuits.get_or_launch_client_dir(&netdir, hsdir);
                Tunnel::Client(self.build(Box::pin(tunnel)).await?)
            }
        };
        // The circuit counts towards its link's load until `_counted` is dropped.
        let _counted = self.count_open(&tunnel.as_ref().unique_id());
        drop(netdir);
        let source = SourceInfo::from_tunnel(&tunnel).map_err(RequestError::Closed)?;
        let mut stream = tunnel.begin_dir_stream().await?;
        sent.store(true, Ordering::Relaxed);
        send_request(&CoreRuntime, request, &mut stream, source)
            .await
            .map_err(|error| RequestError::Failed(Box::new(error)))
    }

    /// Builds a circuit to `hsdir` on a path of the planner's choice. A second attempt begins if
    /// the first fails or is late, so a relay that hangs delays a request only by seconds.
    pub(super) async fn planned_tunnel(
        &self,
        planner: &PathPlanner,
        hsdir: &OwnedCircTarget,
        circuit: DirCircuit,
    ) -> Result<Tunnel, CircuitLaunchError> {
        let is_upload = circuit == DirCircuit::Service;
        let purpose = if is_upload { Purpose::Upload } else { Purpose::Poll };
        // The caller has waited for the first turn.
        let has_turn = &AtomicBool::new(true);
        let attempts = CircuitAttempts {
            retries: 1,
            late_after: self.guards.health.late_after() + LAST_HOP_TIME,
            wait_for_rate_limit: || async move {
                if has_turn.swap(false, Ordering::Relaxed) {
                    Ok(())
                } else {
                    self.turn(purpose).await
                }
            },
            build: |_| planner.tunnel_to(hsdir, is_upload),
            is_before_point: is_refusal,
        };
        let tunnel = attempts.first_built().await?;
        Ok(if is_upload { Tunnel::Service(tunnel.into()) } else { Tunnel::Client(tunnel.into()) })
    }
}
