//! The orderly end of a process.
//!
//! | cause | first step: still accept new clients | last step: accept no new client |
//! |---|---|---|
//! | SIGTERM | skipped | `Drain`, up to `drain_s` |
//! | SIGTERM with `drain_serves_new` | `Stopping`, up to `drain_s` | up to 2 s |
//! | an upgrade | `HandedOver`, up to `drain_s` | `Drain`, up to `drain_s` |
//!
//! The names are values of [`RunCommand`]. Each step ends early once it has nothing to wait for.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use rustbalance_components::command::RunCommand;
use tokio::time::{sleep, timeout};

use super::ControlCore;
use crate::limits;

const POLL: Duration = Duration::from_millis(50);
const QUIET: Duration = Duration::from_millis(limits::DRAIN_QUIET_MS);

impl ControlCore {
    /// Wait until the process is told to stop; then drain the clients, and stop this process's part
    /// in the cluster.
    pub(super) async fn drain_on_command(&self) {
        self.wait_for_command(RunCommand::Stopping).await;
        let clients = async {
            tokio::select! {
                () = self.drain_clients() => {}
                () = self.wait_for_command(RunCommand::Stop) => {}
            }
        };
        let cluster = async {
            // As long as a node accepts new clients, it needs the cluster's revocations.
            self.wait_for_command(RunCommand::HandedOver).await;
            self.components.cluster.end().await;
        };
        futures::future::join(clients, cluster).await;
    }

    async fn drain_clients(&self) {
        self.components.listeners.handoff.begin_drain();
        self.serve_until(RunCommand::HandedOver, self.wait_for_early_streams()).await;
        self.components.listeners.end();
        let command = *self.command.borrow();
        if command == RunCommand::HandedOver {
            self.progress.send_modify(|progress| progress.handed_over = true);
            self.serve_until(RunCommand::Drain, self.wait_for_points_taken()).await;
        }
        if command == RunCommand::Stopping {
            self.refuse_new_clients();
            let wait_max = Duration::from_millis(limits::DRAIN_LAST_CLIENTS_MS);
            let _ = timeout(wait_max.min(self.drain), self.wait_for_clients_gone()).await;
            self.close_points();
        } else {
            self.close_points();
            let _ = timeout(self.drain, self.wait_for_clients_gone()).await;
        }
        if self.has_daemons() {
            // After the last stream, a daemon still has cells in its circuits' queues.
            sleep(QUIET).await;
        }
    }

    /// Accept no new client. A cluster node closes its introduction points, so that clients use
    /// other nodes. A process outside a cluster keeps them open and drops introductions: a C tor
    /// client repeats an unanswered introduction and then reaches the restarted process, but avoids
    /// a closed point for two minutes.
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

    /// Wait until a step is `done` or the `next` command has arrived, for at most `drain_s`.
    async fn serve_until(&self, next: RunCommand, done: impl Future<Output = ()>) {
        tokio::select! {
            () = self.wait_for_command(next) => {}
            _ = timeout(self.drain, done) => {}
        }
    }

    /// Wait until the process's command is `minimum` or a later stage of the shutdown.
    async fn wait_for_command(&self, minimum: RunCommand) {
        // Cannot fail: `self` holds the sender.
        let _ = self.command.subscribe().wait_for(|command| *command >= minimum).await;
    }

    /// Wait until the streams that were open when the drain began have ended, and their cells are
    /// acknowledged.
    async fn wait_for_early_streams(&self) {
        while self.components.listeners.handoff.has_early_streams()
            || self.is_old_process_draining()
        {
            sleep(POLL).await;
        }
        // A circuit records the end of a stream with a short delay.
        sleep(POLL).await;
        let ended = Instant::now();
        let registry = &self.components.registry;
        while registry.all().iter().any(|shared| shared.service.is_delivering(ended.elapsed())) {
            sleep(POLL).await;
        }
    }

    /// Wait until the new process has taken over every introduction point. Until then, clients with
    /// an older descriptor use the points that remain here. Does not return while there are C tor
    /// daemons, since clients use their points too.
    async fn wait_for_points_taken(&self) {
        let registry = &self.components.registry;
        while self.has_daemons()
            || registry.all().iter().any(|shared| shared.service.has_open_points())
        {
            sleep(POLL).await;
        }
    }

    /// Wait until no client is left and the links have been quiet for a moment. The quiet shows
    /// that the last cells were sent: no SENDME follows a stream's last few cells, and arti's
    /// circuits do not report their queued cells.
    async fn wait_for_clients_gone(&self) {
        let group = &self.components.cores.group;
        let mut quiet_since = Instant::now();
        let (_, mut sent_before) = group.link_bytes();
        loop {
            let (_, sent) = group.link_bytes();
            if self.is_busy() || sent - sent_before > limits::DRAIN_QUIET_BYTES {
                quiet_since = Instant::now();
                sent_before = sent;
            } else if quiet_since.elapsed() >= QUIET || group.links().is_empty() {
                return;
            }
            sleep(POLL).await;
        }
    }

    fn has_daemons(&self) -> bool {
        !self.components.daemons.numbers().is_empty()
    }

    fn is_busy(&self) -> bool {
        self.components.listeners.handoff.is_busy()
            || self.is_old_process_draining()
            || self.components.registry.all().iter().any(|shared| shared.service.is_busy())
    }

    /// Whether the old process of an upgrade drains. Its streams use this process's links, and
    /// would be cut if this process ended.
    fn is_old_process_draining(&self) -> bool {
        self.components.change_lock.predecessor_runs.load(Ordering::Relaxed)
            && !self.progress.borrow().takes_over
    }
}
