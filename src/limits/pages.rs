//! Bounds of the dashboard's pages.

/// Minutes that the dashboard's charts reach back, each with one column.
pub const PAGES_HISTORY_MINUTES: usize = 60;

/// Events on the dashboard, the newest ones; `rustbalance events` has the others.
pub const PAGES_EVENTS_MAX: usize = 100;

/// Services that the dashboard shows unfolded; with more of them, only those in trouble are.
pub const PAGES_SERVICES_OPEN_MAX: usize = 2;

/// Instances that the strip under the switch shows one by one.
pub const PAGES_STRIP_MAX: usize = 64;

/// Characters of a text from outside (an error, a reason, an event) on a page.
pub const PAGES_TEXT_CHARS_MAX: usize = 500;
