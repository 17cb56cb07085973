//! A publisher's notifications about each upload, for the control port's event `HS_DESC`.

use std::sync::Arc;

/// A callback that gets each [`UploadNotice`]. It runs on the control core, and must not block.
pub type UploadObserver = Arc<dyn Fn(UploadNotice) + Send + Sync>;

/// A step of one upload of a descriptor to one HSDir. A retry is another upload.
#[derive(Clone, Copy, Debug)]
pub struct UploadNotice {
    /// The HSDir's RSA identity.
    pub hsdir: [u8; 20],
    /// The blinded key of the descriptor's time period.
    pub blinded_key: [u8; 32],
    /// The step that the upload has reached.
    pub step: UploadStep,
}

/// The progress of an upload: `Begun`, and then one of the other three steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UploadStep {
    /// The upload has begun, and waits for its circuit.
    Begun,
    /// The HSDir has accepted the descriptor.
    Taken,
    /// The HSDir has refused the descriptor.
    Refused,
    /// The descriptor was not sent, or no response arrived.
    Failed,
}
