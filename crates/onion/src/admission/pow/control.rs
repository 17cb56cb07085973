//! The control core's part of proof of work. It maintains the puzzle seeds, stores each seed's used
//! nonces in a file, and polls the [`FloodControl`], which computes the effort. The descriptor
//! publisher owns the [`PowControl`] and polls it with the current time.
//!
//! Time is divided into *slots*, and each time period has one seed for each slot.

use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use rustbalance_types::repeats::Repeats;
use tor_hscrypto::pk::HsBlindId;

use super::PowDefence;
use super::flood::FloodControl;
use super::nonces::NonceFile;
use super::seeds::{LiveSeed, SlotSeed};
use super::stored_effort::StoredEffort;
use crate::FileMask;
use crate::config::ServiceSettings;
use crate::descriptor::period::PeriodKeys;
use crate::instance_table::InstanceTable;
use crate::intro_point::store::GenerationPhase;
use crate::limits::POW_SYNC_MS;
use crate::puzzle::Puzzle;

/// Keeps the seeds and the effort of one service. Dropping it writes the remaining nonces.
pub(crate) struct PowControl {
    service_name: String,
    /// The directory of the nonce files and of the stored effort.
    directory: PathBuf,
    /// The mask of the nonces, and of their files' names.
    mask: FileMask,
    /// The seeds that the cores accept, each with its nonce file.
    seeds: Vec<(Arc<LiveSeed>, NonceFile)>,
    /// For each time period, its blinded key and the seed of the current slot.
    current_seeds: Vec<(HsBlindId, SlotSeed)>,
    /// When the next poll is due; `None` before the first.
    pub(crate) poll_at: Option<Instant>,
    /// Created at the first poll.
    flood: Option<FloodControl>,
    /// The effort as it was last read from its file or written to it.
    stored_effort: StoredEffort,
    /// Limits how often file errors are logged.
    error_log_limit: Repeats,
}

impl PowControl {
    /// Creates the control for one service, whose nonces and effort are stored in `directory`.
    pub(crate) fn new(service_name: &str, directory: PathBuf, mask: FileMask) -> PowControl {
        PowControl {
            service_name: service_name.to_owned(),
            directory,
            mask,
            seeds: Vec::new(),
            current_seeds: Vec::new(),
            poll_at: None,
            flood: None,
            stored_effort: StoredEffort::default(),
            error_log_limit: Repeats::new(),
        }
    }

