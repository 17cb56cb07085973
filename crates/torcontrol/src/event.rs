//! The `HS_DESC` event, which reports descriptor uploads to a controller (control-spec, section
//! 4.1.25). The process produces [`UploadEvent`]s, and `server` sends them.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use data_encoding::HEXUPPER;
use rustbalance_vault::OnionAddress;

use crate::reply::ControlReply;

/// Reports that the upload of a descriptor to one HSDir has reached a stage.
#[derive(Clone, Copy, Debug)]
pub struct UploadEvent {
    /// The service.
    pub address: OnionAddress,
    /// The HSDir's RSA identity.
    pub hsdir: [u8; 20],
    /// The blinded key of the descriptor's time period.
    pub blinded_key: [u8; 32],
    /// The stage that the upload has reached.
    pub stage: UploadStage,
}

/// The stage of an upload: `Begun`, and then one of three outcomes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UploadStage {
    /// The upload has begun.
    Begun,
    /// The HSDir has accepted the descriptor.
    Accepted,
    /// The HSDir has refused the descriptor.
    Refused,
    /// The HSDir was not reached, or has not answered.
    Failed,
}

/// Returns an address as the protocol writes it, without `.onion`.
pub(crate) fn service_id(address: OnionAddress) -> String {
    address.to_string().replace(".onion", "")
}

impl UploadEvent {
    pub(crate) fn to_reply(self) -> ControlReply {
        let (action, detail) = match self.stage {
            UploadStage::Begun => {
                ("UPLOAD", format!(" {}", STANDARD_NO_PAD.encode(self.blinded_key)))
            }
            UploadStage::Accepted => ("UPLOADED", String::new()),
            UploadStage::Refused => ("FAILED", " REASON=UPLOAD_REJECTED".to_owned()),
            UploadStage::Failed => ("FAILED", " REASON=UNEXPECTED".to_owned()),
        };
        let service = service_id(self.address);
        let hsdir = HEXUPPER.encode(&self.hsdir);
        ControlReply::line(650, format_args!("HS_DESC {action} {service} UNKNOWN ${hsdir}{detail}"))
    }
}
