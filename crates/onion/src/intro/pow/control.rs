//! The control core's part of proof of work: seeds, their files, and the effort. The publisher owns
//! it, and tells it the time.

use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

use rustbalance_types::repeats::Repeats;
use rustbalance_types::timers::shortened;
use tor_hscrypto::pk::HsBlindId;

use super::nonces::NonceFile;
use super::renewal::{FloodSigns, PointRenewal};
use super::seeds::{LiveSeed, Puzzle, SlotSeed};
use super::{PowDefence, effort};
use crate::limits::{POW_FALL_SECONDS, POW_SYNC_MS, POW_UPDATE_SECONDS};
use crate::publish::period::PeriodKeys;

/// Keeps the seeds and the effort of one service. Writes the last nonces when it is dropped.
pub(crate) struct PowControl {
    name: String,
    directory: PathBuf,
    /// The seeds that the cores have, each with its file.
    seeds: Vec<(Arc<LiveSeed>, NonceFile)>,
    /// The seed of the current slot, by the blinded key of its period.
    current: Vec<(HsBlindId, SlotSeed)>,
    /// When the next poll is due; `None` before the first.
    poll_at: Option<Instant>,
    updated_at: Option<Instant>,
    /// When there was last a reason to set it.
    set_at: Option<Instant>,
    /// Files that could not be used, for the log.
    failures: Repeats,
    /// When the points are replaced for a flood.
    renewal: PointRenewal,
    /// Whether introductions waited long when the effort was last computed.
    is_congested: bool,
}

impl PowControl {
    /// For the service of this name, whose nonces are kept in `directory`.
    pub(crate) fn new(name: &str, directory: PathBuf) -> PowControl {
        PowControl {
            name: name.to_owned(),
            directory,
            seeds: Vec::new(),
            current: Vec::new(),
            poll_at: None,
            updated_at: None,
            set_at: None,
            failures: Repeats::new(),
            renewal: PointRenewal::default(),
            is_congested: false,
        }
    }

    pub(crate) fn poll_at(&self) -> Option<Instant> {
        self.poll_at
    }

    /// Exchange nonces with the files, drop old seeds and compute the effort, each if it is due.
    pub(crate) fn poll(&mut self, pow: &PowDefence, now: Instant, now_seconds: u64) {
        if self.poll_at.is_some_and(|at| now < at) {
            return;
        }
        let is_first = self.poll_at.replace(now + Duration::from_millis(POW_SYNC_MS)).is_none();
        let before = self.seeds.len();
        self.seeds.retain(|(seed, _)| now_seconds < seed.until_seconds);
        if is_first || self.seeds.len() < before {
            self.share(pow);
            if let Err(error) = self.remove_old_files(now_seconds) {
                let (service, path) = (&self.name, self.directory.display());
                tracing::warn!(service, "cannot use the directory of nonces {path}: {error}");
            }
        }
        self.exchange(now);
        self.update_effort(pow, now);
        // The instance that waited for the queue's next turn may have ended.
        if pow.waiting() > 0 {
            pow.queued.notify_one();
        }
    }

    /// Whether to replace the points now, if Hydra has last `swapped_at` that time.
    pub(crate) fn begins_renewal(
        &mut self,
        pow: &PowDefence,
        swapped_at: Option<Instant>,
        now: Instant,
    ) -> bool {
        let (effort, is_congested) = (pow.suggested_effort(), self.is_congested);
        let is_due = self.renewal.is_due(FloodSigns { effort, is_congested, swapped_at }, now);
        if is_due {
            *pow.renewed_at() = Some(now);
        }
        is_due
    }

