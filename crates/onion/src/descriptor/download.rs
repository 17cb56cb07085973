//! Downloads a descriptor from one HSDir (rend-spec-v3, section 2.2.6). The publisher uses it for
//! its own descriptors, and `external::remote` for the descriptors of remote instances.

use rustbalance_tor::circuits::{DirCircuit, RequestError};
use rustbalance_tor::stack::CircuitPool;
use rustbalance_tor::turns::Purpose;
use tor_checkable::SelfSigned as _;
use tor_dirclient::request::HsDescDownloadRequest;
use tor_hscrypto::pk::HsBlindId;
use tor_linkspec::OwnedCircTarget;
use tor_netdoc::doc::hsdesc::HsDesc;

use crate::defence::{Defence, DefenceFinding};

/// Fetch the descriptor that an HSDir holds under a blinded key, without a retry. Returns `None` if
/// the HSDir has no descriptor. If the answer is longer than `bytes_max` and is not a signed
/// descriptor, this is reported to `defence` as a possible attack. A `bytes_max` of 0 turns that
/// report off.
///
/// # Errors
/// [`RequestError`].
pub(crate) async fn download(
    pool: &CircuitPool,
    defence: &Defence,
    bytes_max: u64,
    hsdir: OwnedCircTarget,
    blinded: HsBlindId,
) -> Result<Option<String>, RequestError> {
    // Wait until the rate limit allows a new circuit. `Purpose::Poll` is the lowest priority.
    pool.turn(Purpose::Poll).await?;
    let request = HsDescDownloadRequest::new(blinded);
    let answer = pool.ask_hsdir(hsdir, DirCircuit::Client, &request).await;
    let is_too_large = match &answer {
        Ok(response) => is_oversized(response.output_unchecked(), &blinded, bytes_max),
        Err(RequestError::Failed(error)) => matches!(
            &**error,
            tor_dirclient::Error::RequestFailed(failed)
                if matches!(failed.error, tor_dirclient::RequestError::ResponseTooLong(_))
        ),
        Err(_) => false,
    };
    if is_too_large && bytes_max > 0 {
        defence.note(DefenceFinding::HsdirBytes);
    }
    let response = answer?;
    if response.status_code() == 404 {
        return Ok(None);
    }
    let text = response.into_output_string();
    text.map(Some).map_err(|error| RequestError::Answer(Box::new(error)))
}

/// Whether an answer exceeds `bytes_max` and is not a descriptor signed under the blinded key. A
/// signed descriptor is exempt, since the service chooses its size, not the HSDir.
pub(crate) fn is_oversized(answer: &[u8], blinded: &HsBlindId, bytes_max: u64) -> bool {
    let is_signed = |text: &str| {
        text.starts_with("hs-descriptor ")
            && HsDesc::parse(text, blinded).is_ok_and(|parsed| parsed.check_signature().is_ok())
    };
    answer.len() as u64 > bytes_max && !str::from_utf8(answer).is_ok_and(is_signed)
}
