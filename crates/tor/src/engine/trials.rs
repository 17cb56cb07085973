//! Builds *trials*: test circuits through a suspected relay, which no client gets. The stack's
//! [health](crate::health) decides when a relay needs one. Each data core's engine calls
//! [`start_due`] periodically.

use std::sync::Arc;
use std::time::Duration;

use rustbalance_runtime as runtime;

use super::StackPaths;
use super::build::StemBuilder;
use super::paths::StemKind;
use super::planner::StemNeeds;
use crate::limits::health as limits;

/// Reads the state of the links, and starts the trials that are due. A relay that is only suspected
/// of being slow gets none unless the core `has_clients`.
pub(super) fn start_due(builder: &Arc<StemBuilder>, has_clients: bool) {
    let paths = &builder.planner.paths;
    paths.load.poll_health();
    let quiet_max = quiet_max(paths);
    while let Some(position) = paths.guards.health.take_trial(quiet_max, has_clients) {
        // A trial does not wait for the rate limit on circuits, because the next trial is due soon
        // anyway.
        if !paths.load.take_spare_turn() {
            return;
        }
        let builder = Arc::clone(builder);
        runtime::spawn(async move {
            let needs =
                StemNeeds { trial: Some(position), ..StemNeeds::new(StemKind::Rendezvous, None) };
            let error = builder.build(needs).await.err();
            tracing::debug!(hop = position.0, ?error, "a trial has ended");
        });
    }
}

/// Returns the time within which a healthy guard nearly always sends a cell on an idle link.
fn quiet_max(paths: &StackPaths) -> Duration {
    let (_, longest) = paths.padding((*paths.directory.params()).as_ref());
    if paths.has_padding_of_relays && !longest.is_zero() {
        longest * limits::QUIET_PADDING_TIMEOUTS
    } else {
        Duration::from_secs(limits::QUIET_SECONDS_UNPADDED)
    }
}
