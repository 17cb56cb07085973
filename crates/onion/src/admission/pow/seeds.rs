//! Derives a time period's proof-of-work seed from the current time.
//!
//! Time is cut into slots of [`POW_SEED_SECONDS`]. A slot's seed is a digest of the slot's number
//! and of a secret in the period's credentials (the keys for publishing in that period). So every
//! core, every node and every later process has the same seeds without a message or a file, and no
//! client can compute a seed in advance. The slots of each period begin at a secret offset, so two
//! periods do not upload descriptors with a new seed at the same time.
//!
//! Solutions are accepted for the current slot and the one before, as in C tor, and for the next
//! one, which a node whose clock is ahead may have published.

use std::time::Duration;

use rustbalance_types::sync::Mutex;
use rustbalance_vault::PeriodCredentials;
use tor_hscrypto::pk::HsBlindId;

use super::nonces::SpentNonces;
use crate::FileMask;
use crate::descriptor::period::PeriodKeys;
use crate::limits::{POW_EFFORT_MAX, POW_SEED_OVERLAP_SECONDS, POW_SEED_SECONDS};
use crate::puzzle::Puzzle;
use crate::puzzle::v1::SeedVerifier;

impl Puzzle {
    /// Returns the puzzle of `period` at `now_seconds`, whose seed is the same on every node;
    /// `None` if this node lacks the period's credentials.
    pub(crate) fn current(period: &PeriodKeys, effort: u32, now_seconds: u64) -> Option<Puzzle> {
        let [_, slot, _] = SlotSeed::around(period.credentials.as_ref().ok()?, now_seconds);
        Some(slot.puzzle(effort.min(POW_EFFORT_MAX)))
    }

    /// Returns the time until the next slot's seed is due.
    pub(crate) fn time_until_next_seed(&self, now_seconds: u64) -> Duration {
        let ends_seconds = self.expires_seconds - POW_SEED_OVERLAP_SECONDS;
        Duration::from_secs(ends_seconds.saturating_sub(now_seconds))
    }
}

/// The seed of one time slot.
#[derive(Clone, Copy)]
pub(super) struct SlotSeed {
    seed: [u8; 32],
    /// When the slot ends, in seconds since the epoch.
    ends_seconds: u64,
}

impl SlotSeed {
    /// Returns the seeds of the previous, the current and the next slot.
    pub(super) fn around(credentials: &PeriodCredentials, now_seconds: u64) -> [SlotSeed; 3] {
        let [a, b, c, d, ..] = credentials.pow_seed(u64::MAX);
        let offset = u64::from(u32::from_be_bytes([a, b, c, d])) % POW_SEED_SECONDS;
        let slot = (now_seconds + offset) / POW_SEED_SECONDS;
        [slot.saturating_sub(1), slot, slot + 1].map(|slot| SlotSeed {
            seed: credentials.pow_seed(slot),
            ends_seconds: (slot + 1) * POW_SEED_SECONDS - offset,
        })
    }

    pub(super) fn is_current(&self, now_seconds: u64) -> bool {
        now_seconds < self.ends_seconds && self.ends_seconds <= now_seconds + POW_SEED_SECONDS
    }

    pub(super) fn puzzle(&self, effort: u32) -> Puzzle {
        let expires_seconds = self.ends_seconds + POW_SEED_OVERLAP_SECONDS;
        Puzzle { seed: self.seed, expires_seconds, effort }
    }

    /// Returns the seed's first four bytes, by which a solution identifies the seed.
    pub(super) fn head(&self) -> [u8; 4] {
        let [a, b, c, d, ..] = self.seed;
        [a, b, c, d]
    }
}

/// A seed for which solutions are accepted.
pub(super) struct LiveSeed {
    /// The seed's first four bytes, by which a solution identifies the seed.
    pub(super) head: [u8; 4],
    /// Until when solutions are accepted, in seconds since the epoch.
    pub(super) until_seconds: u64,
    pub(super) verifier: SeedVerifier,
    /// Masks each nonce before it is remembered, and so before it is written to a file.
    pub(super) mask: FileMask,
    /// The nonces of the solutions that were accepted for this seed.
    pub(super) nonces: Mutex<SpentNonces>,
}

impl LiveSeed {
    /// Creates the seed of `slot`, for the period whose blinded key is `blinded`. No nonce is spent
    /// yet.
    pub(super) fn new(blinded: HsBlindId, slot: &SlotSeed, mask: FileMask) -> LiveSeed {
        LiveSeed {
            head: slot.head(),
            until_seconds: slot.ends_seconds + POW_SEED_SECONDS,
            verifier: SeedVerifier::new(blinded, slot.seed),
            mask,
            nonces: Mutex::default(),
        }
    }
}
