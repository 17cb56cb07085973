//! Makes the probes that the admin socket asks for, on the control core. A probe uses the first Tor
//! stack, and so the process's own links, guards and vanguards. So it visits only the process's own
//! services: a foreign one could have this process build circuits to relays of its choice.
//!
//! ```text
//!   a connection's task --- ProbeJob ---> ProbeQueue::run
//!                       <-- its report --
//! ```
//!
//! A probe's future is not `Send`, so it cannot run in the task of its connection.

use futures::future::LocalBoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use rustbalance_admin::{AdminError, AdminErrorKind, ProbeCommand};
use rustbalance_onion::probe::{self, ProbeOptions, ProbeReport, ProbeTarget};
use rustbalance_types::clock;
use rustbalance_types::secret::SecretBytes;
use rustbalance_types::sync::Mutex;
use tokio::sync::{mpsc, oneshot};

use crate::limits;
use crate::wiring::Components;

/// Why an address is not probed that the process does not serve.
const FOREIGN: &str = "this process does not serve that address, and keeps its guards from \
    foreign services; probe it from another machine, or with --standalone, which shows this \
    machine to further guards";

/// A request for a probe.
struct ProbeJob {
    target: ProbeTarget,
    client_key: Option<SecretBytes<32>>,
    reply: oneshot::Sender<Result<ProbeReport, AdminError>>,
}

/// The requests for probes. [`ProbeQueue::run`] sets the sender, and the connections use it.
#[derive(Default)]
pub(super) struct ProbeQueue(Mutex<Option<mpsc::Sender<ProbeJob>>>);

impl ProbeQueue {
    /// Queues a probe, and waits for its report.
    pub(super) async fn request(&self, request: ProbeCommand) -> Result<ProbeReport, AdminError> {
        let ProbeCommand { target, client_key } = request;
        let target = serde_json::from_value(target)
            .map_err(|error| AdminError::new(AdminErrorKind::Invalid, error))?;
        let (reply, answer) = oneshot::channel();
        let job = ProbeJob { target, client_key, reply };
        if let Some(jobs) = &*self.0.lock() {
            // A job that is dropped closes `reply`, and so is refused below.
            let _ = jobs.try_send(job);
        }
        answer
            .await
            .map_err(|_| AdminError::new(AdminErrorKind::Busy, "this process makes no probe now"))?
    }

    /// Makes the requested probes, for as long as the future is polled.
    pub(super) async fn run(&self, components: &Components) {
        // Each connection has at most one job.
        let (sender, mut jobs) = mpsc::channel::<ProbeJob>(limits::ADMIN_CONNECTIONS_MAX);
        *self.0.lock() = Some(sender);
        let mut running: FuturesUnordered<LocalBoxFuture<'_, ()>> = FuturesUnordered::new();
        loop {
            let job = tokio::select! {
                Some(job) = jobs.recv() => job,
                Some(()) = running.next() => continue,
                else => return,
            };
            let onion = job.target.address.onion.to_string();
            let refusal = if components.registry.generations(&onion).is_empty() {
                AdminError::new(AdminErrorKind::NotFound, FOREIGN)
            } else if running.len() >= limits::ADMIN_PROBES_MAX {
                let text = format!("{} probes are running; try again later", running.len());
                AdminError::new(AdminErrorKind::NotYet, text)
            } else {
                running.push(answer(components, job).boxed_local());
                continue;
            };
            // The connection may have ended.
            let _ = job.reply.send(Err(refusal));
        }
    }
}

/// Makes one probe, and sends its report.
async fn answer(components: &Components, job: ProbeJob) {
    let ProbeJob { target, client_key, reply } = job;
    let report = visit(components, &target, client_key).boxed_local().await;
    // The connection may have ended.
    let _ = reply.send(Ok(report));
}

async fn visit(
    components: &Components,
    target: &ProbeTarget,
    client_key: Option<SecretBytes<32>>,
) -> ProbeReport {
    let began = clock::now();
    let Some(stack) = components.stacks.get(0) else {
        let cause = components.bootstrap.waiting_for();
        let cause = cause.unwrap_or_else(|| "the process has no Tor directory".to_owned());
        return probe::without_directory(target, began, cause);
    };
    let pool = match stack.circuit_pool() {
        Ok(pool) => pool,
        Err(error) => return probe::without_directory(target, began, error.to_string()),
    };
    // This process holds keys, so it compiles no puzzle from the network to machine code.
    let options = ProbeOptions { client_key, may_compile: false, began };
    probe::run(&pool, target, options).boxed_local().await
}
