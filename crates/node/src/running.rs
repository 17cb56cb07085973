//! The handle with which the binary or an embedding program controls the running services.

pub mod binary;
mod clients;
mod cluster;
mod keys;
pub(crate) mod test_client;

use std::fmt;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use futures::FutureExt as _;
use rustbalance_admin::traffic::AdmissionRequest;
use rustbalance_admin::{AdminCommand, Responder, TurboCommand, VerdictRequest};
use rustbalance_config::{FullConfig, restart};
use rustbalance_proxy::config::{PortConfig, Verdict};
use rustbalance_runtime as runtime;
use rustbalance_status::{AdmissionLimits, FullStatus, TurboStatus};
use rustbalance_types::stream::CircuitId;
use rustbalance_types::sync::Mutex;
use tokio::sync::watch;

use crate::commands::reload_queue::ReloadQueue;
use crate::commands::traffic::{TrafficCommands, VerdictIssuer};
use crate::control_core::ControlCore;
use crate::control_core::calls::{self, CallSender};
use crate::error::Error;
use crate::events::Events;
use crate::lifecycle::Lifecycle;
use crate::lifecycle::context::ProcessContext;
use crate::lifecycle::machine::LifecycleMachine;
use crate::lifecycle::reload::Changes;
use crate::lifecycle::start::{StartError, start_data_cores};
use crate::lifecycle::upgrade::Predecessor;
use crate::limits;
use crate::notice::Notice;
use crate::progress::Progress;
use crate::services::added::{AddedService, NewService};
use crate::status::full_status;
use crate::wiring::Components;

/// The handle to the services that [`crate::Launch::spawn`] has started.
///
/// A clone is cheap and controls the same services, so the handle can be an axum router's state.
/// Its methods can be called from any thread. To end without cutting streams, call
/// [`Running::drain`], await [`Running::ended`], and call [`Running::join`]. Dropping the last
/// clone stops the services at once.
///
/// # Blocking
/// A method that may wait for a disk, a reload or another process is async, or says "Blocks". In
/// async code, call the latter through `tokio::task::spawn_blocking`. Dropping the last clone
/// blocks too, until the threads have ended; after [`Running::ended`] they have.
#[derive(Clone)]
pub struct Running {
    /// Comes first, so that the last clone stops the threads before it drops the components.
    control: Arc<ControlThread>,
    pub(crate) components: Arc<Components>,
    pub(crate) calls: CallSender,
    traffic: Arc<TrafficCommands>,
}

