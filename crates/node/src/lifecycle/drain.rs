//! Ends the process in order: lets open streams finish, and closes the introduction points. The
//! control core runs [`ProcessContext::drain`], which performs the [`DrainStep`] that the state
//! machine names.
//!
//! The table gives the longest time of each step. A step ends early once it has nothing to wait
//! for. `drain_s` and `drain_serves_new` are configuration keys.
//!
//! | cause | while new clients are accepted | afterwards |
//! |---|---|---|
//! | SIGTERM | `OpenStreams`: `drain_s` | `LastClients`: 2 s |
//! | SIGTERM with `drain_serves_new = false` | no step | `Clients`: `drain_s` |
//! | an upgrade | `OldDescriptors`: `drain_s` | `MovingStreams`: an hour |
//! | a rationed upgrade | `OldDescriptors`: `drain_s` | `Clients`: `drain_s` |
//! | SIGTERM, while other nodes serve all services | `Successor`: 20 s | `Clients`: `drain_s` |

use std::sync::Arc;
use std::time::Duration;

use crate::run_command::RunCommand;
use rustbalance_onion::service::eviction;
use rustbalance_proxy::IdleLimit;
use rustbalance_types::clock;
use tokio::time::{sleep, timeout};

use super::context::ProcessContext;
use super::machine::LifecycleMachine;
use super::steps::{DrainAction, DrainFacts, DrainStep};
use crate::limits;
use crate::wiring::Components;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long the links to relays must be almost idle before the last cells count as sent.
const QUIET_TIME: Duration = Duration::from_millis(limits::DRAIN_QUIET_MS);

impl ProcessContext {
    /// Waits until the process is commanded to end. Then drains the clients, and leaves the
    /// cluster.
    pub(crate) async fn drain(&self) {
        let drain_clients = async {
            let idle_limit = IdleLimit::new(self.config.drain);
            tokio::select! {
                () = self.run_drain_steps(&idle_limit) => {}
                () = self.lifecycle.wait_until(|state| state.command() == RunCommand::Stop) => {}
            }
            log_idle_cuts(&idle_limit);
        };
        let leave_cluster = async {
            // A node stays in the cluster as long as it accepts new clients, so that it still
            // learns which authorized clients have been revoked.
            self.lifecycle.wait_until(|state| state.command() >= RunCommand::HandedOver).await;
            self.components.cluster.end().await;
        };
        futures::future::join(drain_clients, leave_cluster).await;
    }

    async fn run_drain_steps(&self, idle_limit: &Arc<IdleLimit>) {
        loop {
            let step = self.lifecycle.state().drain_step();
            if step == DrainStep::Finished {
                return;
            }
            tokio::select! {
                () = self.lifecycle.wait_until(LifecycleMachine::is_drain_step_overtaken) => {}
                () = self.perform(step, idle_limit) => {}
            }
            let facts = DrainFacts {
                is_node: self.is_node(),
                other_nodes_serve: self.components.cluster.can_hand_over(),
            };
            for action in self.lifecycle.update(|machine| machine.drain_step_ended(facts)) {
                self.act(*action);
            }
        }
    }

    async fn perform(&self, step: DrainStep, idle_limit: &Arc<IdleLimit>) {
        let time_max = self.config.drain;
        match step {
            DrainStep::NotBegun | DrainStep::Finished => std::future::pending().await,
            DrainStep::Successor => {
                let time_max = Duration::from_secs(limits::DRAIN_SUCCESSOR_SECONDS_MAX);
                at_most(time_max, self.components.cluster.hand_over()).await;
            }
            DrainStep::OpenStreams => at_most(time_max, self.wait_for_open_streams()).await,
            DrainStep::OldDescriptors => at_most(time_max, self.wait_for_points_taken()).await,
            DrainStep::MovingStreams => self.serve_moving_streams(idle_limit).await,
            DrainStep::LastClients => {
                let time_max = time_max.min(Duration::from_millis(limits::DRAIN_LAST_CLIENTS_MS));
                at_most(time_max, self.wait_for_clients_gone()).await;
            }
            DrainStep::Clients => at_most(time_max, self.wait_for_clients_gone()).await,
            DrainStep::Flush => {
                if self.has_daemons() {
                    // After its last stream has ended, a C tor daemon still has queued cells.
                    sleep(QUIET_TIME).await;
                }
                if self.lifecycle.state().has_released() {
                    self.controllers.wait_until_passed().await;
                }
            }
        }
    }