    /// What the descriptors of each of the live periods shall say; `None` for a period without
    /// credentials. Every core accepts the seeds when this returns.
    pub(crate) fn puzzles<'a>(
        &mut self,
        pow: &PowDefence,
        periods: impl Iterator<Item = &'a PeriodKeys>,
        now: Instant,
        now_seconds: u64,
    ) -> Vec<Option<Puzzle>> {
        let before = self.seeds.len();
        self.current.retain(|(_, slot)| slot.is_current(now_seconds));
        let puzzle = |period: &PeriodKeys| {
            Some(self.current_seed(period, now_seconds)?.puzzle(pow.suggested_effort()))
        };
        let puzzles: Vec<Option<Puzzle>> = periods.map(puzzle).collect();
        if self.seeds.len() > before {
            // First: the nonces of an earlier process.
            self.exchange(now);
            self.share(pow);
        }
        let first = puzzles.iter().flatten().map(|puzzle| puzzle.expires_seconds).min();
        pow.seed_until.store(first.unwrap_or(0), Relaxed);
        puzzles
    }

    /// The seed that a period's descriptors name now. At a new slot, keeps the seeds around it.
    fn current_seed(&mut self, period: &PeriodKeys, now_seconds: u64) -> Option<SlotSeed> {
        let (credentials, key) = (period.credentials.as_ref().ok()?, period.public.blinded.id());
        if let Some((_, slot)) = self.current.iter().find(|(known, _)| *known == key) {
            return Some(*slot);
        }
        let slots = SlotSeed::around(credentials, now_seconds);
        slots.iter().for_each(|slot| self.add(period, slot));
        self.current.push((key, slots[1]));
        Some(slots[1])
    }

    fn add(&mut self, period: &PeriodKeys, slot: &SlotSeed) {
        if self.seeds.iter().all(|(seed, _)| seed.head != slot.head()) {
            let seed = LiveSeed::new(period.public.blinded.id(), slot);
            let name = format!("{}-{:08x}", seed.until_seconds, u32::from_be_bytes(seed.head));
            self.seeds.push((Arc::new(seed), NonceFile::new(self.directory.join(name))));
        }
    }

    fn share(&self, pow: &PowDefence) {
        let seeds = self.seeds.iter().map(|(seed, _)| Arc::clone(seed)).collect();
        *pow.seeds.write().unwrap_or_else(PoisonError::into_inner) = seeds;
    }

    /// Exchange the nonces of each seed with its file.
    fn exchange(&mut self, now: Instant) {
        for (seed, file) in &mut self.seeds {
            if let Err(error) = file.exchange(seed)
                && let Some(more) = self.failures.say_at(now)
            {
                tracing::warn!(
                    service = self.name,
                    "cannot keep nonces in {}: {error}; after a restart, solutions of the last \
                     hours can be used once more{more}",
                    file.path.display()
                );
            }
        }
    }

    /// Make the directory, in place of a link if there is one, and remove the files of seeds that
    /// are not accepted any more.
    fn remove_old_files(&self, now_seconds: u64) -> io::Result<()> {
        if self.directory.is_symlink() {
            std::fs::remove_file(&self.directory)?;
        }
        DirBuilder::new().recursive(true).mode(0o700).create(&self.directory)?;
        for file in std::fs::read_dir(&self.directory)?.flatten() {
            let name = file.file_name();
            let until = name.to_str().and_then(|name| name.split_once('-')?.0.parse::<u64>().ok());
            if until.is_some_and(|until| until <= now_seconds) {
                // Another process of the service may have removed it.
                let _ = std::fs::remove_file(file.path());
            }
        }
        Ok(())
    }

    fn update_effort(&mut self, pow: &PowDefence, now: Instant) {
        let since =
            |at: &mut Option<Instant>| now.saturating_duration_since(*at.get_or_insert(now));
        if since(&mut self.updated_at) < Duration::from_secs(POW_UPDATE_SECONDS) {
            return;
        }
        self.updated_at = Some(now);
        let fall = shortened(Duration::from_secs(POW_FALL_SECONDS));
        let may_fall = since(&mut self.set_at) >= fall;
        let (own, load) = (pow.own_effort(), pow.queue().take_load(now));
        self.is_congested = load.is_congested;
        let Some(effort) = effort::next(own, pow.suggested_effort(), load, may_fall) else {
            return;
        };
        self.set_at = Some(now);
        pow.own_effort.store(effort, Relaxed);
        let service = &self.name;
        match (own, effort) {
            (0, 1..) => {
                tracing::warn!(service, "introductions are backing up: clients must solve a puzzle")
            }
            (1.., 0) => {
                tracing::info!(service, "the backlog of introductions is gone: no puzzle is needed")
            }
            _ => {}
        }
    }
}

impl Drop for PowControl {
    fn drop(&mut self) {
        if let Some(now) = self.poll_at {
            self.exchange(now);
        }
    }
}
