//! Uploads a descriptor to one HSDir (rend-spec-v3, section 2.2.6), and verifies a descriptor that
//! was downloaded from an HSDir.
//!
//! The publisher calls these functions on the control core, and does the retries.

use std::sync::Arc;
use std::time::SystemTime;

use rustbalance_tor::circuits::{DirCircuit, RequestError};
use rustbalance_tor::stack::CircuitPool;
use rustbalance_tor::turns::Purpose;
use tor_checkable::{SelfSigned as _, Timebound as _};
use tor_dirclient::request::HsDescUploadRequest;
use tor_linkspec::OwnedCircTarget;
use tor_netdoc::doc::hsdesc::{HsDesc, IntroPointDesc};

use super::history::Digest;
use crate::descriptor::period::ReadKeys;

/// Why an HSDir does not have our descriptor.
#[derive(Debug, thiserror::Error)]
pub enum UploadError {
    /// The descriptor was not sent.
    #[error(transparent)]
    NotSent(RequestError),
    /// The descriptor was sent and no response arrived: the HSDir may have it.
    #[error("no receipt: {0}")]
    NoReceipt(#[source] RequestError),
    /// The HSDir has answered with this error.
    #[error("the HSDir refused the descriptor: {0}")]
    Refused(String),
    /// The upload was cancelled, because this process may no longer publish.
    #[error("not wanted any more")]
    NotWanted,
}

impl From<RequestError> for UploadError {
    fn from(error: RequestError) -> UploadError {
        if error.was_sent() { UploadError::NoReceipt(error) } else { UploadError::NotSent(error) }
    }
}

/// Waits until the rate limit on new circuits allows the circuit of one [`upload`].
///
/// # Errors
/// [`UploadError::NotSent`], if too many circuit requests wait.
pub(crate) async fn wait_for_rate_limit(pool: &CircuitPool) -> Result<(), UploadError> {
    Ok(pool.turn(Purpose::Upload).await.map_err(RequestError::from)?)
}

/// Upload `descriptor` to `hsdir`, once, after [`wait_for_rate_limit`].
///
/// # Errors
/// [`UploadError`].
pub(crate) async fn upload(
    pool: &CircuitPool,
    hsdir: OwnedCircTarget,
    descriptor: Arc<str>,
) -> Result<(), UploadError> {
    let request = HsDescUploadRequest::new(descriptor);
    let response = pool.ask_hsdir(hsdir, DirCircuit::Service, &request).await?;
    response.into_output_string().map_err(|error| UploadError::Refused(error.to_string()))?;
    Ok(())
}

/// The result of a download: what an HSDir holds for a blinded key.
#[derive(Clone, Debug)]
pub enum Held {
    /// No descriptor.
    Nothing,
    /// The HSDir could not be asked.
    Unreachable(String),
    /// A document that the blinded key did not sign, or whose signature has expired. An HSDir
    /// should never serve one.
    Unreadable(String),
    /// A descriptor that is signed by the blinded key.
    Descriptor(HeldDescriptor),
}

/// A descriptor that is signed by the blinded key, by us or by another holder of the key.
#[derive(Clone, Debug)]
pub struct HeldDescriptor {
    pub(crate) digest: Digest,
    /// The revision counter; `None` if the descriptor's outer layer has no readable one.
    pub(crate) revision: Option<u64>,
    /// The introduction points; empty if the inner layers cannot be decrypted or are not valid now.
    pub(crate) points: Vec<IntroPointDesc>,
    /// The whole descriptor, if it has those layers.
    pub(crate) decrypted: Option<Arc<HsDesc>>,
}

/// Parses, verifies and decrypts a document that came from an HSDir.
pub fn read(text: &str, keys: &ReadKeys, now: SystemTime) -> Held {
    if let Err(unreadable) = verify_outer_layer(text, keys, now) {
        return unreadable;
    }
    let decrypted = keys
        .decrypt(text)
        .map_err(|error| error.to_string())
        .and_then(|decrypted| decrypted.if_valid_at(&now).map_err(|error| error.to_string()))
        .inspect_err(|error| tracing::debug!("the inner layers of what an HSDir holds: {error}"));
    let digest = Digest::of(text);
    Held::Descriptor(match decrypted {
        Ok(decrypted) => HeldDescriptor {
            digest,
            revision: Some(decrypted.revision().into()),
            points: decrypted.intro_points().to_vec(),
            decrypted: Some(Arc::new(decrypted)),
        },
        Err(_) => HeldDescriptor {
            digest,
            revision: outer_revision(text),
            points: Vec::new(),
            decrypted: None,
        },
    })
}

/// Checks that the blinded key has signed the document, and that the signature is valid at `now`.
/// The error is a [`Held::Unreadable`].
fn verify_outer_layer(text: &str, keys: &ReadKeys, now: SystemTime) -> Result<(), Held> {
    let unreadable = |error: &dyn std::fmt::Display| Held::Unreadable(error.to_string());
    let parsed = HsDesc::parse(text, &keys.blinded).map_err(|error| unreadable(&error))?;
    let signed = parsed.check_signature().map_err(|error| unreadable(&error))?;
    signed.if_valid_at(&now).map(drop).map_err(|error| unreadable(&error))
}

/// The revision counter in the outer layer of a document whose signature was verified.
fn outer_revision(text: &str) -> Option<u64> {
    let document = text.get(text.find("hs-descriptor ")?..)?;
    let line = document.lines().find_map(|line| line.strip_prefix("revision-counter "));
    line?.trim().parse().ok()
}

#[cfg(test)]
mod tests;
