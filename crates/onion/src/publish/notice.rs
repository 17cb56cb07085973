//! A publisher's notifications about descriptors and their uploads, for the control port's event
//! `HS_DESC`.

use std::sync::Arc;

pub use crate::descriptor::hash_ring::HsdirName;

/// A callback that gets each [`DescriptorNotice`]. It runs on the control core, and must not block.
pub type UploadObserver = Arc<dyn Fn(DescriptorNotice) + Send + Sync>;

/// Something that has happened to a descriptor.
#[derive(Clone, Debug)]
pub enum DescriptorNotice {
    /// The descriptors of the time period with this blinded key were built anew.
    Built([u8; 32]),
    /// An upload has reached a step.
    Upload(UploadNotice),
}

/// A step of one upload of a descriptor to one HSDir. A retry is another upload.
#[derive(Clone, Debug)]
pub struct UploadNotice {
    /// The HSDir.
    pub hsdir: Arc<HsdirName>,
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
