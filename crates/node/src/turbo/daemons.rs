//! Changes the number of managed C tor daemons at run time. The control core runs
//! [`Turbo::follow_daemons`] for this.
//!
//! A new daemon is published once it has introduction points. A surplus daemon is *leaving*: the
//! other daemons' introduction points replace its points in the descriptors. C tor cannot close its
//! points and keep its clients. So a leaving daemon serves until clients get descriptors without
//! it, and ends when it has no stream. If the number of daemons is raised before that, the daemon
//! returns to service.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use rustbalance_runtime as runtime;
use rustbalance_types::clock;
use rustbalance_types::repeats::Repeats;

use super::{Turbo, is_out_of_descriptors};
use crate::daemons::make_directories;
use crate::limits;
use crate::services::registry::daemon_config;
use crate::traffic::listeners::Listeners;

/// The state of a leaving daemon.
struct Leaving {
    /// When the daemon began to leave.
    since: Instant,
    /// The number of streams that the daemon has had in all.
    streams_total: u64,
    /// When a stream last arrived or was still open.
    last_active: Instant,
}

/// The leaving daemons, by number.
type AllLeaving = BTreeMap<u16, Leaving>;

/// Choose `count` daemons to serve, and return their numbers. Existing daemons come first, then new
/// daemons with the smallest free numbers.
fn choose_daemons(count: u16, existing: &BTreeSet<u16>) -> BTreeSet<u16> {
    let new = (1..=limits::CTOR_INSTANCES_MAX).filter(|number| !existing.contains(number));
    existing.iter().copied().chain(new).take(usize::from(count)).collect()
}

impl Turbo {
    /// Add and remove daemons to match the wanted number, for as long as the future is polled. Runs
    /// on the control core.
    pub(crate) async fn follow_daemons(&self, listeners: &Listeners) {
        let mut wanted = self.daemons.watch_wanted_count();
        let error_log = Repeats::new();
        let mut leaving = AllLeaving::new();
        loop {
            let count = *wanted.borrow_and_update();
            let existing = self.daemons.numbers();
            let chosen = choose_daemons(count, &existing);
            if chosen == existing && leaving.is_empty() {
                // Cannot fail: `self` holds the sender.
                let _ = wanted.changed().await;
                continue;
            }
            let mut pause = Duration::from_millis(limits::TURBO_POLL_MS);
            // While changes are refused, the daemons stay as they are.
            if let Ok(_change) = self.change_lock.begin() {
                self.mark_leaving(&chosen);
                let ended = self.check_leaving(&chosen, &existing, &mut leaving, listeners);
                let mut numbers: BTreeSet<u16> = existing.union(&chosen).copied().collect();
                numbers.retain(|number| !ended.contains(number));
                if numbers != existing
                    && let Err(error) = self.set_daemons(numbers, listeners)
                {
                    if let Some(more) = error_log.allow() {
                        tracing::error!("the number of daemons cannot change: {error}{more}");
                    }
                    pause = Duration::from_secs(limits::TURBO_RETRY_SECONDS);
                }
            }
            runtime::sleep(pause).await;
        }
    }

    /// Mark every daemon outside `chosen` as leaving, so that the chosen daemons take its place in
    /// the descriptors.
    fn mark_leaving(&self, chosen: &BTreeSet<u16>) {
        for shared in self.registry.all() {
            for number in self.daemons.numbers() {
                if let Some(external) = shared.daemon_external(number) {
                    shared.service.table.set_external_leaves(&external, !chosen.contains(&number));
                }
            }
        }
    }

    /// Check the leaving daemons; returns the numbers of the daemons that can end.
    fn check_leaving(
        &self,
        chosen: &BTreeSet<u16>,
        existing: &BTreeSet<u16>,
        leaving: &mut AllLeaving,
        listeners: &Listeners,
    ) -> BTreeSet<u16> {
        let now = clock::now();
        leaving.retain(|number, _| existing.contains(number) && !chosen.contains(number));
        let mut ended = BTreeSet::new();
        for number in existing.difference(chosen) {
            let initial = Leaving { since: now, streams_total: 0, last_active: now };
            let daemon = leaving.entry(*number).or_insert(initial);
            let (open, total) = self.stream_counts(*number, listeners);
            if open > 0 || total != daemon.streams_total {
                daemon.streams_total = total;
                daemon.last_active = now;
            }
            let waited = now.saturating_duration_since(daemon.since);
            // The daemon must have had no stream for the time `quiet`. But clients that hold an
            // older descriptor may keep arriving. So after the longest wait, it is enough that no
            // stream is open.
            let is_overdue = waited > Duration::from_secs(limits::TURBO_LEAVE_SECONDS_MAX);
            let quiet = Duration::from_millis(limits::CTOR_QUIET_MS);
            let is_quiet = open == 0
                && (is_overdue || now.saturating_duration_since(daemon.last_active) >= quiet);
            let is_unpublished = self.registry.served().iter().all(|service| {
                let external = service.daemon_external(*number);
                external
                    .is_none_or(|external| is_out_of_descriptors(service, external.number, waited))
            });
            if is_quiet && is_unpublished {
                ended.insert(*number);
            }
        }
        ended
    }

    /// Returns a daemon's number of open streams, and the number of streams that it has had in all.
    fn stream_counts(&self, number: u16, listeners: &Listeners) -> (u64, u64) {
        let listeners = listeners.all();
        let daemon_listeners = listeners
            .iter()
            .filter(|listener| self.daemons.number_of(&listener.config().address) == Some(number));
        daemon_listeners.map(|listener| listener.status()).fold((0, 0), |(open, total), status| {
            (open + status.streams_open, total + status.streams_total)
        })
    }

    /// Make `after` the set of daemons. Creates the directories of new daemons, and updates the
    /// listeners and each service's list of external instances.
    fn set_daemons(&self, after: BTreeSet<u16>, listeners: &Listeners) -> Result<(), String> {
        let before = self.daemons.numbers();
        make_directories(&self.registry.common().state_dir, after.difference(&before).copied())?;
        let mut configured = listeners.configs();
        configured.retain(|config| self.daemons.number_of(&config.address).is_none());
        self.daemons.numbers_channel().send_replace(after.clone());
        if let Err(error) = listeners.set(&configured) {
            self.daemons.numbers_channel().send_replace(before);
            return Err(error.to_string());
        }
        for shared in self.registry.all_configured() {
            for number in after.difference(&before) {
                shared.service.table.add_external(daemon_config(*number));
            }
            for number in before.difference(&after) {
                if let Some(external) = shared.daemon_external(*number) {
                    shared.service.table.remove_external(&external);
                }
            }
        }
        tracing::info!("C tor daemons: {} -> {}", before.len(), after.len());
        Ok(())
    }
}