    /// If a poll is due, drops expired seeds, synchronizes the nonce files and updates the effort.
    /// `has_all_keys` says whether the service has the keys of every time period that it publishes
    /// for. Only then may a poll replace the introduction points because of a flood.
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
        let is_first_poll =
            self.poll_at.replace(now + Duration::from_millis(POW_SYNC_MS)).is_none();
        let seeds_before = self.seeds.len();
        self.seeds.retain(|(seed, _)| now_seconds < seed.until_seconds);
        if is_first_poll || self.seeds.len() < seeds_before {
            self.share_seeds(pow);
            if let Err(error) = self.remove_old_files(now_seconds) {
                let service = &self.service_name;
                let path = self.directory.display();
                tracing::warn!(service, "cannot use the directory of nonces {path}: {error}");
            }
        }
        self.sync_nonces(now);
        let flood = self.flood.get_or_insert_with(|| {
            self.stored_effort = StoredEffort::read(&self.directory, now_seconds);
            FloodControl::resume(pow, self.stored_effort, now, now_seconds)
        });
        // Whether this generation of the service is in charge of the points. Another generation, or
        // another process with the same state directory, may be in charge instead.
        let is_active = table.point_store().phase() == GenerationPhase::Active;
        flood.poll(settings, table, pow, is_active && has_all_keys, now);
        let current = flood.to_stored(pow, now, now_seconds);
        if is_active {
            self.store_effort(current, now);
        }
        // Wake an instance to serve the queue. The instance that was going to take the next client
        // from the queue may have ended.
        if pow.waiting() > 0 {
            pow.client_queued.notify_one();
        }
    }

    /// Returns, for each of `periods`, the puzzle that its descriptors announce, or `None` if the
    /// period's signing keys are missing. When this returns, every core accepts solutions for these
    /// puzzles.
    pub(crate) fn puzzles<'a>(
        &mut self,
        pow: &PowDefence,
        periods: impl Iterator<Item = &'a PeriodKeys>,
        now: Instant,
        now_seconds: u64,
    ) -> Vec<Option<Puzzle>> {
        let seeds_before = self.seeds.len();
        self.current_seeds.retain(|(_, slot)| slot.is_current(now_seconds));
        let puzzle = |period: &PeriodKeys| {
            Some(self.current_seed(period, now_seconds)?.puzzle(pow.suggested_effort()))
        };
        let puzzles: Vec<Option<Puzzle>> = periods.map(puzzle).collect();
        if self.seeds.len() > seeds_before {
            // Read the nonces of an earlier process before the cores accept the seed.
            self.sync_nonces(now);
            self.share_seeds(pow);
        }
        let first_expiry = puzzles.iter().flatten().map(|puzzle| puzzle.expires_seconds).min();
        pow.seed_expiry_seconds.store(first_expiry.unwrap_or(0), Relaxed);
        puzzles
    }

    /// Returns the seed that a period's descriptors list now. When a new slot has begun, also adds
    /// the seeds of the previous and the next slot.
    fn current_seed(&mut self, period: &PeriodKeys, now_seconds: u64) -> Option<SlotSeed> {
        let credentials = period.credentials.as_ref().ok()?;
        let key = period.public.blinded.id();
        if let Some((_, slot)) = self.current_seeds.iter().find(|(known, _)| *known == key) {
            return Some(*slot);
        }
        let slots = SlotSeed::around(credentials, now_seconds);
        slots.iter().for_each(|slot| self.add_seed(period, slot));
        let [_, current, _] = slots;
        self.current_seeds.push((key, current));
        Some(current)
    }

    /// Adds the seed of `slot` to the accepted seeds, unless it is among them.
    fn add_seed(&mut self, period: &PeriodKeys, slot: &SlotSeed) {
        if self.seeds.iter().all(|(seed, _)| seed.head != slot.head()) {
            let seed = LiveSeed::new(period.public.blinded.id(), slot, self.mask);
            // The file's name begins with the time from which the file may be removed. That time
            // would identify the service, because descriptors show when the seed ends. So the mask
            // adds a secret delay.
            let head = format!("{:08x}", u32::from_be_bytes(seed.head));
            let until = seed.until_seconds + self.mask.pad(&head) % crate::limits::POW_SEED_SECONDS;
            let name = format!("{until}-{}", self.mask.name(head));
            self.seeds.push((Arc::new(seed), NonceFile::new(self.directory.join(name))));
        }
    }

    /// Makes the seeds visible to the data cores.
    fn share_seeds(&self, pow: &PowDefence) {
        let seeds = self.seeds.iter().map(|(seed, _)| Arc::clone(seed)).collect();
        *pow.seeds.write() = seeds;
    }

    /// Writes each seed's new nonces to its file, and reads the nonces that other processes of the
    /// service have written there.
    fn sync_nonces(&mut self, now: Instant) {
        for (seed, file) in &mut self.seeds {
            if let Err(error) = file.exchange(seed)
                && let Some(suppressed) = self.error_log_limit.allow_at(now)
            {
                tracing::warn!(
                    service = self.service_name,
                    "cannot keep nonces in {}: {error}; after a restart, solutions of the last \
                     hours can be used once more{suppressed}",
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
    fn store_effort(&mut self, current: StoredEffort, now: Instant) {
        if std::mem::replace(&mut self.stored_effort, current) != current
            && let Err(error) = current.write(&self.directory)
            && let Some(suppressed) = self.error_log_limit.allow_at(now)
        {
            tracing::warn!(
                service = self.service_name,
                "cannot keep the effort in {}: {error}; after a restart it begins at 0{suppressed}",
                self.directory.display()
            );
        }
    }
}

impl Drop for PowControl {
    fn drop(&mut self) {
        if let Some(now) = self.poll_at {
            self.sync_nonces(now);
        }
    }
}