/// Stops the control core when it is dropped.
struct ControlThread {
    progress: watch::Receiver<Progress>,
    lifecycle: Lifecycle,
    /// The configuration at the start.
    started_with: Arc<FullConfig>,
    /// The thread ends only after the threads of the data cores.
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Running {
    /// Start the threads of a prepared process. `predecessor` is the old process of an upgrade.
    pub(crate) fn spawn(
        process: ProcessContext,
        predecessor: Option<Predecessor>,
        reloads: ReloadQueue,
    ) -> Result<Running, StartError> {
        start_data_cores(&process)?;
        let progress = process.progress.subscribe();
        let lifecycle = process.lifecycle.clone();
        let started_with = Arc::clone(&process.config);
        let components = Arc::new(process.components.clone());
        let (calls, receiver) = calls::queue();
        let spawned = ControlCore::spawn(process, predecessor, reloads, receiver);
        let (thread, traffic) = spawned.map_err(StartError::Thread)?;
        let thread = Mutex::new(Some(thread));
        let control = Arc::new(ControlThread { progress, lifecycle, started_with, thread });
        Ok(Running { control, components, calls, traffic })
    }

    /// A receiver of the current [`Progress`]. Its `changed` and `wait_for` await the next update.
    pub fn progress(&self) -> watch::Receiver<Progress> {
        self.control.progress.clone()
    }

    /// The onion addresses of the services, with `.onion`, in the order of [`Running::services`].
    pub fn onions(&self) -> Vec<String> {
        // The progress lags behind the registry, so an event can announce a service that it lacks.
        let services = self.components.registry.configured();
        if services.is_empty() {
            // Services that end with the process may leave the registry, and stay in the progress.
            return self.control.progress.borrow().onions.clone();
        }
        services.iter().map(|service| service.onion.clone()).collect()
    }

    /// Wait until every service is published, and return `true`. Returns `false` if the start has
    /// failed or was stopped. There is no time limit: without a network this keeps waiting, and
    /// [`Progress::text`] says why.
    pub async fn ready(&self) -> bool {
        let mut progress = self.control.progress.clone();
        let outcome = progress.wait_for(|state| state.ready || state.ended.is_some()).await;
        outcome.is_ok_and(|state| state.ended.is_none())
    }

    /// Wait until all services have ended, for any reason; [`Progress::ended`] has the
    /// reason. The future does not borrow `self`, so it can serve as a server's shutdown signal.
    pub fn ended(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut progress = self.control.progress.clone();
        async move {
            // A closed channel also means that the control core has ended.
            let _ = progress.wait_for(|state| state.ended.is_some()).await;
        }
    }

    /// A snapshot of all states and counters, as `rustbalance status --json` prints it.
    /// Blocks while it reads `/proc`, and asks the disk for its free space.
    pub fn full_status(&self) -> FullStatus {
        let mut status = full_status(&self.components);
        status.old_process = self.traffic.running_old_process().is_some();
        status
    }

    /// Returns a reader of the services' and the cluster's [`Event`](crate::Event)s. Its first
    /// events describe the present state.
    pub fn events(&self) -> Events {
        self.components.events.subscribe()
    }

    /// Change to another configuration without a restart, as SIGHUP does for the binary.
    ///
    /// A service is identified by its onion address:
    ///
    /// * A new service establishes introduction points and publishes.
    /// * A removed service closes its points, and serves open streams for the drain time.
    /// * Changed ports and backends apply from the next stream on.
    /// * After a change of name or other settings, the old introduction points stay until new ones
    ///   are published. Open streams are not cut, unless a public service becomes private.
    ///
    /// Blocks while it reads keys, and returns before anything is published. `notify` receives a
    /// [`Notice`] for each new key, and for each changed setting that needs a restart.
    ///
    /// # Errors
    /// [`Error`], also for a protection that needs a restart, such as a proxy. The services stay as
    /// they were, except that clients whose files are gone are shut out. Only a failure of the last
    /// step, which opens the listeners' sockets, comes after the services have changed.
    pub fn reconfigure(
        &self,
        config: &FullConfig,
        mut notify: impl FnMut(Notice),
    ) -> Result<Changes, Error> {
        let started_with = &self.control.started_with;
        let changes = self.components.reload(config, started_with, &mut notify);
        let changes = changes.inspect_err(|error| {
            self.components.note_failed_reload(error);
            self.components.revoke_withdrawn_clients(Some(config), &mut notify);
        })?;
        let keys = restart::differences(started_with, config);
        self.components.note_reload([&keys[..], &changes.deferred].concat());
        for key in keys {
            notify(Notice::Warning(format!("{key}: the change takes effect after a restart")));
        }
        Ok(changes)
    }

    /// Change the number of instances (sets of introduction points and circuits), as `rustbalance
    /// turbo` does.
    ///
    /// Blocks while it stores the choice, and returns the new target; [`Running::full_status`]
    /// shows the progress. The choice holds until [`TurboCommand::Reset`], or until a configuration
    /// with another `[turbo]` is [applied](Running::reconfigure).
    ///
    /// # Errors
    /// If the number is out of bounds or cannot change now; nothing has changed then.
    pub fn turbo(&self, command: TurboCommand) -> Result<TurboStatus, Error> {
        Ok(self.components.turbo.command(command)?)
    }

    /// Replace all virtual ports of the service with this name. Open streams keep their backends.
    ///
    /// The change is not permanent. The next [`Running::reconfigure`] restores the ports in the
    /// configuration. For a service from [`Running::add_service`], the next upgrade restores the
    /// ports with which it was added.
    ///
    /// Blocks while a reload is under way, and while it checks the paths of backends.
    ///
    /// # Errors
    /// If there is no such service, or [`Running::reconfigure`] would refuse these ports, or any
    /// change now; nothing has changed then.
    pub fn set_ports(&self, service: &str, ports: Vec<PortConfig>) -> Result<(), Error> {
        self.components.set_ports(service, &ports)
    }

    /// Classify a client's circuit as normal, preferred or banned. This verdict selects the
    /// backends for the circuit's new streams, or refuses these streams. It ends with the circuit,
    /// or after `lifetime`, which is cut to one day. Unlike `rustbalance circuit ban`, a ban spares
    /// the open streams, so that a handler can still answer; [`Running::close_circuit`] ends them.
    ///
    /// Blocks only while the old process of an upgrade runs, and may have the circuit: until that
    /// process has answered, for at most 5 s.
    ///
    /// Returns `false` if the circuit is not open, the limit of banned circuits is reached, or that
    /// process has not answered.
    pub fn set_verdict(&self, circuit: CircuitId, verdict: Verdict, lifetime: Duration) -> bool {
        let request = VerdictRequest { circuit, verdict, lifetime };
        matches!(self.traffic.set_verdict(request, VerdictIssuer::Program), Ok(Some(_)))
    }

    /// Admit at most `rate` new clients a second to `service`, and make them solve a puzzle of at
    /// least this `effort`, as `rustbalance admission tighten` does. Call it when the application
    /// is under attack. Open circuits go on.
    ///
    /// The call never loosens: each earlier call holds until its own end. The rate is that of this
    /// process alone.
    ///
    /// Blocks while a reload is under way, and for at most 5 s until the old process of an upgrade
    /// has the limits too.
    ///
    /// # Errors
    /// [`ErrorKind::Config`](crate::ErrorKind) if there is no such service with proof of work, or
    /// a value is out of bounds. The largest are a `rate` of 1,000,000, an `effort` of 10,000, and
    /// a `duration` of one hour. `ErrorKind::Busy` while the other process of an upgrade is in
    /// charge.
    pub fn tighten_admission(
        &self,
        service: &str,
        rate: u32,
        effort: u32,
        duration: Duration,
    ) -> Result<(), Error> {
        let limits = AdmissionLimits::new(rate, effort, duration.as_secs());
        self.command_admission(service, Some(limits))
    }

    /// End the limits of [`Running::tighten_admission`] before their time. Blocks as that does.
    ///
    /// # Errors
    /// As [`Running::tighten_admission`].
    pub fn reset_admission(&self, service: &str) -> Result<(), Error> {
        self.command_admission(service, None)
    }

    fn command_admission(
        &self,
        service: &str,
        limits: Option<AdmissionLimits>,
    ) -> Result<(), Error> {
        self.traffic.admission(AdmissionRequest { service: Some(service.to_owned()), limits })?;
        Ok(())
    }

    /// Close a client's circuit and its streams, also in the old process of an upgrade; `false` if
    /// it is not open, or that process has not answered.
    ///
    /// A backend learns the circuit's id from `HandlerStream::circuit_id` or from a PROXY header.
    /// For a circuit of a managed C tor daemon, the future waits up to 3 s for the daemon's answer,
    /// and needs a Tokio runtime.
    pub fn close_circuit(&self, circuit: CircuitId) -> impl Future<Output = bool> + Send + use<> {
        self.traffic.close_circuit(circuit).map(|closed| matches!(closed, Ok(Some(_))))
    }

    /// The names of the configured services, oldest first, without those that drain.
    pub fn services(&self) -> Vec<String> {
        self.components.registry.configured_names()
    }

    /// Add a service at run time. It has three introduction points by default, and is served on all
    /// cores.
    ///
    /// Returns before the service is published: await [`AddedService::reachable`]. The service's
    /// key is never written to disk. The service survives [`Running::reconfigure`] and an upgrade,
    /// but not a restart. [`Progress`] ignores added services. Blocks while it makes the service's
    /// directory.
    ///
    /// # Errors
    /// If the settings, the name or the key are refused, or the process is ending or being
    /// upgraded; nothing has changed then.
    pub fn add_service(&self, service: NewService) -> Result<AddedService, Error> {
        Ok(self.components.added.add(service)?)
    }

    /// Remove an added service, by its name or address. Open streams are served for the drain time.
    /// Blocks while it erases the service's introduction points.
    ///
    /// # Errors
    /// If there is no such added service, or the process is ending or being upgraded.
    pub fn remove_service(&self, service: &str) -> Result<(), Error> {
        Ok(self.components.added.remove(service)?)
    }

    /// The added services, oldest first, including services inherited in an upgrade.
    pub fn added_services(&self) -> Vec<AddedService> {
        self.components.added.list()
    }

    /// Wait until a core has run no task for `threshold`, and return the thread names of all such
    /// cores. Never returns while the cores are healthy.
    ///
    /// A core has to miss several checks in a row, so a pause of the whole process does not count.
    /// A hung thread ends only with the process; the program decides whether to exit.
    pub async fn hung_cores(&self, threshold: Duration) -> Vec<String> {
        let interval = threshold / limits::CORE_HUNG_POLLS;
        let mut hung = Vec::new();
        let mut misses = 0;
        loop {
            let stuck = binary::stuck_cores(self, interval).await;
            match misses {
                0 => hung = stuck,
                _ => hung.retain(|name| stuck.contains(name)),
            }
            misses = if hung.is_empty() { 0 } else { misses + 1 };
            if misses >= limits::CORE_HUNG_POLLS {
                return hung;
            }
            if misses == 0 {
                runtime::sleep(interval).await;
            }
        }
    }

    /// Begin an orderly end: serve open streams until they close or the configured drain time is
    /// over. New clients are accepted meanwhile, unless `drain_serves_new` is `false`.
    /// A node of a cluster first leaves its clients to the other nodes, for at most 20 s.
    /// Returns at once; await [`Running::ended`].
    pub fn drain(&self) {
        let is_configured = self.components.config.borrow().drain_serves_new;
        let serves_new = is_configured || self.components.cluster.can_hand_over();
        self.control.lifecycle.update(|machine| machine.drain(serves_new));
    }

    /// End now, also during a drain: open streams are cut. Returns at once.
    pub fn stop(&self) {
        self.control.lifecycle.update(LifecycleMachine::stop);
    }

    /// Blocks until every thread has ended. Does not itself end the services: call
    /// [`Running::drain`] or [`Running::stop`] first.
    pub fn join(self) {
        self.control.join();
    }

    /// Carries out a command on the control core, which begins with that once it is in charge.
    async fn ask<A: Send + 'static, T: Send + 'static>(
        &self,
        command: fn(A, Responder<T>) -> AdminCommand,
        argument: A,
    ) -> Result<T, Error> {
        let lifecycle = self.control.lifecycle.clone();
        let answer = self.calls.call(move |process| async move {
            lifecycle.check_in_charge()?;
            process.ask(command, argument).await
        });
        answer.await?.map_err(Error::from)
    }
}

impl fmt::Debug for Running {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Running").finish_non_exhaustive()
    }
}

