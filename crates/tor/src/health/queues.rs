//! Finds out in which queue the cells for a guard wait. `guards` keeps one [`GuardQueues`] for each
//! guard.
//!
//! | queue | delays | shown by | the link is congested |
//! |---|---|---|---|
//! | in our engines | all cells | the link's pressure | yes |
//! | the guard's receive buffer | all cells | a late CREATE on a busy link | yes |
//! | the guard's handshakes | only CREATEs | a late CREATE, and then a prompt extension | no |
//!
//! Anybody can fill the last queue, by flooding the guard with handshakes. If the next relays are
//! flooded too, no extension is prompt, and the link counts as congested. But the receive buffer
//! keeps the order of cells, so it does not explain a wait that a later CREATE has overtaken.

use std::time::{Duration, Instant};

use super::guards::GuardLink;
use super::verdict::has_passed;
use crate::limits::health as limits;

/// The round trips of a build's CREATE and of its first EXTEND. Both pass the link to the guard.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FirstWaits {
    pub(crate) create: Duration,
    pub(crate) extend: Duration,
}

/// The signs of queues on the way to one guard.
#[derive(Debug, Default)]
pub(super) struct GuardQueues {
    /// Whether cells waited in our engines at the last poll, and when they last did.
    has_backlog: bool,
    backlog_at: Option<Instant>,
    /// The link's sent bytes when it last counted as busy, and that time.
    busy: Option<(u64, Instant)>,
    /// A late answer to a CREATE makes the link congested until this time.
    delayed_until: Option<Instant>,
    /// Whether the link was congested at the last poll, for either reason.
    is_congested: bool,
    /// When the newest CREATE that the guard has answered was sent.
    answered_until: Option<Instant>,
    /// The longest recent [`FirstWaits::handshake_wait`] before a prompt extension. Each build
    /// lowers it by an eighth. A CREATE is late only by the rest of its wait.
    handshake_wait: Duration,
}

impl FirstWaits {
    /// Returns the time for which the CREATE has waited in the guard's queue of handshakes. The
    /// extension has the longer way, so the CREATE alone would be answered sooner.
    pub(crate) fn handshake_wait(self) -> Duration {
        let excess = self.create.saturating_sub(self.extend);
        let is_significant = excess > Duration::from_millis(limits::SLOW_EXCESS_MS_MIN);
        if is_significant { excess } else { Duration::ZERO }
    }
}

impl GuardQueues {
    pub(super) fn note_link(&mut self, link: GuardLink, now: Instant) {
        let GuardLink { hop, sent_bytes, .. } = link;
        if self.busy.map_or(0, |(bytes, _)| bytes).abs_diff(sent_bytes) >= limits::BUSY_BYTES {
            self.busy = Some((sent_bytes, now));
        }
        if let Some(asked_at) = hop.asked_at {
            self.note_create_wait(asked_at, now);
        }
        self.has_backlog = link.is_congested;
        if self.has_backlog {
            self.backlog_at = Some(now);
        }
        self.is_congested = self.has_backlog || Some(now) < self.delayed_until;
    }

    pub(super) fn note_no_link(&mut self) {
        self.has_backlog = false;
        self.is_congested = false;
    }

    /// Records that the guard has just answered a CREATE that was sent at `asked_at`.
    pub(super) fn note_created(&mut self, asked_at: Instant, now: Instant) {
        self.answered_until = self.answered_until.max(Some(asked_at));
        self.note_create_wait(asked_at, now);
    }

    /// Records that a build has just reached its second hop.
    pub(super) fn note_first_waits(&mut self, waits: FirstWaits) {
        let late = Duration::from_millis(limits::QUEUED_CREATE_MS);
        self.handshake_wait = self.handshake_wait * 7 / 8;
        if waits.extend >= late.min(waits.create / 2) {
            return;
        }
        self.handshake_wait = self.handshake_wait.max(waits.handshake_wait());
        if waits.create >= late {
            self.delayed_until = None;
            self.is_congested = self.has_backlog;
        }
    }

    pub(super) fn is_congested(&self) -> bool {
        self.is_congested
    }

    /// Whether the link was congested at any time from `since` on.
    pub(super) fn was_congested(&self, since: Instant) -> bool {
        self.had_backlog(since) || self.delayed_until > Some(since)
    }

    /// Whether the link may be the cause that a request of `asked_at` has no answer yet, in a build
    /// that began at `started_at`.
    pub(super) fn explains_wait(&self, started_at: Instant, asked_at: Instant) -> bool {
        let is_overtaken =
            self.answered_until.is_some_and(|at| has_passed(limits::OVERTAKEN_MS, asked_at, at));
        self.had_backlog(started_at) || (self.was_congested(started_at) && !is_overtaken)
    }

    /// Returns the time for which a CREATE has recently waited in the guard's queue of handshakes.
    pub(super) fn handshake_wait(&self) -> Duration {
        self.handshake_wait
    }

    fn had_backlog(&self, since: Instant) -> bool {
        self.has_backlog || self.backlog_at >= Some(since)
    }

    /// Records that a CREATE has had no answer from `asked_at` until now.
    fn note_create_wait(&mut self, asked_at: Instant, now: Instant) {
        let is_busy = self.busy.is_some_and(|(_, at)| !has_passed(limits::BUSY_MS, at, now));
        if is_busy && has_passed(limits::QUEUED_CREATE_MS, asked_at + self.handshake_wait, now) {
            // No CREATE follows while the guard is passed over, so the time has to cover the queue.
            let delay = (now - asked_at).min(Duration::from_millis(limits::HOP_MS_MAX));
            let hold = delay * limits::QUEUED_CREATE_HOLD_FACTOR;
            self.delayed_until = self.delayed_until.max(Some(now + hold));
        }
    }
}
