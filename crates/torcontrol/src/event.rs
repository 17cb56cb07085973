//! The asynchronous events (control-spec, section 4.1). The process produces [`ControlEvent`]s, and
//! `server` sends each to the controllers that have subscribed to its name.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use data_encoding::HEXUPPER;
use rustbalance_types::log_book::Entry;
use rustbalance_vault::OnionAddress;
use tracing::Level;

use crate::reply::ControlReply;

/// The events that this control port sends.
const SENT_EVENTS: [&str; 6] =
    ["HS_DESC", "STATUS_CLIENT", "NETWORK_LIVENESS", "NOTICE", "WARN", "ERR"];

/// Events that this control port accepts in `SETEVENTS` but never sends. Controllers subscribe to
/// them when they start. Most are about circuits, streams and relays, which we do not reveal.
const SILENT_EVENTS: [&str; 17] = [
    "ADDRMAP",
    "BW",
    "CIRC",
    "CIRC_MINOR",
    "CONF_CHANGED",
    "DEBUG",
    "GUARD",
    "HS_DESC_CONTENT",
    "INFO",
    "NEWCONSENSUS",
    "NEWDESC",
    "NS",
    "ORCONN",
    "SIGNAL",
    "STATUS_GENERAL",
    "STATUS_SERVER",
    "STREAM",
];

/// An event of the process, to which controllers can subscribe.
#[derive(Clone, Debug)]
pub enum ControlEvent {
    /// A descriptor was built.
    Created {
        /// The service.
        address: OnionAddress,
        /// The blinded key of the descriptor's time period.
        blinded_key: [u8; 32],
    },
    /// The upload of a descriptor has reached a stage.
    Upload(UploadEvent),
    /// The progress of the process's start, in percent.
    Bootstrap(u8),
    /// Whether circuits can be built from now on.
    Circuits(bool),
    /// Whether the network is reachable from now on.
    Liveness(bool),
    /// A line of the log, which is redacted already.
    Log(Arc<Entry>),
}

/// Reports that the upload of a descriptor to one HSDir has reached a stage.
#[derive(Clone, Debug)]
pub struct UploadEvent {
    /// The service.
    pub address: OnionAddress,
    /// The HSDir's RSA identity.
    pub hsdir: [u8; 20],
    /// The HSDir's nickname.
    pub nickname: String,
    /// The HSDir's index on the hash ring of the descriptor's time period.
    pub hsdir_index: [u8; 32],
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

/// Returns the names of all events that a controller can subscribe to.
pub(crate) fn event_names() -> impl Iterator<Item = &'static str> {
    SENT_EVENTS.into_iter().chain(SILENT_EVENTS)
}

impl ControlEvent {
    /// Returns the name by which a controller subscribes to this event.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            ControlEvent::Created { .. } | ControlEvent::Upload(_) => "HS_DESC",
            ControlEvent::Bootstrap(_) | ControlEvent::Circuits(_) => "STATUS_CLIENT",
            ControlEvent::Liveness(_) => "NETWORK_LIVENESS",
            ControlEvent::Log(entry) if entry.level == Level::ERROR => "ERR",
            ControlEvent::Log(entry) if entry.level == Level::WARN => "WARN",
            // `notice` is the default level of tor's log, as `info` is of ours.
            ControlEvent::Log(_) => "NOTICE",
        }
    }

    pub(crate) fn to_reply(&self) -> ControlReply {
        let text = match self {
            ControlEvent::Created { address, blinded_key } => {
                let descriptor_id = STANDARD_NO_PAD.encode(blinded_key);
                format!("CREATED {} UNKNOWN UNKNOWN {descriptor_id}", service_id(*address))
            }
            ControlEvent::Upload(upload) => upload.text(),
            ControlEvent::Bootstrap(percent) => bootstrap_phase(*percent),
            ControlEvent::Circuits(true) => "NOTICE CIRCUIT_ESTABLISHED".to_owned(),
            ControlEvent::Circuits(false) => {
                "NOTICE CIRCUIT_NOT_ESTABLISHED REASON=DIR_ALL_UNREACHABLE".to_owned()
            }
            ControlEvent::Liveness(is_live) => if *is_live { "UP" } else { "DOWN" }.to_owned(),
            ControlEvent::Log(entry) => entry.text.clone(),
        };
        ControlReply::line(650, format_args!("{} {text}", self.name()))
    }
}

impl UploadEvent {
    /// Returns the text after `HS_DESC` (control-spec, section 4.1.25).
    fn text(&self) -> String {
        let (action, detail) = match self.stage {
            UploadStage::Begun => {
                let descriptor_id = STANDARD_NO_PAD.encode(self.blinded_key);
                let index = HEXUPPER.encode(&self.hsdir_index);
                ("UPLOAD", format!(" {descriptor_id} HSDIR_INDEX={index}"))
            }
            UploadStage::Accepted => ("UPLOADED", String::new()),
            UploadStage::Refused => ("FAILED", " REASON=UPLOAD_REJECTED".to_owned()),
            UploadStage::Failed => ("FAILED", " REASON=UNEXPECTED".to_owned()),
        };
        let service = service_id(self.address);
        let hsdir = HEXUPPER.encode(&self.hsdir);
        format!("{action} {service} UNKNOWN ${hsdir}~{}{detail}", self.nickname)
    }
}

/// Returns tor's text for this bootstrap progress.
pub(crate) fn bootstrap_phase(percent: u8) -> String {
    let (tag, summary) = match percent {
        0 => ("starting", "Starting"),
        100 => ("done", "Done"),
        _ => ("loading_descriptors", "Loading relay descriptors"),
    };
    format!("NOTICE BOOTSTRAP PROGRESS={percent} TAG={tag} SUMMARY=\"{summary}\"")
}
