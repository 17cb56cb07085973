//! Changes the number of C tor daemons at run time.
//!
//! A new daemon is published once it has introduction points. A daemon that is no longer wanted
//! leaves its share to the other daemons. C tor cannot close its points and keep its clients, so
//! the daemon serves until clients get descriptors without it, and ends when it has no stream.
//! Until then, raising the number again puts it back into service.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use rustbalance_proxy::listener::Occupied;
use rustbalance_runtime as runtime;
use rustbalance_types::repeats::Repeats;

use super::{Turbo, has_left};
use crate::daemons::make_directories;
use crate::limits;
use crate::listeners::Listeners;
use crate::registry::daemon_config;

/// A daemon that is no longer wanted.
struct Leaving {
    since: Instant,
    /// The daemon's total of streams, and when a stream last arrived or was still open.
    streams: (u64, Instant),
}

/// The daemons that are not wanted any more, by number.
type AllLeaving = BTreeMap<u16, Leaving>;

/// Returns the numbers of the `wanted` daemons that should serve: existing daemons first, then new
/// daemons with the smallest free numbers.
fn chosen(wanted: u16, existing: &BTreeSet<u16>) -> BTreeSet<u16> {
    let new = (1..=limits::CTOR_INSTANCES_MAX).filter(|number| !existing.contains(number));
    existing.iter().copied().chain(new).take(usize::from(wanted)).collect()
}

impl Turbo {
    /// Add and remove daemons to match the wanted number, for as long as the future is polled. Runs
    /// on the control core.
    pub async fn follow_daemons(&self, listeners: &Listeners) {
        let mut wanted = self.daemons.wanted();
        let error_log = Repeats::new();
        let mut leaving = AllLeaving::new();
        loop {
            let count = *wanted.borrow_and_update();
            let existing = self.daemons.numbers();
            let chosen = chosen(count, &existing);
            if chosen == existing && leaving.is_empty() {
                // Cannot fail: `self` holds the sender.
                let _ = wanted.changed().await;
                continue;
            }
            let mut pause = Duration::from_millis(limits::TURBO_POLL_MS);
            // During a hand-over the daemons stay as they are, since the upgrade may fail.
            if let Ok(_change) = self.change_lock.begin() {
                self.mark_leaving(&chosen);
                let ended = self.check_leaving(&chosen, &existing, &mut leaving, listeners);
                let numbers = &(&existing | &chosen) - &ended;
                if numbers != existing
                    && let Err(error) = self.set_numbers(numbers, listeners)
                {
                    if let Some(more) = error_log.say() {
                        tracing::error!("the number of daemons cannot change: {error}{more}");
                    }
                    pause = Duration::from_secs(limits::TURBO_RETRY_SECONDS);
                }
            }
            runtime::sleep(pause).await;
        }
    }

    /// Mark the daemons that are not chosen as leaving, so that the other daemons get their share.
    fn mark_leaving(&self, chosen: &BTreeSet<u16>) {
        for form in self.registry.all() {
            for number in self.daemons.numbers() {
                if let Some(external) = form.daemon_external(number) {
                    form.service.set_external_leaves(&external, !chosen.contains(&number));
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
        let now = Instant::now();
        leaving.retain(|number, _| existing.contains(number) && !chosen.contains(number));
        let mut ended = BTreeSet::new();
        for number in existing.difference(chosen) {
            let begun = Leaving { since: now, streams: (0, now) };
            let daemon = leaving.entry(*number).or_insert(begun);
            let (open, total) = self.streams(*number, listeners);
            if open > 0 || total != daemon.streams.0 {
                daemon.streams = (total, now);
            }
            let waited = now.saturating_duration_since(daemon.since);
            // Clients that hold an older descriptor may keep arriving, so after the timeout no
            // quiet time is required.
            let quiet = match waited > Duration::from_secs(limits::TURBO_LEAVE_SECONDS_MAX) {
                false => Duration::from_millis(limits::CTOR_QUIET_MS),
                true => Duration::ZERO,
            };
            let is_quiet = open == 0 && now.saturating_duration_since(daemon.streams.1) >= quiet;
            let is_unpublished = self.registry.served().iter().all(|service| {
                let external = service.daemon_external(*number);
                external.is_none_or(|external| has_left(service, external.number, waited))
            });
            if is_quiet && is_unpublished {
                ended.insert(*number);
            }
        }
        ended
    }

    /// Returns a daemon's number of open streams, and its total of streams.
    fn streams(&self, number: u16, listeners: &Listeners) -> (u64, u64) {
        let listeners = listeners.all();
        let own = listeners
            .iter()
            .filter(|listener| self.daemons.number_of(&listener.config().address) == Some(number));
        own.map(|listener| listener.status()).fold((0, 0), |(open, total), status| {
            (open + status.streams_open, total + status.streams_total)
        })
    }

    /// Change the set of daemons, with their directories, listeners and external instances.
    fn set_numbers(&self, after: BTreeSet<u16>, listeners: &Listeners) -> Result<(), String> {
        let before = self.daemons.numbers();
        make_directories(&self.state_dir, after.difference(&before).copied())?;
        let mut configured = listeners.configs();
        configured.retain(|config| self.daemons.number_of(&config.address).is_none());
        self.daemons.all().send_replace(after.clone());
        if let Err(error) = listeners.set(&configured, Occupied::Refuse) {
            self.daemons.all().send_replace(before);
            return Err(error.to_string());
        }
        for form in self.registry.all_configured() {
            for number in after.difference(&before) {
                form.service.add_external(daemon_config(*number));
            }
            for number in before.difference(&after) {
                if let Some(external) = form.daemon_external(*number) {
                    form.service.remove_external(&external);
                }
            }
        }
        tracing::info!("C tor daemons: {} -> {}", before.len(), after.len());
        Ok(())
    }
}
