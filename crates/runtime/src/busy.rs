//! Measures whether a data core is too busy for more clients.
//!
//! The core's event loop adds up its idle time over short periods (*windows*). A window is *busy*
//! if the core worked for more than [`limits::BUSY_PERCENT`] of it. The loop then sets the core's
//! [`BusyFlag`], which other cores read when they choose a core for a client.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::{limits, time};

const WINDOW: Duration = Duration::from_millis(limits::BUSY_WINDOW_MS);

/// Marks a core as busy. The flag expires two windows after it was set, because a sleeping core
/// measures nothing and so would never clear it.
#[derive(Default)]
pub(crate) struct BusyFlag {
    /// When the flag expires, in milliseconds of [`time::uptime`].
    until_ms: AtomicU64,
    /// For how long the core has had work, in all windows so far.
    work_us: AtomicU64,
}

/// The time that a core has spent without work in the current window.
pub(crate) struct IdleTime {
    window_start: Instant,
    idle: Duration,
    idle_since: Option<Instant>,
}

/// A window that is over.
#[derive(Clone, Copy)]
pub(crate) struct WorkWindow {
    work: Duration,
    is_busy: bool,
}

impl BusyFlag {
    pub(crate) fn set(&self) {
        self.until_ms.store((time::uptime() + 2 * WINDOW).as_millis() as u64, Ordering::Relaxed);
    }

    /// Records a window that is over.
    pub(crate) fn note(&self, window: WorkWindow) {
        self.work_us.fetch_add(window.work.as_micros() as u64, Ordering::Relaxed);
        if window.is_busy {
            self.set();
        }
    }

    pub(crate) fn work_time(&self) -> Duration {
        Duration::from_micros(self.work_us.load(Ordering::Relaxed))
    }

    pub(crate) fn is_set(&self) -> bool {
        time::uptime() < Duration::from_millis(self.until_ms.load(Ordering::Relaxed))
    }
}

impl IdleTime {
    pub(crate) fn new(now: Instant) -> IdleTime {
        IdleTime { window_start: now, idle: Duration::ZERO, idle_since: None }
    }

    /// Start an idle period: the core has run out of tasks.
    pub(crate) fn begin(&mut self, now: Instant) {
        self.idle_since = Some(now);
    }

    /// End the idle period: the core begins a batch of tasks. Returns the current window if it
    /// is over.
    pub(crate) fn end(&mut self, now: Instant) -> Option<WorkWindow> {
        self.idle += self.idle_since.take().map_or(Duration::ZERO, |since| now - since);
        let window = now - self.window_start;
        if window < WINDOW {
            return None;
        }
        self.window_start = now;
        let work = window.saturating_sub(std::mem::take(&mut self.idle));
        Some(WorkWindow { work, is_busy: work > window / 100 * limits::BUSY_PERCENT })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustbalance_types::clock;

    use super::IdleTime;

    #[test]
    fn only_a_window_with_more_work_than_sleep_is_busy() {
        let mut now = clock::now();
        let mut idle = IdleTime::new(now);
        let mut turn = |(work_ms, sleep_ms)| {
            idle.begin(now + Duration::from_millis(work_ms));
            now += Duration::from_millis(work_ms + sleep_ms);
            idle.end(now).is_some_and(|window| window.is_busy)
        };
        let turns = [(40, 10), (20, 30), (40, 60), (90, 60_000), (500, 0)];
        assert_eq!(turns.map(&mut turn), [false, true, false, false, true]);
    }
}
