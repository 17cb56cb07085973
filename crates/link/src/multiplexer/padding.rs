//! The timer of a link's padding (padding-spec, "Connection-level padding").
//!
//! arti decides whether a link is padded, and shows that by its PADDING cells. Its timer would
//! also pad a link that is busy with an engine's cells, which neither arti nor C tor does. So its
//! PADDING is dropped, and one leaves after a random time without any cell.

use std::time::{Duration, Instant};

use rand::{Rng, RngExt as _};

/// Checks of the timer within the longest timeout, where the shortest is near zero.
const CHECKS_MAX: u32 = 16;

/// The padding of one link.
#[derive(Default)]
pub(super) struct Padding {
    /// The least and the most time without a cell; `None` while arti's PADDING passes.
    pub(super) range: Option<(Duration, Duration)>,
    /// When arti last wrote a cell, from its first PADDING on.
    wanted_at: Option<Instant>,
    /// When the last cell left.
    sent_at: Option<Instant>,
    /// The time without a cell after which the next PADDING leaves.
    timeout: Option<Duration>,
}

impl Padding {
    /// arti has written a cell; whether that is a PADDING which this timer replaces.
    pub(super) fn note_arti_cell(&mut self, is_padding: bool, now: Instant) -> bool {
        if is_padding || self.wanted_at.is_some() {
            self.wanted_at = Some(now);
        }
        is_padding && self.range.is_some()
    }

    /// A cell has left. Each silence has a timeout of its own: a long one that stayed would end the
    /// padding of a link whose silences are all shorter.
    pub(super) fn note_sent(&mut self, now: Instant) {
        (self.sent_at, self.timeout) = (Some(now), None);
    }

    /// When to ask again, even if cells leave meanwhile: theirs may be the shorter timeout.
    pub(super) fn next_check(&mut self, now: Instant, rng: &mut impl Rng) -> Option<Instant> {
        let (least, most) = self.range?;
        let due = self.due(now, rng)?.min(now + least.max(most / CHECKS_MAX));
        (due > now).then_some(due)
    }

    /// When the next PADDING is due: after the greater of two uniform times.
    pub(super) fn due(&mut self, now: Instant, rng: &mut impl Rng) -> Option<Instant> {
        let (least, most) = self.range?;
        if now.saturating_duration_since(self.wanted_at?) > 2 * most {
            // arti pads no more.
            self.wanted_at = None;
            return None;
        }
        let mut uniform = || rng.random_range(least..=most.max(least));
        Some(self.sent_at? + *self.timeout.get_or_insert_with(|| uniform().max(uniform())))
    }
}
