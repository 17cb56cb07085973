//! The channels that notify the control port of events and of the steps of an upgrade.
//! `control_core::control_port` serves the port.

use std::sync::Arc;

use rustbalance_onion::publish::notice::{UploadNotice, UploadObserver, UploadStep};
use rustbalance_torcontrol::limits::CONTROL_EVENTS_MAX;
use rustbalance_torcontrol::{ControlEvent, UploadEvent, UploadStage};
use rustbalance_vault::OnionAddress;
use tokio::sync::{broadcast, mpsc, oneshot, watch};

/// A controller's `SIGNAL RELOAD`. The program that receives it reloads its configuration, and
/// sends on this channel whether the reload has succeeded.
pub type ReloadRequest = oneshot::Sender<bool>;

/// The queue for the control port's reload requests; `None` in a program without a configuration
/// file to reload.
pub(crate) type ReloadQueue = Option<mpsc::Sender<ReloadRequest>>;

/// The channels on which other components notify the control port.
pub(crate) struct ControlPort {
    /// The events for controllers. The publishers send those of uploads.
    pub(crate) events: broadcast::Sender<ControlEvent>,
    /// Whether this process has released the control port to the new process of an upgrade. The
    /// port is released together with the state directory.
    pub(crate) is_released: watch::Sender<bool>,
}

impl Default for ControlPort {
    fn default() -> ControlPort {
        let events = broadcast::Sender::new(CONTROL_EVENTS_MAX);
        ControlPort { events, is_released: watch::Sender::new(false) }
    }
}

impl ControlPort {
    /// Returns an observer that passes the upload events of this address to subscribed controllers.
    pub(crate) fn observer(&self, address: OnionAddress) -> UploadObserver {
        let events = self.events.clone();
        Arc::new(move |UploadNotice { hsdir, blinded_key, step }| {
            let stage = match step {
                UploadStep::Begun => UploadStage::Begun,
                UploadStep::Taken => UploadStage::Accepted,
                UploadStep::Refused => UploadStage::Refused,
                UploadStep::Failed => UploadStage::Failed,
            };
            let upload = UploadEvent { address, hsdir, blinded_key, stage };
            // Fails if no controller listens.
            let _ = events.send(ControlEvent::Upload(upload));
        })
    }
}
