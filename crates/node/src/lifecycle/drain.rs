//! Ends the process in order, on the control core: lets open streams finish, and closes the
//! introduction points.
//!
//! The shutdown has up to two steps. In the first step the process still accepts new clients. In
//! the second step it accepts none, and waits for the remaining clients to leave. The table gives
//! the longest time of each step, and the [`RunCommand`] that is in force. `drain_s` and
//! `drain_serves_new` are configuration keys.
//!
//! | cause | first step | second step |
//! |---|---|---|
//! | SIGTERM | skipped | `drain_s` (`Drain`) |
//! | SIGTERM with `drain_serves_new` | `drain_s` (`Stopping`) | 2 s |
//! | an upgrade | `drain_s` (`HandedOver`) | `drain_s` (`Drain`) |
//!
//! A node whose services all run on another node too skips the first step, whatever
//! `drain_serves_new` says: new clients go there, and no stream begins that the end would cut.
//!
//! Each step ends early once it has nothing to wait for.

use std::sync::atomic::Ordering;
use std::time::Duration;

use rustbalance_components::command::RunCommand;
use rustbalance_config::DASHBOARD_SERVICE;
use rustbalance_types::clock;
use tokio::time::{sleep, timeout};

use super::ControlCore;
use crate::limits;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long the links to relays must be almost idle before the last cells count as sent.
const QUIET_TIME: Duration = Duration::from_millis(limits::DRAIN_QUIET_MS);

impl ControlCore {
    /// Wait until the process is told to stop; then drain the clients, and stop this process's part
    /// in the cluster.
    pub(super) async fn drain_on_command(&self) {
        self.wait_for_command(RunCommand::Stopping).await;
        let drain_clients = async {
            tokio::select! {
                () = self.drain_clients() => {}
                () = self.wait_for_command(RunCommand::Stop) => {}
            }
        };
        let stop_cluster = async {
            // A node stays in the cluster as long as it accepts new clients, so that it still
            // learns which authorized clients have been revoked.
            self.wait_for_command(RunCommand::HandedOver).await;
            self.components.cluster.end().await;
        };
        futures::future::join(drain_clients, stop_cluster).await;
    }

    /// Run the steps in the module's table.
    async fn drain_clients(&self) {
        // `handoff` counts the open streams. Those that are open now become its "early streams".
        self.components.listeners.handoff.begin_drain();
        let is_stopping = *self.command.borrow() == RunCommand::Stopping;
        if is_stopping && self.do_other_nodes_serve() {
            self.close_points();
        }
        self.serve_until(RunCommand::HandedOver, self.wait_for_streams_before_drain()).await;
        self.components.listeners.end();
        let command = *self.command.borrow();
        if command == RunCommand::HandedOver {
            self.progress.send_modify(|progress| progress.handed_over = true);
            self.serve_until(RunCommand::Drain, self.wait_for_points_taken_over()).await;
        }
        if command == RunCommand::Stopping {
            self.refuse_new_clients();
            let wait_max = Duration::from_millis(limits::DRAIN_LAST_CLIENTS_MS);
            let _ = timeout(wait_max.min(self.drain_timeout), self.wait_for_clients_gone()).await;
            self.close_points();
        } else {
            self.close_points();
            let _ = timeout(self.drain_timeout, self.wait_for_clients_gone()).await;
        }
        if self.has_daemons() {
            // After its last stream has ended, a C tor daemon still has cells in its circuits'
            // queues.
            sleep(QUIET_TIME).await;
        }
        self.components.control_port.wait_until_passed().await;
    }

    /// Whether each service of this node has another machine that serves every port.
    fn do_other_nodes_serve(&self) -> bool {
        let services = self.components.registry.configured();
        let mut cluster_wide = services.iter().filter(|shared| shared.name() != DASHBOARD_SERVICE);
        self.is_node && cluster_wide.all(|shared| shared.service.best_percent_elsewhere() == 100)
    }

    /// Stop accepting new clients.
    ///
    /// A cluster node closes its introduction points, so that clients use other nodes. A process
    /// outside a cluster keeps its points open, and drops the introductions. A C tor client repeats
    /// an unanswered introduction, and so reaches the restarted process. If the point were closed,
    /// the client would avoid that point for two minutes.
    fn refuse_new_clients(&self) {
        match self.components.cluster.status() {
            Some(_) => self.close_points(),
            None => self
                .components
                .registry
                .all()
                .iter()
                .for_each(|shared| shared.service.drop_introductions()),
        }
    }

    /// Raise the command to `Drain`, at which the instances close their introduction points.
    fn close_points(&self) {
        self.command.send_modify(|command| *command = (*command).max(RunCommand::Drain));
    }

    /// Keep serving until `step_done` completes or the command reaches `next_command`, for at most
    /// `drain_s`.
    async fn serve_until(&self, next_command: RunCommand, step_done: impl Future<Output = ()>) {
        tokio::select! {
            () = self.wait_for_command(next_command) => {}
            _ = timeout(self.drain_timeout, step_done) => {}
        }
    }

    /// Wait until the process's command is `minimum` or a later stage of the shutdown.
    async fn wait_for_command(&self, minimum: RunCommand) {
        // Cannot fail: `self` holds the sender.
        let _ = self.command.subscribe().wait_for(|command| *command >= minimum).await;
    }

    /// Wait until the streams that were open when the drain began have ended, and their cells are
    /// acknowledged.
    async fn wait_for_streams_before_drain(&self) {
        while self.components.listeners.handoff.has_early_streams()
            || self.is_old_process_draining()
        {
            sleep(POLL_INTERVAL).await;
        }
        // A circuit records the end of a stream with a short delay.
        sleep(POLL_INTERVAL).await;
        let ended = clock::now();
        let registry = &self.components.registry;
        while registry.all().iter().any(|shared| shared.service.is_delivering(clock::since(ended)))
        {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Wait until the new process of an upgrade has taken over every introduction point. Until
    /// then, clients with an older descriptor use the points that remain here. Does not return
    /// while this process runs C tor daemons, since clients use the daemons' points too.
    async fn wait_for_points_taken_over(&self) {
        let registry = &self.components.registry;
        while self.has_daemons()
            || registry.all().iter().any(|shared| shared.service.has_open_points())
        {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Wait until no client is left, and the links to relays have sent almost nothing for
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
            || self.is_old_process_draining()
            || self.components.registry.all().iter().any(|shared| shared.service.is_busy())
    }

    /// Whether this process has replaced an old process that is still draining. The old process's
    /// streams use this process's links, and would be cut if this process ended.
    fn is_old_process_draining(&self) -> bool {
        self.components.change_lock.predecessor_runs.load(Ordering::Relaxed)
            && !self.progress.borrow().takes_over
    }
}
