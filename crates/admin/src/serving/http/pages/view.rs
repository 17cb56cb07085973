//! The data from which each part of the dashboard is rendered.

use super::history::History;
use crate::status::{EventStatus, ProcessStatus, PublishedStatus};

/// One snapshot of the process, for the dashboard.
#[derive(Clone, Copy, Debug)]
pub struct PageView<'a> {
    /// The status document.
    pub status: &'a ProcessStatus,
    /// The published descriptors, HSDir by HSDir.
    pub published: &'a [PublishedStatus],
    /// The last hour's samples, for the charts.
    pub history: &'a History,
    /// The newest events, the oldest first.
    pub events: &'a [EventStatus],
}
