//! The control core's part of proof of work: maintains the seeds and their nonce files, and polls
//! the [`FloodControl`]. The publisher owns the [`PowControl`], and passes the time to it.

use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

use rustbalance_types::repeats::Repeats;
use tor_hscrypto::pk::HsBlindId;

use super::PowDefence;
use super::flood::FloodControl;
use super::nonces::NonceFile;
use super::seeds::{LiveSeed, SlotSeed};
use super::stored_effort::StoredEffort;
use crate::config::ServiceSettings;
use crate::descriptor::period::PeriodKeys;
use crate::intro_point::store::FormPhase;
use crate::limits::POW_SYNC_MS;
use crate::puzzle::Puzzle;
use crate::table::InstanceTable;

/// Keeps the seeds and the effort of one service. Dropping it writes the remaining nonces.
pub(crate) struct PowControl {
    name: String,
    directory: PathBuf,
    /// The seeds that the cores accept, each with its nonce file.
    seeds: Vec<(Arc<LiveSeed>, NonceFile)>,
    /// The seed of the current time slot (`seeds`), by the blinded key of its period.
    current: Vec<(HsBlindId, SlotSeed)>,
    /// When the next poll is due; `None` before the first.
    poll_at: Option<Instant>,
    /// Created at the first poll.
    flood: Option<FloodControl>,
    /// The effort as it was last read or written.
    stored: StoredEffort,
    /// Limits how often file errors are logged.
    failures: Repeats,
}

impl PowControl {
    /// Creates the control for the service `name`, whose nonces are kept in `directory`.
    pub(crate) fn new(name: &str, directory: PathBuf) -> PowControl {
        PowControl {
            name: name.to_owned(),
            directory,
            seeds: Vec::new(),
            current: Vec::new(),
            poll_at: None,
            flood: None,
            stored: StoredEffort::default(),
            failures: Repeats::new(),
        }
    }

    pub(crate) fn poll_at(&self) -> Option<Instant> {
        self.poll_at
    }

    /// If a poll is due: drops old seeds, writes and reads the nonce files and computes the effort.
    /// Points are renewed only if `has_all_keys`: the service has the keys of all live periods.
    pub(crate) fn poll(
        &mut self,
        settings: &ServiceSettings,
        table: &InstanceTable,
        pow: &PowDefence,
        has_all_keys: bool,
        now: Instant,
        now_seconds: u64,
    ) {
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
        let flood = self.flood.get_or_insert_with(|| {
            self.stored = StoredEffort::read(&self.directory, now_seconds);
            FloodControl::resume(pow, self.stored, now)
        });
        let is_active = table.form_points().phase() == FormPhase::Active;
        flood.poll(settings, table, pow, is_active && has_all_keys, now);
        let current = flood.to_stored(pow, now_seconds);
        if is_active {
            self.store(current, now);
        }
        // The instance that waited for the queue's next turn may have ended.
        if pow.waiting() > 0 {
            pow.queued.notify_one();
        }
    }

    /// Returns the puzzle for the descriptors of each live period; `None` for a period without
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
            // Read the nonces of an earlier process before the cores accept the seed.
            self.exchange(now);
            self.share(pow);
        }
        let first = puzzles.iter().flatten().map(|puzzle| puzzle.expires_seconds).min();
        pow.seed_until.store(first.unwrap_or(0), Relaxed);
        puzzles
    }

    /// Returns the seed that a period's descriptors list now. When a new slot has begun, also adds
    /// the seeds of the previous and the next slot.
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

    /// Makes the seeds visible to the data cores.
    fn share(&self, pow: &PowDefence) {
        let seeds = self.seeds.iter().map(|(seed, _)| Arc::clone(seed)).collect();
        *pow.seeds.write().unwrap_or_else(PoisonError::into_inner) = seeds;
    }

    /// Writes each seed's new nonces to its file, and reads those of other processes.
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

    /// Creates the directory, replacing a symbolic link if there is one, and removes the files of
    /// seeds that are no longer accepted.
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

    /// Writes the effort to its file, so that it survives a reload or a restart.
    fn store(&mut self, current: StoredEffort, now: Instant) {
        if std::mem::replace(&mut self.stored, current) != current
            && let Err(error) = current.write(&self.directory)
            && let Some(more) = self.failures.say_at(now)
        {
            tracing::warn!(
                service = self.name,
                "cannot keep the effort in {}: {error}; after a restart it begins at 0{more}",
                self.directory.display()
            );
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
