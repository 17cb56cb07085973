//! Serves the control port while this process holds the lock on the state directory. The control
//! core runs [`serve`] as a task.
//!
//! In an upgrade the new process opens the port when it gets the state directory, and the old
//! process stops accepting a moment later. The old process keeps its open connections until the new
//! process has published its descriptors, so a failed upgrade disconnects no controller. A
//! disconnect would end the controller's services from `ADD_ONION`, except the detached ones.

use std::sync::Arc;
use std::time::Duration;

use rustbalance_components::command::RunCommand;
use rustbalance_config::full::{ControlAddress, ControlKeys};
use rustbalance_runtime as runtime;
use rustbalance_runtime::net::next_connection;
use rustbalance_torcontrol::{ControlEvent, ControlSecrets, ControlServer};
use rustbalance_types::log_book::LogBook;
use rustbalance_types::repeats::Repeats;
use tokio::sync::watch;

use super::controlled_process::{ControlledProcess, network_state};
use crate::components::Components;
use crate::control_socket::ControlListener;
use crate::limits;

type Server = Arc<ControlServer<ControlledProcess>>;

/// Serve the control port, if one is configured, once `holds_state_dir` is true. `keys` is the
/// `[control]` table of the configuration. `is_upgrade` says that another process may still listen
/// at the port. Never returns.
pub(super) async fn serve(
    process: ControlledProcess,
    keys: ControlKeys,
    mut holds_state_dir: watch::Receiver<bool>,
    mut is_upgrade: bool,
) {
    let mut is_released = process.components.control_port.is_released.subscribe();
    let mut command = process.components.command.clone();
    let Some(address) = &keys.listen else { return std::future::pending().await };
    let server = Arc::new(ControlServer::new(process));
    // The waits in this function cannot fail: the control core holds the channels' senders.
    let _ = holds_state_dir.wait_for(|holds| *holds).await;
    loop {
        // Completes a moment after this process has released the port to a new process.
        let overlap_ended = async {
            let _ = is_released.wait_for(|is_released| *is_released).await;
            tokio::time::sleep(Duration::from_millis(limits::CONTROL_OVERLAP_MS)).await;
        };
        tokio::select! {
            () = accept(&server, address, &keys, is_upgrade) => {}
            () = overlap_ended => {}
        }
        // The new process has the port now. Open it again if the upgrade fails.
        tokio::select! {
            biased;
            _ = is_released.wait_for(|is_released| !*is_released) => is_upgrade = true,
            _ = command.wait_for(|command| *command >= RunCommand::HandedOver) => break,
        }
    }
    server.close();
    std::future::pending().await
}

/// Send the changes of the network's state and the new lines of the log to the controllers. Never
/// returns.
pub(super) async fn send_events(components: Components, log_book: Option<Arc<dyn LogBook>>) {
    let mut network = network_state(&components);
    let mut last_entry = 0;
    loop {
        tokio::time::sleep(Duration::from_millis(limits::CONTROL_POLL_MS)).await;
        let before = std::mem::replace(&mut network, network_state(&components));
        let entries = log_book.as_ref().map(|log| log.entries(last_entry)).unwrap_or_default();
        last_entry = entries.last().map_or(last_entry, |entry| entry.number);
        let log = entries.into_iter().map(ControlEvent::Log);
        for event in network.events_since(before).into_iter().chain(log) {
            // Fails if no controller listens.
            let _ = components.control_port.events.send(event);
        }
    }
}

/// Open the port, and serve each connection in a task of its own, while the future is polled.
async fn accept(server: &Server, address: &ControlAddress, keys: &ControlKeys, is_upgrade: bool) {
    let (listener, secrets) = open(address, keys, is_upgrade).await;
    tracing::info!("the control port is at {address}");
    let secrets = Arc::new(secrets);
    let repeats = Repeats::new();
    loop {
        // Wait until the limit of connections allows one more.
        let slot = server.slot().await;
        let stream = next_connection(|| listener.accept(), "the control port", &repeats).await;
        let server = Arc::clone(server);
        let secrets = Arc::clone(&secrets);
        runtime::spawn(async move { server.serve(slot, stream, &secrets).await });
    }
}

/// Open the port, and retry until that succeeds. The start has checked the address already, so a
/// failure here is only logged, and does not stop the services.
async fn open(
    address: &ControlAddress,
    keys: &ControlKeys,
    is_upgrade: bool,
) -> (ControlListener, ControlSecrets) {
    let repeats = Repeats::new();
    loop {
        match ControlListener::open(address, keys, is_upgrade) {
            Ok(opened) => return opened,
            Err(error) => {
                // `repeats` limits how often the same error is logged.
                if let Some(suffix) = repeats.say() {
                    tracing::error!("there is no control port: {error}{suffix}");
                }
            }
        }
        tokio::time::sleep(Duration::from_millis(limits::CONTROL_RETRY_MS)).await;
    }
}
