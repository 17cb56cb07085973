//! After an upgrade, the old process keeps its moving streams for up to an hour, while the
//! operator's commands reach only the new process. This file has both sides of passing them on.
//!
//! | in the new process | in the old process |
//! |---|---|
//! | ports, backends or circuit limits change | they apply to the next streams of its circuits |
//! | a service is removed | the service ends in the same way |
//! | a stop begins | it drains as after SIGTERM, and ends with the new process at the latest |
//! | the keys are locked | it ends at once, if it holds what is locked |
//! | the keys are wiped, or the next upgrade begins | it ends at once |
//!
//! [`super::revocations`] passes the removal of clients on.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use crate::keys::vault::{KeyRemoval, OtherKeyHolder};
use crate::run_command::RunCommand;
use crate::services::registry::{ServiceRegistry, ServiceShared};
use rustbalance_admin::DrainCommand;
use rustbalance_admin::revocations::{OldProcess, Unreached};
use rustbalance_proxy::{ProxySettings, ServiceProxy};
use tokio::time::{sleep, timeout};

use crate::lifecycle::Lifecycle;
use crate::lifecycle::context::ProcessContext;
use crate::lifecycle::machine::LifecycleMachine;
use crate::limits;

// ---------- the new process ----------

/// A service that this process had when it took over, and that the old process may still serve.
struct SharedService {
    /// All generations of a service have one proxy. A service that is removed and added again gets
    /// another.
    proxy: Weak<ServiceProxy>,
    finishes_streams: Arc<AtomicBool>,
    /// The settings that the old process has got last.
    sent: Option<ProxySettings>,
}

/// Sends the changes of this process's services to the old process, from the take-over until this
/// process begins to stop.
pub(super) async fn send_changes(old_process: &Arc<OldProcess>, process: &ProcessContext) {
    let ProcessContext { components, lifecycle, .. } = process;
    // Until then, the old process may have to continue with its own configuration.
    lifecycle.wait_until(LifecycleMachine::carries_old_streams).await;
    let send = |command| Arc::clone(old_process).command_drain(command);
    tokio::select! {
        biased;
        () = lifecycle.wait_until(|state| !state.is_serving()) => {}
        Err(error) = send_services(&components.registry, send) => {
            tracing::info!("{error}; it cuts its streams after `drain_s`");
        }
    }
    // An old process that does not obey ends within `drain_s` anyway.
    let _ = send(DrainCommand::Finish).await;
}

/// Keeps the old process's services like those in `registry`. Returns only with an error.
async fn send_services<F: Future<Output = Result<(), Unreached>>>(
    registry: &ServiceRegistry,
    send: impl Fn(DrainCommand) -> F,
) -> Result<(), Unreached> {
    let share = |service: Arc<ServiceShared>| {
        let proxy = Arc::downgrade(&service.proxy);
        let finishes_streams = Arc::clone(&service.finishes_streams);
        (service.onion.clone(), SharedService { proxy, finishes_streams, sent: None })
    };
    let mut shared: BTreeMap<_, _> = registry.served().into_iter().map(share).collect();
    let retain = |shared: &BTreeMap<String, _>, finishes_streams| {
        send(DrainCommand::Retain { onions: shared.keys().cloned().collect(), finishes_streams })
    };
    retain(&shared, false).await?;
    loop {
        let proxy_of = |service: Arc<ServiceShared>| (service.onion.clone(), service.proxy.clone());
        let proxies: BTreeMap<_, _> = registry.served().into_iter().map(proxy_of).collect();
        let mut removed = Vec::new();
        for (onion, service) in &mut shared {
            let is_same = |proxy: &&Arc<ServiceProxy>| Arc::as_ptr(proxy) == service.proxy.as_ptr();
            let Some(proxy) = proxies.get(onion).filter(is_same) else {
                removed.push((onion.clone(), service.finishes_streams.load(Ordering::Relaxed)));
                continue;
            };
            let current = proxy.settings();
            if service.sent.as_ref() != Some(&current) {
                let settings = serde_json::to_value(&current).unwrap_or_default();
                service.sent = Some(current);
                if send(DrainCommand::Configure { onion: onion.clone(), settings }).await.is_err() {
                    // No further stream may reach a backend that has left the configuration.
                    removed.push((onion.clone(), true));
                }
            }
        }
        for (onion, finishes_streams) in removed {
            shared.remove(&onion);
            retain(&shared, finishes_streams).await?;
        }
        sleep(Duration::from_millis(limits::REVOCATIONS_POLL_MS)).await;
    }
}

