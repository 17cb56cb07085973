//! The commands about backends, the admission and circuits, for the operator and for a program.
//! Each also reaches the old process of an upgrade, and blocks until that has answered.

use std::sync::{Arc, Weak};

use rustbalance_admin::traffic::{AdmissionRequest, ServiceAdmission};
use rustbalance_admin::{
    AdminError, AdminErrorKind, BackendRequest, CircuitId, Revocation, Verdict, VerdictRequest,
};

use super::blocking;
use crate::change_lock::ChangeLock;
use crate::lifecycle::Lifecycle;
use crate::lifecycle::context::ProcessContext;
use crate::lifecycle::upgrade::OldProcess;
use crate::limits;
use crate::recorder::Recorder;
use crate::services::registry::ServiceRegistry;
use crate::traffic::listeners::Listeners;
use crate::traffic::{admission, backends, circuits};

/// Carries out these commands, on any thread. The `CommandRunner` and `Running` share it.
pub(crate) struct TrafficCommands {
    registry: Arc<ServiceRegistry>,
    listeners: Arc<Listeners>,
    change_lock: Arc<ChangeLock>,
    recorder: Arc<Recorder>,
    lifecycle: Lifecycle,
    /// Weak, since the connection has to close with the control core.
    old_process: Weak<OldProcess>,
}

/// Who sets a verdict.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum VerdictIssuer {
    /// The verdict is logged, and a ban ends the open streams.
    Operator,
    /// A program may judge every visitor, and still answers on the stream of one that it bans.
    Program,
}

impl TrafficCommands {
    pub(super) fn new(process: &ProcessContext, old: Option<&Arc<OldProcess>>) -> TrafficCommands {
        TrafficCommands {
            registry: Arc::clone(&process.components.registry),
            listeners: Arc::clone(&process.components.listeners),
            change_lock: Arc::clone(&process.components.change_lock),
            recorder: Arc::clone(&process.components.recorder),
            lifecycle: process.lifecycle.clone(),
            old_process: old.map(Arc::downgrade).unwrap_or_default(),
        }
    }

    /// Gives a command to the backends of both processes; returns their number in this process.
    /// Blocks until the command is on the disk.
    pub(super) fn backend(&self, request: BackendRequest) -> Result<usize, AdminError> {
        self.lifecycle.check_in_charge()?;
        let count = backends::command(&self.registry, &request);
        if count == 0 {
            let text = format!("there is no such backend as {}", request.address);
            return Err(AdminError::new(AdminErrorKind::NotFound, text));
        }
        self.forward(&Revocation::Backend(request));
        self.recorder.write().map_err(|error| {
            let text = format!("the command holds, but is NOT STORED for a restart yet: {error}");
            AdminError::new(AdminErrorKind::NotStored, text)
        })?;
        Ok(count)
    }

    /// Tightens or resets the admission in both processes.
    pub(crate) fn admission(
        &self,
        request: AdmissionRequest,
    ) -> Result<Vec<ServiceAdmission>, AdminError> {
        self.lifecycle.check_in_charge()?;
        let services = admission::command(&self.registry, &self.change_lock, &request)?;
        self.forward(&Revocation::Admission(request));
        Ok(services)
    }

    /// Sets a verdict in every process that may have the circuit. Returns the circuit's id as the
    /// list has it, if any process has set the verdict. After an error, a verdict that this process
    /// has set stays in force.
    pub(crate) fn set_verdict(
        &self,
        request: VerdictRequest,
        issuer: VerdictIssuer,
    ) -> Result<Option<CircuitId>, AdminError> {
        let VerdictRequest { circuit, verdict, lifetime } = request;
        let listed = circuits::resolve_id(&self.registry, circuit);
        let spares_streams = issuer == VerdictIssuer::Program;
        let is_set =
            circuits::set_verdict(&self.registry, &self.listeners, request, spares_streams);
        let seconds = lifetime.as_secs();
        let is_forwarded = self.old_process_with(circuit, is_set).map_or(Ok(false), |old| {
            let circuit = circuit.to_string();
            ask_old_process(
                &old,
                &Revocation::Verdict { circuit, verdict, seconds, spares_streams },
            )
        });
        if issuer == VerdictIssuer::Operator && (is_set || matches!(is_forwarded, Ok(true))) {
            match verdict {
                Verdict::Banned => tracing::info!("a circuit is banned for {seconds} s"),
                Verdict::Preferred => tracing::info!("a circuit is preferred for {seconds} s"),
                Verdict::Normal => tracing::info!("a circuit is no longer banned or preferred"),
            }
        }
        Ok((is_forwarded? || is_set).then_some(listed))
    }

    /// Closes a circuit in the process that has it, and never blocks. Returns the circuit's id as
    /// the list has it, if any process had the circuit.
    pub(crate) fn close_circuit(
        self: &Arc<Self>,
        circuit: CircuitId,
    ) -> impl Future<Output = Result<Option<CircuitId>, AdminError>> + Send + use<> {
        let listed = circuits::resolve_id(&self.registry, circuit);
        let closed = circuits::close(&self.registry, &self.listeners, circuit);
        let commands = Arc::clone(self);
        async move {
            let mut is_closed = closed.await;
            if let Some(old) = commands.old_process_with(circuit, is_closed) {
                let command = Revocation::Close { circuit: circuit.to_string() };
                is_closed |= blocking(&old, move |old| ask_old_process(old, &command)).await?;
            }
            Ok(is_closed.then_some(listed))
        }
    }

