//! Downloads a descriptor from one HSDir (rend-spec-v3, section 2.2.6): the service's own, that of
//! a remote instance, or that of a service which is visited.

use rustbalance_tor::circuits::{DirCircuit, RequestError};
use rustbalance_tor::stack::CircuitPool;
use rustbalance_tor::turns::Purpose;
use tor_checkable::SelfSigned as _;
use tor_dirclient::DirResponse;
use tor_dirclient::request::HsDescDownloadRequest;
use tor_hscrypto::pk::HsBlindId;
use tor_linkspec::OwnedCircTarget;
use tor_netdoc::doc::hsdesc::HsDesc;

use crate::defence::{Defence, DefenceFinding};

/// The check of `[defence] hsdir_bytes_max`: an answer that is longer than `bytes_max` and is not a
/// signed descriptor is reported to `defence` as a possible attack. A `bytes_max` of 0 turns that
/// report off.
pub(crate) struct SizeCheck<'a> {
    pub(crate) defence: &'a Defence,
    pub(crate) bytes_max: u64,
}

impl SizeCheck<'_> {
    fn apply(self, answer: &Result<DirResponse, RequestError>, blinded: &HsBlindId) {
        let is_too_large = match answer {
            Ok(response) => is_oversized(response.output_unchecked(), blinded, self.bytes_max),
            Err(RequestError::Failed(error)) => matches!(
                &**error,
                tor_dirclient::Error::RequestFailed(failed)
                    if matches!(failed.error, tor_dirclient::RequestError::ResponseTooLong(_))
            ),
            Err(_) => false,
        };
        if is_too_large && self.bytes_max > 0 {
            self.defence.note(DefenceFinding::HsdirBytes);
        }
    }
}

/// Fetch the descriptor that an HSDir holds under a blinded key, without a retry, once the rate
/// limit allows a circuit for this `purpose`. Returns `None` if the HSDir has no descriptor.
///
/// # Errors
/// [`RequestError`].
pub(crate) async fn download(
    pool: &CircuitPool,
    purpose: Purpose,
    hsdir: OwnedCircTarget,
    blinded: HsBlindId,
    size_check: Option<SizeCheck<'_>>,
) -> Result<Option<String>, RequestError> {
    pool.turn(purpose).await?;
    let request = HsDescDownloadRequest::new(blinded);
    let answer = pool.ask_hsdir(hsdir, DirCircuit::Client, &request).await;
    if let Some(check) = size_check {
        check.apply(&answer, &blinded);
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
