//! The dashboard's place in the life of a process: it begins with the state directory, and ends
//! when a new process takes over.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::watch;

use super::Desk;
use crate::admin::{StatusSource, http};
use crate::app::order::Order;
use crate::config::{Config, DASHBOARD_SOCKET};
use crate::limits;

impl Desk {
    /// Serve the dashboard, once the state directory is ours as `owner` says. Does not come back:
    /// where the address cannot be had, clients are served all the same, and it is tried again. The
    /// process that this one takes over from has it until that one has a successor.
    pub(in crate::app) async fn serve_dashboard(
        self: &Arc<Desk>,
        mut owner: watch::Receiver<bool>,
        replace: bool,
    ) {
        let Some((address, hosts)) = self.dashboard.clone() else {
            return std::future::pending().await;
        };
        if owner.wait_for(|owner| *owner).await.is_err() {
            return std::future::pending().await;
        }
        let served = async {
            let mut told = (String::new(), false);
            loop {
                let source: Arc<dyn StatusSource> = Arc::clone(self) as _;
                let mut order = self.order.subscribe();
                let drains = async {
                    let _ = order.wait_for(|order| *order >= Order::Drain).await;
                };
                let (place, state_dir) = ((address, DASHBOARD_SOCKET), self.state_dir.path());
                let ended = http::serve_as(hosts.clone(), place, state_dir, source, drains).await;
                let error = ended.err().map(|error| error.to_string()).unwrap_or_default();
                // Once the old process has ended, the same error is news.
                let beside = replace && self.beside_predecessor.load(Ordering::Relaxed);
                if told != (error.clone(), beside) {
                    match beside {
                        true => tracing::debug!("the old process has the dashboard: {error}"),
                        false => tracing::error!("there is no dashboard: {error}"),
                    }
                    told = (error, beside);
                }
                tokio::time::sleep(Duration::from_millis(limits::HTTP_RETRY_MS)).await;
            }
        };
        let mut order = self.order.subscribe();
        tokio::select! {
            () = served => {}
            // The new process waits for the address.
            _ = order.wait_for(|order| *order == Order::HandedOver) => {}
        }
        std::future::pending().await
    }
}

/// What keeps the dashboard from its address.
pub(in crate::app) fn dashboard_problem(config: &Config) -> Option<String> {
    http::check(config.admin.listen?).err().map(|error| error.to_string())
}