impl ControlThread {
    fn join(&self) {
        // The lock is held meanwhile, so that a second caller waits too.
        let mut thread = self.thread.lock();
        if let Some(thread) = thread.take() {
            // The panic hook has reported a panic of the control core.
            let _ = thread.join();
        }
    }
}

impl Drop for ControlThread {
    fn drop(&mut self) {
        self.lifecycle.update(LifecycleMachine::stop);
        self.join();
    }
}

#[cfg(test)]
mod tests {
    /// The synchronous methods that wait for nothing.
    const PROMPT: [&str; 7] =
        ["progress", "onions", "events", "services", "added_services", "drain", "stop"];

    #[test]
    fn each_method_is_async_or_prompt_or_says_that_it_blocks() {
        let sources = concat!(
            include_str!("running.rs"),
            include_str!("running/clients.rs"),
            include_str!("running/cluster.rs"),
            include_str!("running/keys.rs"),
        );
        let mut silent = Vec::new();
        let mut says_blocks = false;
        for line in sources.lines().map(str::trim) {
            if let Some(method) = line.strip_prefix("pub fn ")
                && !(says_blocks || method.contains("impl Future"))
            {
                silent.extend(method.split('(').next());
            }
            says_blocks = line.starts_with("///") && (says_blocks || line.contains("Blocks"));
        }
        assert_eq!(silent, PROMPT);
    }
}
