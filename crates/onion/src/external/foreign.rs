//! Reads the descriptor of another onion service (a *foreign* descriptor), such as that of a remote
//! instance. Derives the service's public keys for a time period from its address, verifies and
//! decrypts the document, and returns its introduction points.
//!
//! The author of the document may be hostile, for example an instance that an attacker took over.
//! The document's introduction points go into the descriptor that we sign, so they are bounded in
//! number and size, and points that no client could use are left out.

use std::num::NonZeroU8;
use std::time::SystemTime;

use rustbalance_vault::OnionAddress;
use tor_checkable::Timebound as _;
use tor_hscrypto::Subcredential;
use tor_hscrypto::pk::{HsBlindId, HsId, HsIdKey};
use tor_hscrypto::time::TimePeriod;
use tor_netdir::NetDir;
use tor_netdoc::doc::hsdesc::{HsDesc, IntroPointDesc};

use crate::descriptor::offered_congestion_control;
use crate::descriptor::point_text::has_usual_size;
use crate::limits;

/// Why a descriptor cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ForeignError {
    /// The onion address does not encode a valid public key.
    #[error("the onion address is not a valid public key: {0}")]
    Address(String),
    /// The document is not a descriptor of this address, or its signatures are invalid.
    #[error("the document is not a valid descriptor of the instance: {0}")]
    Invalid(String),
    /// The descriptor's certificates have expired, or are not yet valid.
    #[error("the instance's descriptor has expired, or a clock is wrong")]
    Expired,
    /// The descriptor requires clients to authenticate at its introduction points.
    #[error("the instance requires authenticated introductions, which are not supported")]
    WantsAuthentication,
    /// The descriptor has no usable introduction point.
    #[error("the instance's descriptor has no usable introduction point")]
    NoPoint,
}

/// The public keys of another onion service for one time period.
#[derive(Clone, Copy)]
pub struct ForeignKeys {
    /// The period.
    pub(crate) period: TimePeriod,
    /// The key under which HSDirs store the descriptor.
    pub(crate) blinded: HsBlindId,
    /// The subcredential that decrypts the descriptor.
    pub(crate) subcredential: Subcredential,
}

/// The contents of another service's descriptor.
#[derive(Clone, Debug)]
pub struct Foreign {
    /// The descriptor's revision counter.
    pub(crate) revision: u64,
    /// The usable introduction points, without duplicates.
    pub points: Vec<IntroPointDesc>,
    /// The SENDME increment (`cc_sendme_inc`), if the descriptor offers congestion control.
    pub(crate) congestion_control: Option<NonZeroU8>,
}

impl ForeignKeys {
    /// The keys of `address` in `period`.
    ///
    /// # Errors
    /// [`ForeignError::Address`].
    pub fn derive(address: OnionAddress, period: TimePeriod) -> Result<ForeignKeys, ForeignError> {
        let bad_address = |error: &dyn std::fmt::Display| ForeignError::Address(error.to_string());
        let id = HsId::from(*address.public_key());
        let key = HsIdKey::try_from(id).map_err(|error| bad_address(&error))?;
        let (blinded, subcredential) =
            key.compute_blinded_key(period).map_err(|error| bad_address(&error))?;
        Ok(ForeignKeys { period, blinded: blinded.id(), subcredential })
    }

    /// Verifies and decrypts the descriptor in `text`, and returns its contents.
    ///
    /// # Errors
    /// [`ForeignError`].
    pub fn read(
        &self,
        text: &str,
        netdir: &NetDir,
        now: SystemTime,
    ) -> Result<Foreign, ForeignError> {
        self.read_as(None, text, netdir, now)
    }

    /// Like [`Self::read`], for a descriptor that may need client authorization. `client_secret` is
    /// the secret key of an authorized client.
    pub(crate) fn read_as(
        &self,
        client_secret: Option<[u8; 32]>,
        text: &str,
        netdir: &NetDir,
        now: SystemTime,
    ) -> Result<Foreign, ForeignError> {
        let client = client_secret.map(crate::descriptor::period::client_keypair);
        let document = HsDesc::parse_decrypt_validate(
            text,
            &self.blinded,
            &self.subcredential,
            client.as_ref(),
        )
        .map_err(|error| ForeignError::Invalid(error.to_string()))?
        .if_valid_at(&now)
        .map_err(|_| ForeignError::Expired)?;
        if document.requires_intro_authentication() {
            return Err(ForeignError::WantsAuthentication);
        }
        let points = usable(document.intro_points(), |point| {
            netdir
                .circ_target_from_verbatim_linkspecs(point.link_specifiers(), point.ipt_ntor_key())
                .is_ok()
        });
        if points.is_empty() {
            return Err(ForeignError::NoPoint);
        }
        let congestion_control = offered_congestion_control(&document);
        Ok(Foreign { revision: document.revision().into(), points, congestion_control })
    }
}

/// Returns the points that clients can use, without duplicates, and at most as many as a descriptor
/// holds.
fn usable(
    points: &[IntroPointDesc],
    leads_to_a_relay: impl Fn(&IntroPointDesc) -> bool,
) -> Vec<IntroPointDesc> {
    let mut usable: Vec<IntroPointDesc> = Vec::new();
    for point in points {
        let is_duplicate = usable.iter().any(|other| other.ipt_sid_key() == point.ipt_sid_key());
        if !is_duplicate && has_usual_size(point) && leads_to_a_relay(point) {
            usable.push(point.clone());
        }
    }
    usable.truncate(usize::from(limits::INTRO_POINTS_MAX));
    usable
}

#[cfg(test)]
mod tests;
