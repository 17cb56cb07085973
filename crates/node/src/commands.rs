//! Carries out each [`AdminCommand`], on the control core: for the admin socket, the dashboard, the
//! control port and the async methods of `Running`. A method of `Running` that is not async makes
//! the same call as its command's arm here, on the caller's thread.
//!
//! While the old process of an upgrade still serves clients, the commands about those clients are
//! forwarded to it.

mod descriptors;
mod probes;
pub(crate) mod reload_queue;
mod services;
#[cfg(feature = "cluster")]
mod tickets;
pub(crate) mod traffic;
mod vault;

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use rustbalance_admin::{
    AdminCommand, AdminError, AdminErrorKind, Administered, ClientsAnswer, ClientsCommand,
    ClusterAnswer, ClusterCommand, ProcessTotals,
};
use rustbalance_status::hsdirs::PublishedStatus;
use rustbalance_status::{EventStatus, FullStatus};
use rustbalance_types::clock::rfc3339;
use rustbalance_types::log_book::{Entry, LevelRefused};

use self::probes::ProbeQueue;
use self::traffic::TrafficCommands;
use self::traffic::VerdictIssuer::Operator;
use crate::commands::reload_queue::{ReloadQueue, request_reload};
use crate::keys::vault::on_own_thread;
use crate::lifecycle::context::ProcessContext;
use crate::lifecycle::upgrade::{OldProcess, send_clients};
use crate::run_command::ChangeKind;
use crate::services::clients;
use crate::status::full_status;
use crate::traffic::circuits;
use crate::wiring::Components;

/// Carries out the commands to this process.
pub(crate) struct CommandRunner {
    process: Arc<ProcessContext>,
    pub(crate) traffic: Arc<TrafficCommands>,
    probes: ProbeQueue,
    reloads: ReloadQueue,
}

impl Administered for CommandRunner {
    fn status(&self) -> FullStatus {
        let mut status = full_status(&self.process.components);
        status.old_process = self.traffic.running_old_process().is_some();
        status
    }

    fn totals(&self) -> ProcessTotals {
        let Components { recent, registry, .. } = &self.process.components;
        ProcessTotals { process: recent.visits().totals, services: registry.totals_by_address() }
    }

    fn descriptors(&self) -> Vec<PublishedStatus> {
        descriptors::published(&self.process.components.registry)
    }

    fn events(&self, after: u64) -> Vec<EventStatus> {
        let entries = self.process.log_book.as_ref().map(|log| log.entries(after));
        entries.unwrap_or_default().iter().map(|entry| event(entry)).collect()
    }

    fn run(&self, command: AdminCommand) -> BoxFuture<'_, ()> {
        self.dispatch(command).boxed()
    }
}

impl CommandRunner {
    pub(crate) fn new(
        process: &Arc<ProcessContext>,
        old_process: Option<&Arc<OldProcess>>,
        reloads: ReloadQueue,
    ) -> CommandRunner {
        let probes = ProbeQueue::default();
        let traffic = Arc::new(TrafficCommands::new(process, old_process));
        CommandRunner { process: Arc::clone(process), traffic, probes, reloads }
    }

    /// Makes the requested probes, for as long as the future is polled. Call it once.
    pub(crate) async fn run_probes(&self) {
        self.probes.run(&self.process.components).await;
    }

    /// Whether the program has a configuration file to read again.
    pub(crate) fn can_reload(&self) -> bool {
        self.reloads.is_some()
    }

