//! The timer of a link's padding (padding-spec, "Connection-level padding").
//!
//! arti decides whether a link is padded, and shows its decision by writing PADDING cells. But
//! arti's timer does not see the cells that RustBalance's circuit engines send on the same link. It
//! would thus pad a busy link, which neither arti nor C tor normally does. Therefore the
//! multiplexer drops arti's PADDING cells, and uses this timer to send its own PADDING after a
//! random time without any cell. As in C tor, a received cell restarts the timer too. Otherwise we
//! would send more padding than the relay, which an observer can count.
//!
//! Every link also has a *keepalive*, as in C tor: a PADDING after five minutes of sending nothing.

use std::time::{Duration, Instant};

use rand::{Rng, RngExt as _};

use crate::limits::KEEPALIVE_SECONDS;

/// Limits how often the timer is checked. The interval between checks is the larger of two values:
/// the shortest timeout, and the longest timeout divided by this number.
const CHECKS_MAX: u32 = 16;

/// The padding timer of one link.
#[derive(Default)]
pub(super) struct Padding {
    /// The shortest and the longest timeout. While this is `None`, the timer is off, and arti's
    /// PADDING cells are not dropped.
    pub(super) range: Option<(Duration, Duration)>,
    /// When arti last wrote a cell; `None` before arti's first PADDING, and after arti stops
    /// padding.
    arti_wrote_at: Option<Instant>,
    /// When the last cell was sent.
    sent_at: Option<Instant>,
    /// When the last cell was sent or received.
    active_at: Option<Instant>,
    /// The idle time after which the next PADDING is sent.
    timeout: Option<Duration>,
}

impl Padding {
    /// Records a cell that arti has written. Returns whether it is a PADDING that must be dropped.
    pub(super) fn note_arti_cell(&mut self, is_padding: bool, now: Instant) -> bool {
        if is_padding || self.arti_wrote_at.is_some() {
            self.arti_wrote_at = Some(now);
        }
        is_padding && self.range.is_some()
    }

    /// Records a sent cell.
    pub(super) fn note_sent(&mut self, now: Instant) {
        self.sent_at = Some(now);
        self.note_active(now);
    }

    /// Records a cell in either direction. Each idle period gets a new random timeout. If a long
    /// timeout were kept, a link whose idle periods are all shorter would never be padded again.
    pub(super) fn note_active(&mut self, now: Instant) {
        self.active_at = Some(now);
        self.timeout = None;
    }

    /// Returns when the keepalive is due. A link that has sent nothing yet counts from `now`.
    pub(super) fn keepalive_due(&mut self, now: Instant) -> Instant {
        *self.sent_at.get_or_insert(now) + Duration::from_secs(KEEPALIVE_SECONDS)
    }

    /// Returns when to check the timer again. The check may come before the PADDING is due, because
    /// each cell chooses a new timeout, and that timeout may end earlier than the current one.
    pub(super) fn next_check(&mut self, now: Instant, rng: &mut impl Rng) -> Option<Instant> {
        let (shortest, longest) = self.range?;
        let due = self.due(now, rng)?.min(now + shortest.max(longest / CHECKS_MAX));
        (due > now).then_some(due)
    }

    /// Returns when the next PADDING is due. The timeout is the larger of two uniform samples.
    pub(super) fn due(&mut self, now: Instant, rng: &mut impl Rng) -> Option<Instant> {
        let (shortest, longest) = self.range?;
        if now.saturating_duration_since(self.arti_wrote_at?) > 2 * longest {
            // arti has stopped padding this link.
            self.arti_wrote_at = None;
            return None;
        }
        let mut uniform = || rng.random_range(shortest..=longest.max(shortest));
        Some(self.active_at? + *self.timeout.get_or_insert_with(|| uniform().max(uniform())))
    }
}
