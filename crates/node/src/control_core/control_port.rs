//! Serves the control port while this process holds the lock on the state directory. The control
//! core runs [`serve`] as a task.
//!
//! [`passed_connections`] decides when the port and its connections go to another process.

use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;

use rustbalance_config::{ControlAddress, ControlConfig};
use rustbalance_onion::publish::notice::{
    DescriptorNotice, UploadNotice, UploadObserver, UploadStep,
};
use rustbalance_runtime as runtime;
use rustbalance_runtime::net::next_connection;
use rustbalance_torcontrol::limits::CONTROL_CONNECTIONS_MAX;
use rustbalance_torcontrol::{
    ControlEvent, ControlSecrets, ControlServer, UploadEvent, UploadStage,
};
use rustbalance_types::log_book::LogBook;
use rustbalance_types::repeats::Repeats;
use rustbalance_vault::OnionAddress;
use tokio::sync::{broadcast, mpsc};
use zeroize::Zeroizing;

use super::controlled_process::{ControlledProcess, network_state};
use crate::control_socket::{self, ControlListener, ControllerStream};
use crate::lifecycle::context::ProcessContext;
use crate::lifecycle::machine::LifecycleMachine;
use crate::lifecycle::passed_connections::{self, PassedConnection};
use crate::limits;
use crate::wiring::Components;

/// The state that the tasks of the connections share. Each task holds a copy.
#[derive(Clone)]
struct ControlConnections {
    server: Arc<ControlServer<ControlledProcess>>,
    secrets: Arc<ControlSecrets>,
    /// Takes the paused connections. It has room for every open connection, and
    /// closes when the last connection has ended or paused.
    paused: mpsc::Sender<PassedConnection>,
}

/// Serve the control port, if one is configured, once this process owns the state directory. Never
/// returns.
pub(super) async fn serve(controlled: ControlledProcess) {
    let process = Arc::clone(&controlled.process);
    let ProcessContext { lifecycle, controllers, config, .. } = &*process;
    let keys = &config.control;
    let Some(address) = &keys.listen else { return std::future::pending().await };
    let server = Arc::new(ControlServer::new(controlled));
    let (paused, paused_connections) = mpsc::channel(CONTROL_CONNECTIONS_MAX);
    let connections_with = |secrets: Arc<ControlSecrets>| ControlConnections {
        server: Arc::clone(&server),
        secrets,
        paused: paused.clone(),
    };
    // Whether the other process of an upgrade may still listen at the port.
    let mut is_upgrade = lifecycle.state().is_successor();
    let events_since_start = is_upgrade.then(|| process.components.control_events.subscribe());
    lifecycle.wait_until(LifecycleMachine::owns_state_dir).await;
    controllers.has_connections.send_replace(true);
    let first_attempt = ControlListener::open(address, keys, is_upgrade).ok();
    let mut opened = first_attempt.map(|(listener, secrets)| (listener, Arc::new(secrets)));
    if let Some(events) = events_since_start {
        // The old process's connections are authenticated already. So they can continue even if the
        // port could not be opened, and there are no secrets.
        let secrets = match &opened {
            Some((_, secrets)) => Arc::clone(secrets),
            None => Arc::new(ControlSecrets { cookie: None, password: None }),
        };
        let old_process = controllers.old_process.lock().take();
        runtime::spawn(connections_with(secrets).inherit(old_process, events));
    }
    loop {
        let open_and_accept = runtime::supervised("control port", || {
            let opened = opened.take();
            async move {
                let (listener, secrets) = match opened {
                    Some(opened) => opened,
                    None => open(address, keys, is_upgrade).await,
                };
                tracing::info!("the control port is at {address}");
                connections_with(secrets).accept(listener).await;
            }
        });
        tokio::select! {
            () = open_and_accept => {}
            () = passed_connections::wait_until_port_released(lifecycle) => {}
        }
        if !passed_connections::is_port_returned(lifecycle).await {
            break;
        }
        is_upgrade = true;
    }
    server.pause();
    drop(paused);
    if let Err(error) = controllers.send_all(paused_connections).await {
        tracing::warn!("not all connections of the control port have passed: {error}");
    }
    controllers.has_connections.send_replace(false);
    std::future::pending().await
}

/// Send the changes of the network's state and the new lines of the log to the controllers. Never
/// returns.
pub(super) async fn send_events(components: Components, log_book: Option<Arc<dyn LogBook>>) {
    let mut network = network_state(&components);
    let mut last_entry = 0;
    loop {
        runtime::sleep_aligned(Duration::from_millis(limits::CONTROL_POLL_MS)).await;
        let before = std::mem::replace(&mut network, network_state(&components));
        let entries = log_book.as_ref().map(|log| log.entries(last_entry)).unwrap_or_default();
        last_entry = entries.last().map_or(last_entry, |entry| entry.number);
        let log = entries.into_iter().map(ControlEvent::Log);
        for event in network.events_since(before).into_iter().chain(log) {
            // Fails if no controller listens.
            let _ = components.control_events.send(event);
        }
    }
}