    async fn dispatch(&self, command: AdminCommand) {
        let Components { registry, recorder, turbo, hydra, added, vault, cluster, .. } =
            &self.process.components;
        let traffic = &self.traffic;
        match command {
            AdminCommand::Reload((), reply) => reply.send(request_reload(&self.reloads).await),
            AdminCommand::LogLevel(directives, reply) => reply.send(self.log_level(directives)),
            AdminCommand::Verify(service, reply) => {
                reply.send(Ok(descriptors::verify(registry, service).await))
            }
            AdminCommand::Probe(request, reply) => reply.send(self.probes.request(request).await),
            AdminCommand::Turbo(command, reply) => reply.send(turbo.command(command)),
            AdminCommand::Swap(request, reply) => reply.send(hydra.swap(registry, &request)),
            AdminCommand::Backend(request, reply) => {
                reply.send(blocking(traffic, |traffic| traffic.backend(request)).await);
            }
            AdminCommand::Admission(request, reply) => {
                reply.send(blocking(traffic, |traffic| traffic.admission(request)).await);
            }
            AdminCommand::ListCircuits(count, reply) => {
                reply.send(Ok(circuits::busiest(registry, count.into())))
            }
            AdminCommand::SetVerdict(request, reply) => {
                let set =
                    traffic.without_stall(move |traffic| traffic.set_verdict(request, Operator));
                reply.send(set.await);
            }
            AdminCommand::CloseCircuit(circuit, reply) => {
                reply.send(traffic.close_circuit(circuit).await)
            }
            AdminCommand::Clients(command, reply) => reply.send(self.clients(command).await),
            AdminCommand::AddService(request, reply) => {
                reply.send(blocking(added, |added| services::add(added, request)).await);
            }
            AdminCommand::RemoveService(service, reply) => {
                reply.send(blocking(added, move |added| added.remove(&service)).await);
            }
            AdminCommand::ListServices((), reply) => reply.send(Ok(services::list(added))),
            AdminCommand::Seal(passphrase, reply) => {
                let recorder = Arc::clone(recorder);
                let seal = move |vault: &_| vault::seal(vault, &recorder, passphrase);
                reply.send(blocking(vault, seal).await);
            }
            AdminCommand::Vault(command, reply) => {
                reply.send(blocking(vault, |vault| vault::command(vault, command)).await);
            }
            AdminCommand::Cluster(command, reply) => reply.send(self.cluster(command).await),
            AdminCommand::ClusterVault(command, reply) => {
                reply.send(cluster.command_vault(command).await)
            }
        }
    }

    fn log_level(&self, directives: Option<String>) -> Result<String, AdminError> {
        let log = self.process.log_book.as_ref().ok_or(LevelRefused::NoLogBook)?;
        if let Some(directives) = directives {
            log.set_level(&directives)?;
        }
        Ok(log.level())
    }

    async fn cluster(&self, command: ClusterCommand) -> Result<ClusterAnswer, AdminError> {
        #[cfg(feature = "cluster")]
        return tickets::command(&self.process.components, command).await;
        #[cfg(not(feature = "cluster"))]
        self.process.components.cluster.command(command).await
    }

    /// Lists, adds or removes authorized clients. A removal succeeds once it has reached the old
    /// process of an upgrade, and the disks of all nodes that answer.
    async fn clients(&self, command: ClientsCommand) -> Result<ClientsAnswer, AdminError> {
        let Components { registry, change_lock, cluster, .. } = &self.process.components;
        let removed = match &command {
            ClientsCommand::Remove { name, .. } => Some(name.clone()),
            _ => None,
        };
        let change_lock = Arc::clone(change_lock);
        let work = blocking(registry, move |registry| {
            let _one_at_a_time = change_lock.begin_change(ChangeKind::Clients)?;
            clients::command(registry, &command)
        });
        let mut answer = work.await?;
        let Some(name) = removed else { return Ok(answer) };
        if let Some(old_process) = self.traffic.running_old_process() {
            send_clients(old_process, registry, &answer.onion).await.map_err(|error| {
                let text = format!(
                    "the client is removed in this process, but {error}; it can serve the client \
                     until it ends, which two SIGTERMs make it do at once"
                );
                AdminError::new(AdminErrorKind::Key, text)
            })?;
        }
        let confirmed = cluster.confirm_removal(answer.onion.clone(), name);
        answer.warnings.extend(confirmed.await?);
        let generations = registry.generations(&answer.onion);
        if generations.iter().any(|shared| !shared.service.clients.are_stored()) {
            let text = format!(
                "the client is removed, but that is NOT STORED on this machine, which keeps \
                 trying: {}",
                answer.warnings.join("; ")
            );
            return Err(AdminError::new(AdminErrorKind::Key, text));
        }
        Ok(answer)
    }
}

/// Runs `work` on a thread of its own, so that the control core does not wait for a disk or a lock.
pub(crate) async fn blocking<C: Send + Sync + 'static, T: Send + 'static>(
    component: &Arc<C>,
    work: impl FnOnce(&C) -> Result<T, AdminError> + Send + 'static,
) -> Result<T, AdminError> {
    let component = Arc::clone(component);
    let done = on_own_thread(move || work(&component)).await;
    done.map_err(|error| AdminError::new(AdminErrorKind::Other, error))?
}

/// Convert a log entry to an event for the admin socket.
fn event(entry: &Entry) -> EventStatus {
    EventStatus {
        number: entry.number,
        at: rfc3339(entry.at),
        level: entry.level.as_str().to_lowercase(),
        service: entry.service.clone(),
        text: entry.text.clone(),
    }
}