    fn act(&self, action: DrainAction) {
        let Components { listeners, registry, .. } = &self.components;
        match action {
            DrainAction::MarkOpenStreams => listeners.handoff.begin_drain(),
            DrainAction::CloseListeners => listeners.end(),
            DrainAction::ReportHandedOver => {
                self.progress.send_modify(|progress| progress.handed_over = true);
            }
            DrainAction::DropIntroductions => {
                registry.all().iter().for_each(|shared| shared.service.drop_introductions());
            }
        }
    }

    /// Waits until the streams that were open when the drain began have ended, and their cells are
    /// acknowledged.
    async fn wait_for_open_streams(&self) {
        let Components { listeners, registry, .. } = &self.components;
        while listeners.handoff.has_early_streams() || self.lifecycle.state().carries_old_streams()
        {
            sleep(POLL_INTERVAL).await;
        }
        // A circuit records the end of a stream with a short delay.
        sleep(POLL_INTERVAL).await;
        let ended = clock::now();
        while registry.all().iter().any(|shared| shared.service.is_delivering(clock::since(ended)))
        {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until the new process of an upgrade has taken over every introduction point. Until
    /// then, clients with an older descriptor use the points that remain here. Does not return
    /// while this process runs C tor daemons, since clients use the daemons' points too.
    async fn wait_for_points_taken(&self) {
        let registry = &self.components.registry;
        while self.has_daemons()
            || registry.all().iter().any(|shared| shared.service.has_open_points())
        {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Serves the open streams until they have ended, for an hour at most. Cuts those that move no
    /// byte for `drain_s`.
    async fn serve_moving_streams(&self, idle_limit: &Arc<IdleLimit>) {
        let Components { cores, listeners, registry, .. } = &self.components;
        let streams = listeners.handoff.streams();
        if streams > 0 {
            tracing::info!(streams, "the old process keeps its streams while they move bytes");
        }
        for core in cores.group.cores() {
            let idle_limit = Arc::clone(idle_limit);
            core.spawn(async move { idle_limit.impose() });
        }
        let close_idle_circuits = async {
            loop {
                sleep(Duration::from_millis(limits::DRAIN_MOVING_POLL_MS)).await;
                log_idle_cuts(idle_limit);
                for shared in registry.all() {
                    eviction::close_idle_for(&shared.service, self.config.drain);
                }
            }
        };
        tokio::select! {
            () = self.wait_for_clients_gone() => {}
            () = sleep(Duration::from_secs(limits::DRAIN_MOVING_SECONDS_MAX)) => {
                tracing::warn!("the old process has kept its streams for an hour, and ends");
            }
            () = close_idle_circuits => {}
        }
    }

    /// Waits until the C tor daemons have to end although this process goes on. The new process
    /// starts its own daemons only then, so theirs are the streams that get no more than `drain_s`.
    pub(crate) async fn wait_for_end_of_daemons(&self) {
        self.lifecycle.wait_until(|state| state.drain_step() == DrainStep::MovingStreams).await;
        sleep(self.config.drain).await;
        if self.has_daemons() {
            tracing::warn!("the old process ends its C tor daemons, and cuts their streams");
        }
    }

    /// Waits until no client is left, and the links to relays have sent almost nothing for
    /// [`QUIET_TIME`]. Only idle links show that the last cells were sent: no SENDME follows a
    /// stream's last few cells, and arti's circuits do not report their queued cells.
    async fn wait_for_clients_gone(&self) {
        let group = &self.components.cores.group;
        let mut quiet_since = clock::now();
        let (_, mut sent_before) = group.link_bytes();
        loop {
            let (_, sent) = group.link_bytes();
            if self.is_busy() || sent - sent_before > limits::DRAIN_QUIET_BYTES {
                quiet_since = clock::now();
                sent_before = sent;
            } else if clock::since(quiet_since) >= QUIET_TIME || group.links().is_empty() {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether this process manages C tor daemons.
    fn has_daemons(&self) -> bool {
        !self.components.daemons.numbers().is_empty()
    }

    /// Whether clients are still being served, here or by the old process of an upgrade.
    fn is_busy(&self) -> bool {
        self.components.listeners.handoff.is_busy()
            || self.lifecycle.state().carries_old_streams()
            || self.components.registry.all().iter().any(|shared| shared.service.is_busy())
    }
}

fn log_idle_cuts(idle_limit: &IdleLimit) {
    let streams = idle_limit.take_ended_streams();
    if streams > 0 {
        tracing::info!(streams, "the old process has cut streams that moved no bytes");
    }
}

/// Runs `wait` until it ends or `time_max` is over.
async fn at_most(time_max: Duration, wait: impl Future<Output = ()>) {
    let _ = timeout(time_max, wait).await;
}