/// Makes each lock and wipe of this process's keys reach the old process.
pub(super) fn include_in_locks(old_process: &Arc<OldProcess>, process: &ProcessContext) {
    let lifecycle = process.lifecycle.clone();
    let holder = OldKeyHolder { old_process: Arc::downgrade(old_process), lifecycle };
    process.components.vault.old_process.get_or_init(|| Box::new(holder));
}

struct OldKeyHolder {
    /// Weak, since the connection has to close with the control core, and a program may keep the
    /// vault for longer.
    old_process: Weak<OldProcess>,
    lifecycle: Lifecycle,
}

impl OtherKeyHolder for OldKeyHolder {
    fn give_up_keys(&self, onions: Vec<String>, removal: KeyRemoval) -> bool {
        if !self.lifecycle.state().is_beside_old_process() {
            return true;
        }
        let Some(old) = self.old_process.upgrade() else { return false };
        if removal == KeyRemoval::Wipe {
            return old.stop("the keys are wiped");
        }
        !old.holds_keys(onions, removal == KeyRemoval::LockAll) || old.stop("its keys are locked")
    }
}

/// Ends the old process, so that a further process can share the links with this one.
pub(super) async fn end_for_upgrade(old_process: Option<Arc<OldProcess>>, lifecycle: Lifecycle) {
    let Some(old) = old_process.filter(|_| lifecycle.state().carries_old_streams()) else { return };
    let stop = move || old.stop("the next upgrade begins");
    if tokio::task::spawn_blocking(stop).await.unwrap_or(false) {
        let noticed = lifecycle.wait_until(|state| !state.is_beside_old_process());
        let _ = timeout(Duration::from_millis(limits::HANDOVER_END_MS_MAX), noticed).await;
    }
}

// ---------- the old process ----------

/// Carries out a command of the new process, and returns the answer; `None` if the command is
/// malformed, or comes from a process that does not have the state directory.
pub(super) fn obey(process: &ProcessContext, command: DrainCommand) -> Option<bool> {
    let ProcessContext { components, lifecycle, config, .. } = process;
    if !lifecycle.state().has_released() {
        return None;
    }
    let services = components.registry.all();
    match command {
        DrainCommand::KeepStreams if config.drain.is_zero() => {}
        DrainCommand::KeepStreams => lifecycle.update(LifecycleMachine::ask_to_keep_streams),
        DrainCommand::Configure { onion, settings } => {
            let settings: ProxySettings = serde_json::from_value(settings).ok()?;
            for shared in components.registry.one_per_proxy(|shared| shared.onion == onion) {
                shared.proxy.adopt_settings(settings.clone());
            }
        }
        DrainCommand::Retain { onions, finishes_streams } => {
            let mut removed = services;
            removed.retain(|shared| !onions.contains(&shared.onion));
            for shared in removed.iter().filter(|shared| shared.command() < RunCommand::Drain) {
                shared.finishes_streams.store(finishes_streams, Ordering::Relaxed);
                shared.advance_to(RunCommand::Drain);
            }
        }
        DrainCommand::HoldsKeys { onions, all } => {
            let mut named = services.iter().filter(|shared| onions.contains(&shared.onion));
            return Some(named.any(|shared| all || !shared.is_locked()));
        }
        DrainCommand::Finish => lifecycle.update(LifecycleMachine::successor_finishes),
        DrainCommand::Stop { cause } => {
            tracing::warn!("the old process ends at once: {}", cause.escape_debug());
            lifecycle.update(LifecycleMachine::stop);
        }
        DrainCommand::SuccessorEnded => lifecycle.update(LifecycleMachine::successor_exited),
    }
    Some(true)
}
