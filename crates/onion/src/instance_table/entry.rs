//! The identity of one in-process instance, and how far its removal has got.
//! [`Instances`](crate::Instances) owns the list of entries, and other components only read them.
//! The exception is the number of ready stems, which the cores write.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

pub use rustbalance_types::stage::Stage;
use tokio::sync::watch;

/// An instance's number, core and stage. After the instance is removed, a new instance may get the
/// same number, but it gets a new entry.
#[derive(Debug)]
pub struct InstanceEntry {
    /// The instance's number. It appears in the IDs of client circuits and in the status.
    pub number: u16,
    /// The data core on which the instance runs.
    pub core: u16,
    /// Only [`Instances`](crate::Instances) changes the stage.
    stage: watch::Sender<Stage>,
    /// The stems that the core has ready. The core's engine sets the number, and any core lowers it
    /// when it sends a client there.
    pub(crate) ready_stems: Arc<AtomicUsize>,
}

impl InstanceEntry {
    pub(crate) fn new(number: u16, core: u16) -> InstanceEntry {
        InstanceEntry {
            number,
            core,
            stage: watch::channel(Stage::default()).0,
            ready_stems: Arc::default(),
        }
    }

    pub(crate) fn has_ready_stem(&self) -> bool {
        self.ready_stems.load(Relaxed) > 0
    }

    /// Counts a stem as taken, if any is ready, before the client has reached the core.
    pub(crate) fn claim_stem(&self) {
        let _ = self.ready_stems.try_update(Relaxed, Relaxed, |stems| stems.checked_sub(1));
    }

    /// Returns the instance's stage: whether it still serves, or how far its removal has got.
    pub fn stage(&self) -> Stage {
        *self.stage.borrow()
    }

    /// Advances to `stage`. Does nothing if the instance is at that stage or a later one.
    pub(crate) fn advance_to(&self, stage: Stage) {
        self.stage.send_if_modified(|current| {
            let before = *current;
            *current = before.max(stage);
            *current != before
        });
    }

    /// Waits until the instance has reached `stage` or a later one.
    pub async fn reaches(&self, stage: Stage) {
        // The wait cannot fail, because `self` holds the sender.
        let _ = self.stage.subscribe().wait_for(|current| *current >= stage).await;
    }
}
