//! The number of C tor daemons while the process runs.
//!
//! A new daemon is published once it has introduction points. A daemon that is no longer wanted
//! leaves its share to the others, serves until clients get descriptors without it, and ends when
//! it has no stream: C tor has no other way to close its points and keep its clients. Until then it
//! can be wanted again.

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
    /// Streams that came to it so far, and when the last one did, or was still open.
    streams: (u64, Instant),
}

/// The daemons that are not wanted any more, by number.
type AllLeaving = BTreeMap<u16, Leaving>;

/// Which daemons are to serve: of those that are there the first ones, and new ones with the
/// smallest numbers that are free.
fn chosen(wanted: u16, there: &BTreeSet<u16>) -> BTreeSet<u16> {
    let new = (1..=limits::CTOR_INSTANCES_MAX).filter(|number| !there.contains(number));
    there.iter().copied().chain(new).take(usize::from(wanted)).collect()
}

impl Turbo {
    /// Have as many daemons as are wanted, for as long as the future is polled. On the control
    /// core.
    pub async fn follow_daemons(&self, listeners: &Listeners) {
        let (mut wanted, failed) = (self.daemons.wanted(), Repeats::new());
        let mut leaving = AllLeaving::new();
        loop {
            let count = *wanted.borrow_and_update();
            let there = self.daemons.numbers();
            let chosen = chosen(count, &there);
            if chosen == there && leaving.is_empty() {
                // Cannot fail: `self` holds the sender.
                let _ = wanted.changed().await;
                continue;
            }
            let mut pause = Duration::from_millis(limits::TURBO_POLL_MS);
            // During a hand-over the daemons stay as they are, since the upgrade may fail.
            if let Ok(_change) = self.change_lock.begin() {
                self.share(&chosen);
                let ended = self.check_leaving(&chosen, &there, &mut leaving, listeners);
                let now = &(&there | &chosen) - &ended;
                if now != there
                    && let Err(error) = self.set_numbers(now, listeners)
                {
                    if let Some(more) = failed.say() {
                        tracing::error!("the number of daemons cannot change: {error}{more}");
                    }
                    pause = Duration::from_secs(limits::TURBO_RETRY_SECONDS);
                }
            }
            runtime::sleep(pause).await;
        }
    }

    /// Have the daemons that are not chosen leave their share to the others.
    fn share(&self, chosen: &BTreeSet<u16>) {
        for one in self.registry.all() {
            for number in self.daemons.numbers() {
                if let Some(external) = one.daemon_external(number) {
                    one.service.set_external_leaves(&external, !chosen.contains(&number));
                }
            }
        }
    }

    /// Check the leaving daemons; returns those that can end.
    fn check_leaving(
        &self,
        chosen: &BTreeSet<u16>,
        there: &BTreeSet<u16>,
        leaving: &mut AllLeaving,
        listeners: &Listeners,
    ) -> BTreeSet<u16> {
        let now = Instant::now();
        leaving.retain(|number, _| there.contains(number) && !chosen.contains(number));
        let mut ended = BTreeSet::new();
        for number in there.difference(chosen) {
            let begun = Leaving { since: now, streams: (0, now) };
            let one = leaving.entry(*number).or_insert(begun);
            let (open, total) = self.streams(*number, listeners);
            if open > 0 || total != one.streams.0 {
                one.streams = (total, now);
            }
            let waited = now.saturating_duration_since(one.since);
            // Clients that hold an older descriptor may come again and again.
            let quiet = match waited > Duration::from_secs(limits::TURBO_LEAVE_SECONDS_MAX) {
                false => Duration::from_millis(limits::CTOR_QUIET_MS),
                true => Duration::ZERO,
            };
            let is_quiet = open == 0 && now.saturating_duration_since(one.streams.1) >= quiet;
            let is_unnamed = self.registry.served().iter().all(|service| {
                let external = service.daemon_external(*number);
                external.is_none_or(|external| has_left(service, external.number, waited))
            });
            if is_quiet && is_unnamed {
                ended.insert(*number);
            }
        }
        ended
    }

    /// Streams that are open from a daemon, and those that came so far.
    fn streams(&self, number: u16, listeners: &Listeners) -> (u64, u64) {
        let listeners = listeners.all();
        let own = listeners
            .iter()
            .filter(|listener| self.daemons.number_of(&listener.config().address) == Some(number));
        let counted =
            own.map(|listener| listener.status()).map(|one| (one.streams_open, one.streams_total));
        counted.fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1))
    }

    /// Change the set of daemons, with their directories, listeners and external instances.
    fn set_numbers(&self, now: BTreeSet<u16>, listeners: &Listeners) -> Result<(), String> {
        let before = self.daemons.numbers();
        make_directories(&self.state_dir, now.difference(&before).copied())?;
        let mut others = listeners.configs();
        others.retain(|one| self.daemons.number_of(&one.address).is_none());
        self.daemons.all().send_replace(now.clone());
        if let Err(error) = listeners.set(&others, Occupied::Refuse) {
            self.daemons.all().send_replace(before);
            return Err(error.to_string());
        }
        for one in self.registry.all_configured() {
            for number in now.difference(&before) {
                one.service.add_external(daemon_config(*number));
            }
            for number in before.difference(&now) {
                if let Some(external) = one.daemon_external(*number) {
                    one.service.remove_external(&external);
                }
            }
        }
        tracing::info!("C tor daemons: {} -> {}", before.len(), now.len());
        Ok(())
    }
}
