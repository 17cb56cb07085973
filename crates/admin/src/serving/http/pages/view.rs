//! The data from which each part of the dashboard is rendered.

use rustbalance_status::hsdirs::PublishedStatus;
use rustbalance_status::{EventStatus, FullStatus};

use super::history::History;

/// One snapshot of the process, for the dashboard.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PageView<'a> {
    /// The status of the process and its services.
    pub status: &'a FullStatus,
    /// The published descriptors of each service, with the state of the upload to each HSDir.
    pub published: &'a [PublishedStatus],
    /// The last hour's samples, for the charts.
    pub(crate) history: &'a History,
    /// The recent log events, oldest first.
    pub events: &'a [EventStatus],
}