    /// Runs a command that waits for nothing but the old process. Only then does it need a thread,
    /// so that a ban works at the limit of tasks too.
    pub(super) async fn without_stall<T: Send + 'static>(
        self: &Arc<Self>,
        command: impl FnOnce(&Self) -> Result<T, AdminError> + Send + 'static,
    ) -> Result<T, AdminError> {
        if self.running_old_process().is_some() {
            blocking(self, command).await
        } else {
            command(self)
        }
    }

    /// Returns the connection to the old process of an upgrade, while that process runs.
    pub(crate) fn running_old_process(&self) -> Option<Arc<OldProcess>> {
        self.old_process.upgrade().filter(|_| self.lifecycle.state().is_beside_old_process())
    }

    /// Returns the old process, if that may have `circuit`.
    fn old_process_with(&self, circuit: CircuitId, is_here: bool) -> Option<Arc<OldProcess>> {
        // Only a listener's circuit, such as one of C tor, may have streams in both processes.
        let may_be_there = !is_here || circuit.instance >= limits::LISTEN_INSTANCE_FIRST;
        self.running_old_process().filter(|_| may_be_there)
    }

    /// Sends a command to the old process, if there is one. A failure is only logged, because the
    /// command is in force for the clients of this process.
    fn forward(&self, command: &Revocation) {
        if let Some(old) = self.running_old_process()
            && let Err(error) = old.send_blocking(command)
        {
            tracing::warn!("{error}; the command does not apply to its last clients");
        }
    }
}

/// Sends a command about a circuit; returns whether the old process has that circuit.
fn ask_old_process(old: &OldProcess, command: &Revocation) -> Result<bool, AdminError> {
    old.send_blocking(command).map_err(|error| {
        let text = format!("{error}; it may have this circuit until it ends");
        AdminError::new(AdminErrorKind::Busy, text)
    })
}

#[cfg(all(test, feature = "admin"))]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::os::unix::net::UnixListener;

    use rustbalance_config::ServiceConfig;
    use rustbalance_config::builder::ConfigBuilder;
    use rustbalance_proxy::passed::PassedSockets;
    use rustbalance_status::AdmissionLimits;
    use rustbalance_vault::unlock::Unlocker;
    use tokio::sync::watch;

    use super::{
        AdmissionRequest, Arc, Lifecycle, Listeners, OldProcess, Recorder, TrafficCommands,
    };
    use crate::daemons::{DaemonOptions, Daemons};
    use crate::keys::vault::Vault;
    use crate::lifecycle::machine::LifecycleMachine;
    use crate::lifecycle::steps::StepOutcome;
    use crate::preflight::compare::AddressComparison;
    use crate::services::registry::testing::{keys, registry, settings};

    /// A thread plays the old process.
    #[test]
    fn a_tightening_reaches_the_old_process_once_this_one_is_in_charge() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("admin.sock");
        let socket = UnixListener::bind(&path).expect("the path is free");
        let received = std::thread::spawn(move || {
            let (stream, _) = socket.accept().expect("the new process connects");
            let answer = |_: &String| {
                writeln!(&stream, r#"{{"next_serial":1,"found":true}}"#).expect("it is open");
            };
            Vec::from_iter(BufReader::new(&stream).lines().map_while(Result::ok).inspect(answer))
        });
        let old_process = OldProcess::connect(&path);

        let registry = Arc::new(registry(directory.path()));
        let mut config = ServiceConfig::new(settings("main", 3), Vec::new());
        config.settings.pow.enabled = true;
        let service = registry.make(config, keys(directory.path(), "main"), Vec::new());
        registry.add(vec![service.expect("there are no counters yet")]);
        let daemons = Arc::new(Daemons::new(DaemonOptions::default(), &registry));
        let lifecycle = Lifecycle::new(LifecycleMachine::taking_over());
        let change_lock = Arc::new(lifecycle.new_change_lock());
        let vault =
            Arc::new(Vault::new(Unlocker::closed(), Vec::new(), 0, &registry, &change_lock));
        let config =
            ConfigBuilder::new(directory.path()).build_full().expect("the defaults are valid");
        let config = watch::channel(Arc::new(config)).1;
        let recorder =
            Recorder::new(&registry, &vault, &change_lock, config, AddressComparison::default());
        let commands = TrafficCommands {
            listeners: Arc::new(Listeners::new(1, PassedSockets::default(), &registry, &daemons)),
            registry,
            change_lock,
            recorder: Arc::new(recorder),
            lifecycle: lifecycle.clone(),
            old_process: Arc::downgrade(&old_process),
        };
        let limits = Some(AdmissionLimits::new(5, 9, 60));
        let tighten = || commands.admission(AdmissionRequest { service: None, limits });
        while !lifecycle.state().owns_state_dir() {
            tighten().expect_err("the old process is in charge");
            let step = lifecycle.state().start_step();
            lifecycle.update(|machine| machine.start_step_ended(step, StepOutcome::Done));
        }
        tighten().expect("the service has proof of work");
        drop(old_process);
        let line = r#"{"admission":{"service":null,"limits":{"rate":5,"effort":9,"seconds":60}}}"#;
        assert_eq!(received.join().expect("the connection has closed")[1..], [line]);
    }
}
