//! The number of C tor daemons while the process runs.
//!
//! A daemon that comes is named in the descriptor once it has introduction points. One that is no
//! longer wanted leaves its share to the others, serves until clients get descriptors without it,
//! and ends when it has no stream: C tor has no other way to close its points and keep its clients.
//! Until then it can be wanted again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::{Turbo, has_left};
use crate::app::daemons::make_directories;
use crate::app::fronts::Fronts;
use crate::app::roster::daemon_config;
use crate::base::repeats::Repeats;
use crate::limits;
use crate::plane::front::Occupied;
use crate::runtime;

/// A daemon that is no longer wanted.
struct Leaving {
    /// Since when.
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
    pub(in crate::app) async fn follow_daemons(&self, fronts: &Fronts) {
        let (mut wanted, failed) = (self.daemons.wanted(), Repeats::new());
        let mut leaving = AllLeaving::new();
        loop {
            let count = *wanted.borrow_and_update();
            let there = self.daemons.numbers();
            let chosen = chosen(count, &there);
            if chosen == there && leaving.is_empty() {
                // The sender is ours.
                let _ = wanted.changed().await;
                continue;
            }
            let mut pause = Duration::from_millis(limits::TURBO_LOOK_MS);
            // A process that hands over leaves its daemons as they are; it may yet go on.
            if let Ok(_change) = self.changing.begin() {
                self.share(&chosen);
                let ended = self.look_at_leaving(&chosen, &there, &mut leaving, fronts);
                let now = &(&there | &chosen) - &ended;
                if now != there
                    && let Err(error) = self.set_numbers(now, fronts)
                {
                    let more = failed.say();
                    if let Some(more) = more {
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
        for one in self.roster.all() {
            for number in self.daemons.numbers() {
                if let Some(guest) = one.daemon_guest(number) {
                    one.service.set_guest_leaves(&guest, !chosen.contains(&number));
                }
            }
        }
    }

    /// Look at the daemons that leave; returns those that can end.
    fn look_at_leaving(
        &self,
        chosen: &BTreeSet<u16>,
        there: &BTreeSet<u16>,
        leaving: &mut AllLeaving,
        fronts: &Fronts,
    ) -> BTreeSet<u16> {
        let now = Instant::now();
        leaving.retain(|number, _| there.contains(number) && !chosen.contains(number));
        let mut ended = BTreeSet::new();
        for number in there.difference(chosen) {
            let begun = Leaving { since: now, streams: (0, now) };
            let one = leaving.entry(*number).or_insert(begun);
            let (open, total) = self.streams(*number, fronts);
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
            let is_unnamed = self.roster.served().iter().all(|service| {
                let guest = service.daemon_guest(*number);
                guest.is_none_or(|guest| has_left(service, guest.number, waited))
            });
            if is_quiet && is_unnamed {
                ended.insert(*number);
            }
        }
        ended
    }

    /// Streams that are open from a daemon, and those that came so far.
    fn streams(&self, number: u16, fronts: &Fronts) -> (u64, u64) {
        let fronts = fronts.all();
        let own = fronts
            .iter()
            .filter(|front| self.daemons.number_of(&front.config().address) == Some(number));
        let counted =
            own.map(|front| front.status()).map(|one| (one.streams_open, one.streams_total));
        counted.fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1))
    }

    /// Have these daemons and no others: their places at the services and their listeners first.
    fn set_numbers(&self, now: BTreeSet<u16>, fronts: &Fronts) -> Result<(), String> {
        let before = self.daemons.numbers();
        make_directories(&self.state_dir, now.difference(&before).copied())?;
        let mut others = fronts.configs();
        others.retain(|one| self.daemons.number_of(&one.address).is_none());
        self.daemons.all().send_replace(now.clone());
        if let Err(error) = fronts.set(&others, Occupied::Refuse) {
            self.daemons.all().send_replace(before);
            return Err(error.to_string());
        }
        for one in self.roster.all() {
            for number in now.difference(&before) {
                one.service.add_guest(daemon_config(*number));
            }
            for number in before.difference(&now) {
                if let Some(guest) = one.daemon_guest(*number) {
                    one.service.remove_guest(&guest);
                }
            }
        }
        tracing::info!("C tor daemons: {} -> {}", before.len(), now.len());
        Ok(())
    }
}
