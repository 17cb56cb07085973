//! The orderly end of a process.
//!
//! ```text
//!   SIGTERM -----------------------------------------------------> Drain, for drain_s --> end
//!   SIGTERM with drain_serves_new --> Stopping, for drain_s -----> last clients, 2 s ---> end
//!   an upgrade ---------------------> HandedOver, for drain_s ---> Drain, for drain_s --> end
//! ```
//!
//! The last step takes no new client. Each step ends early once it has nothing to wait for.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use rustbalance_components::command::RunCommand;
use tokio::time::{sleep, timeout};

use super::ControlCore;
use crate::limits;

const POLL: Duration = Duration::from_millis(50);
const QUIET: Duration = Duration::from_millis(limits::DRAIN_QUIET_MS);

impl ControlCore {
    /// Wait for the command to leave; then let clients and the cluster go.
    pub(super) async fn drain_when_told(&self) {
        self.told(RunCommand::Stopping).await;
        let clients = async {
            tokio::select! {
                () = self.drain_clients() => {}
                () = self.told(RunCommand::Stop) => {}
            }
        };
        let cluster = async {
            // While it takes new clients, a node has to hear of clients that are removed.
            self.told(RunCommand::HandedOver).await;
            self.components.cluster.end().await;
        };
        futures::future::join(clients, cluster).await;
    }

    async fn drain_clients(&self) {
        self.components.listeners.handoff.begin_drain();
        self.serve_until(RunCommand::HandedOver, self.early_streams_end()).await;
        self.components.listeners.end();
        let command = *self.command.borrow();
        if command == RunCommand::HandedOver {
            self.progress.send_modify(|progress| progress.handed_over = true);
            self.serve_until(RunCommand::Drain, self.points_move()).await;
        }
        if command == RunCommand::Stopping {
            self.turn_new_clients_away();
            let longest = Duration::from_millis(limits::DRAIN_LAST_CLIENTS_MS);
            let _ = timeout(longest.min(self.drain), self.clients_leave()).await;
            self.close_points();
        } else {
            self.close_points();
            let _ = timeout(self.drain, self.clients_leave()).await;
        }
        if self.has_daemons() {
            // After the last stream, a daemon still has cells in its circuits' queues.
            sleep(QUIET).await;
        }
    }

    /// C tor's client repeats an introduction that gets no rendezvous, and then finds the next
    /// process. A closed point it avoids for two minutes, which is right only beside other nodes.
    fn turn_new_clients_away(&self) {
        match self.components.cluster.status() {
            Some(_) => self.close_points(),
            None => self
                .components
                .registry
                .all()
                .iter()
                .for_each(|form| form.service.drop_introductions()),
        }
    }

    fn close_points(&self) {
        self.command.send_modify(|command| *command = (*command).max(RunCommand::Drain));
    }

    /// Wait until a step is `done` or the `next` command has come, for at most `drain_s`.
    async fn serve_until(&self, next: RunCommand, done: impl Future<Output = ()>) {
        tokio::select! {
            () = self.told(next) => {}
            _ = timeout(self.drain, done) => {}
        }
    }

    async fn told(&self, least: RunCommand) {
        // Cannot fail: `self` holds the sender.
        let _ = self.command.subscribe().wait_for(|command| *command >= least).await;
    }

    /// Wait until the streams from before the command have ended, and their cells are acknowledged.
    async fn early_streams_end(&self) {
        while self.components.listeners.handoff.has_early_streams() || self.carries_old_process() {
            sleep(POLL).await;
        }
        // A stream's circuit notes its end a moment later.
        sleep(POLL).await;
        let ended = Instant::now();
        let registry = &self.components.registry;
        while registry.all().iter().any(|form| form.service.is_delivering(ended.elapsed())) {
            sleep(POLL).await;
        }
    }

    /// Wait until the new process has taken every point. Clients that hold an older descriptor
    /// still come to the others, and to those of C tor daemons.
    async fn points_move(&self) {
        let registry = &self.components.registry;
        while self.has_daemons() || registry.all().iter().any(|form| form.service.has_open_points())
        {
            sleep(POLL).await;
        }
    }

    /// Wait until no client is left and the links have been quiet for a moment. No SENDME follows a
    /// stream's last few cells, and arti's circuits do not tell what they hold.
    async fn clients_leave(&self) {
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
            || self.carries_old_process()
            || self.components.registry.all().iter().any(|form| form.service.is_busy())
    }

    /// Whether the old process of an upgrade drains. Its streams end with this process's links.
    fn carries_old_process(&self) -> bool {
        self.components.change_lock.beside_predecessor.load(Ordering::Relaxed)
            && !self.progress.borrow().takes_over
    }
}
