//! Makes the new process of an upgrade wait until the old process has published a reload. Until
//! then the old process has two generations of a service, and refuses to be taken over.

use std::ops::ControlFlow;
use std::path::Path;
use std::time::Duration;

use rustbalance_admin::client;
use rustbalance_status::{FullStatus, KeysState};
use tokio::time::{sleep, timeout};

use super::ReportSender;
use crate::limits;
use crate::logging::inform;
use crate::signals::{SignalCommand, Signals};

const WAITING: &str = "waiting until the running process has published its reload";

/// Whether the process at the admin socket `socket` is about to publish a reload. Blocks.
pub(crate) fn is_reloading(socket: &Path) -> bool {
    client::status(socket).is_ok_and(|status| is_worth_waiting(&status))
}

/// With locked keys, a reload waits for the operator, and the upgrade is refused in any case.
fn is_worth_waiting(status: &FullStatus) -> bool {
    let is_locked = status.services.iter().any(|service| service.vault.state == KeysState::Locked);
    !status.reload.unpublished.is_empty() && !is_locked
}

/// Waits until the reload is published or the time is over. Breaks if this process is told to end.
/// Ignores SIGHUP: the caller reads the configuration afterwards.
pub(crate) async fn wait_for_reload(
    socket: &Path,
    signals: &mut Signals,
    reports: &mut ReportSender,
) -> ControlFlow<()> {
    inform(&WAITING);
    reports.step(WAITING);
    let published = async {
        while is_reloading(socket) {
            sleep(Duration::from_millis(limits::UPGRADE_RELOAD_POLL_MS)).await;
        }
    };
    let ended = async { while !matches!(signals.next().await, SignalCommand::End) {} };
    let wait_max = Duration::from_secs(limits::UPGRADE_RELOAD_SECONDS_MAX);
    tokio::select! {
        _ = timeout(wait_max, published) => ControlFlow::Continue(()),
        () = ended => ControlFlow::Break(()),
    }
}

#[cfg(test)]
mod tests {
    use rustbalance_status::ServiceStatus;

    use super::{FullStatus, KeysState, is_worth_waiting};

    #[test]
    fn only_a_reload_that_needs_no_operator_is_awaited() {
        let mut status = FullStatus::default();
        status.services.push(ServiceStatus::default());
        status.services[0].vault.state = KeysState::Open;
        assert!(!is_worth_waiting(&status));
        status.reload.unpublished.push("main".to_owned());
        assert!(is_worth_waiting(&status));
        status.services[0].vault.state = KeysState::Locked;
        assert!(!is_worth_waiting(&status));
    }
}
