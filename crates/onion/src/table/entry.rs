//! The entry of one in-process instance in the list that [`Instances`](crate::Instances) owns: what
//! other components see of the instance.

pub use rustbalance_types::stage::Stage;
use tokio::sync::watch;

/// An instance's number, core and stage. A later instance may reuse the number, not the entry.
#[derive(Debug)]
pub struct InstanceEntry {
    /// Its number, in the ids of its clients' circuits and in status.
    pub number: u16,
    /// The data core that carries it.
    pub core: u16,
    /// Only the owner writes it.
    stage: watch::Sender<Stage>,
}

impl InstanceEntry {
    pub(crate) fn new(number: u16, core: u16) -> InstanceEntry {
        InstanceEntry { number, core, stage: watch::channel(Stage::default()).0 }
    }

    /// Its stage.
    pub fn stage(&self) -> Stage {
        *self.stage.borrow()
    }

    /// Go to a later stage; an earlier one is ignored.
    pub(crate) fn go_on(&self, stage: Stage) {
        self.stage.send_if_modified(|now| {
            let before = *now;
            *now = before.max(stage);
            *now != before
        });
    }

    /// Wait until it has reached this stage.
    pub async fn reaches(&self, stage: Stage) {
        // `self` holds the sender, so the wait ends for no other reason.
        let _ = self.stage.subscribe().wait_for(|now| *now >= stage).await;
    }
}