/// Returns an observer that passes the descriptor events of this address to subscribed controllers.
pub(super) fn upload_observer(components: &Components, address: OnionAddress) -> UploadObserver {
    let events = components.control_events.clone();
    Arc::new(move |notice| {
        let event = match notice {
            DescriptorNotice::Built(blinded_key) => ControlEvent::Created { address, blinded_key },
            DescriptorNotice::Upload(upload) => ControlEvent::Upload(upload_event(address, upload)),
        };
        // Fails if no controller listens.
        let _ = events.send(event);
    })
}

fn upload_event(address: OnionAddress, notice: UploadNotice) -> UploadEvent {
    let UploadNotice { hsdir, blinded_key, step } = notice;
    let stage = match step {
        UploadStep::Begun => UploadStage::Begun,
        UploadStep::Taken => UploadStage::Accepted,
        UploadStep::Refused => UploadStage::Refused,
        UploadStep::Failed => UploadStage::Failed,
    };
    UploadEvent {
        address,
        hsdir: hsdir.identity,
        nickname: hsdir.nickname.clone(),
        hsdir_index: hsdir.index,
        blinded_key,
        stage,
    }
}

impl ControlConnections {
    /// Serve each new connection in a task of its own, while the future is polled.
    async fn accept(self, listener: ControlListener) {
        let repeats = Repeats::new();
        loop {
            // Wait until the limit of connections allows one more.
            let slot = self.server.slot().await;
            let mut stream =
                next_connection(|| listener.accept(), "the control port", &repeats).await;
            let shared = self.clone();
            runtime::spawn(async move {
                let own_secrets = stream.is_own_user().then(|| shared.secrets.for_own_user());
                let secrets = own_secrets.as_ref().unwrap_or(&shared.secrets);
                let state = shared.server.serve(slot, &mut stream, secrets).await;
                shared.pass_on(&*stream, state);
            });
        }
    }

    /// Continue the connections of the old process, and then remove the services whose connections
    /// have not arrived. `events` holds this process's events since its start, which those
    /// connections have missed.
    async fn inherit(
        self,
        old_process: Option<UnixStream>,
        mut events: broadcast::Receiver<ControlEvent>,
    ) {
        let old_process = old_process.map(Arc::new);
        // A controller may be waiting for the first upload of its service.
        let mut uploads = Vec::new();
        while let Some(old_process) = &old_process
            && let Some(passed) = passed_connections::receive(old_process).await
        {
            let queued = (0..events.len()).filter_map(|_| events.try_recv().ok());
            uploads.extend(queued.filter(|event| {
                matches!(event, ControlEvent::Created { .. } | ControlEvent::Upload(_))
            }));
            let Ok(mut stream) = control_socket::from_socket(passed.socket) else { continue };
            let Some(adopted) = self.server.adopt(&passed.state, &uploads) else { continue };
            let shared = self.clone();
            runtime::spawn(async move {
                let slot = shared.server.slot().await;
                let state = shared.server.resume(slot, &mut stream, &shared.secrets, adopted).await;
                shared.pass_on(&*stream, state);
            });
        }
        drop(events);
        self.server.remove_unclaimed_services(&self.secrets).await;
    }

    /// Queue a paused connection for the new process. `state` is `None` if the connection has ended
    /// instead of pausing.
    fn pass_on(&self, stream: &dyn ControllerStream, state: Option<Zeroizing<Vec<u8>>>) {
        let Some(state) = state else { return };
        match stream.as_fd().try_clone_to_owned() {
            // Fails if the new process takes no connection.
            Ok(socket) => drop(self.paused.try_send(PassedConnection { socket, state })),
            Err(error) => tracing::warn!("a connection of the control port cannot pass: {error}"),
        }
    }
}

/// Open the port, and retry until that succeeds. The start has checked the address already, so a
/// failure here is only logged, and does not stop the services.
async fn open(
    address: &ControlAddress,
    keys: &ControlConfig,
    is_upgrade: bool,
) -> (ControlListener, Arc<ControlSecrets>) {
    let repeats = Repeats::new();
    loop {
        match ControlListener::open(address, keys, is_upgrade) {
            Ok((listener, secrets)) => return (listener, Arc::new(secrets)),
            Err(error) => {
                // `repeats` limits how often the same error is logged.
                if let Some(suffix) = repeats.allow() {
                    tracing::error!("there is no control port: {error}{suffix}");
                }
            }
        }
        tokio::time::sleep(Duration::from_millis(limits::CONTROL_RETRY_MS)).await;
    }
}
