//! The state that the control port shares with the publishers and with an upgrade: its events, and
//! the streams on which its connections pass to a new process. `control_core::control_port` serves
//! the port.

use std::os::unix::net::UnixStream;
use std::sync::Arc;

use rustbalance_onion::publish::notice::{UploadNotice, UploadObserver, UploadStep};
use rustbalance_torcontrol::limits::CONTROL_EVENTS_MAX;
use rustbalance_torcontrol::{ControlEvent, UploadEvent, UploadStage};
use rustbalance_types::sync::Mutex;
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
    /// Whether this process may have connections that it has yet to pass to a new process.
    pub(crate) has_connections: watch::Sender<bool>,
    /// In the new process of an upgrade: the stream on which the old process's connections arrive.
    pub(crate) old_process: StreamSlot,
    /// In the old process: the other end of that stream.
    pub(crate) new_process: StreamSlot,
}

/// Holds a stream from the moment when it opens until the control port uses it.
#[derive(Default)]
pub(crate) struct StreamSlot(Mutex<Option<UnixStream>>);

impl StreamSlot {
    pub(crate) fn replace(&self, stream: Option<UnixStream>) -> Option<UnixStream> {
        std::mem::replace(&mut *self.0.lock(), stream)
    }
}

impl Default for ControlPort {
    fn default() -> ControlPort {
        ControlPort {
            events: broadcast::Sender::new(CONTROL_EVENTS_MAX),
            has_connections: watch::Sender::new(false),
            old_process: StreamSlot::default(),
            new_process: StreamSlot::default(),
        }
    }
}

impl ControlPort {
    /// Wait until this process has passed its connections on.
    pub(crate) async fn wait_until_passed(&self) {
        // Cannot fail: `self` holds the sender.
        let _ = self.has_connections.subscribe().wait_for(|has_any| !has_any).await;
    }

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
