//! Builds and signs a service's descriptor for one time period. The publisher calls [`build`].
//!
//! The vault provides the period's *credentials*: the descriptor signing key and its certificate,
//! which the blinded key has signed. As in C tor, all descriptors of a period have the same signing
//! key. A descriptor lists at most [`limits::INTRO_POINTS_MAX`] points: C tor clients reject the
//! whole descriptor above that. See rend-spec-v3, section 2.4.

mod auth_clients;
pub(crate) mod download;
pub(crate) mod hash_ring;
pub(crate) mod layers;
pub mod period;
pub mod point_text;
mod second_layer;
pub(crate) mod spread;

use std::num::NonZeroU8;
use std::sync::Arc;
use std::time::SystemTime;

use rand::CryptoRng;
use rustbalance_vault::client_keys::ClientKey;
use rustbalance_vault::{NoCredentials, SignError};
use tor_hscrypto::pk::HsIntroPtSessionIdKey;
use tor_linkspec::decode::Strictness;
use tor_linkspec::{OwnedChanTargetBuilder, RelayIds};
use tor_netdir::params::NetParameters;
use tor_netdoc::doc::hsdesc::{HsDesc, IntroPointDesc};
use tor_protover::named;

use self::auth_clients::AuthClients;
use self::layers::LayerKeys;
use self::period::PeriodKeys;
use crate::limits;

/// Why a descriptor could not be built.
#[derive(Debug, thiserror::Error)]
pub enum DescriptorError {
    /// More points than clients accept.
    #[error("{count} introduction points are more than the {max} that clients accept")]
    TooManyPoints {
        /// The number of points.
        count: usize,
        /// The maximum number of points.
        max: u8,
    },
    /// There are no credentials for the period.
    #[error(transparent)]
    NoCredentials(#[from] NoCredentials),
    /// The signing key's certificate could not be made.
    #[error(transparent)]
    Certificate(#[from] SignError),
    /// The document could not be encoded.
    #[error("cannot encode the descriptor: {0}")]
    Encode(String),
    /// The document is larger than clients should have to fetch, or than HSDirs accept.
    #[error("a descriptor with {points} points has {bytes} bytes; the limit is {max}")]
    TooLarge {
        /// The number of introduction points in the descriptor.
        points: usize,
        /// The descriptor's size.
        bytes: usize,
        /// The maximum size in bytes.
        max: usize,
    },
}

/// The features that a descriptor offers its clients. A feature is offered only if every instance
/// with points in the descriptor supports it. The offer is computed once for each *round*: one
/// build and upload of a period's descriptors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Offer {
    /// The SENDME increment (`cc_sendme_inc`) to offer with congestion control. `None` if an
    /// instance lacks congestion control, or if the instances use different increments.
    pub congestion_control: Option<u8>,
}

/// The contents that all descriptors of one round have in common. These descriptors differ only in
/// their introduction points.
#[derive(Clone, Copy)]
pub struct DescriptorTerms<'a> {
    /// The features that the instances support.
    pub(crate) offer: &'a Offer,
    /// The authorized clients; `None` for a public service.
    pub(crate) clients: Option<&'a [ClientKey]>,
    pub(crate) is_single_onion: bool,
}

impl<'a> From<&'a Offer> for DescriptorTerms<'a> {
    fn from(offer: &'a Offer) -> DescriptorTerms<'a> {
        DescriptorTerms { offer, clients: None, is_single_onion: false }
    }
}

/// A signed descriptor, ready for upload.
#[derive(Clone, Debug)]
pub struct Descriptor {
    pub(crate) text: Arc<str>,
}

/// Whether two points are at the same relay. One descriptor must not list both, because C tor's
/// client would use only the first.
pub(crate) fn at_same_relay(point: &IntroPointDesc, other: &IntroPointDesc) -> bool {
    point.link_specifiers().iter().any(|specifier| other.link_specifiers().contains(specifier))
}

/// The identities of a point's relay; `None` when they are not well-formed.
pub(crate) fn relay_of(point: &IntroPointDesc) -> Option<RelayIds> {
    let specifiers = point.link_specifiers();
    let relay = OwnedChanTargetBuilder::from_encoded_linkspecs(Strictness::Standard, specifiers);
    Some(RelayIds::from_relay_ids(&relay.ok()?.build().ok()?))
}

/// The consensus's `cc_sendme_inc`, which instances with congestion control use.
pub(crate) fn sendme_increment(params: &NetParameters) -> u8 {
    params.cc_sendme_inc.into()
}

/// Returns the SENDME increment (`cc_sendme_inc`) in another publisher's descriptor, or `None` if
/// that descriptor does not offer congestion control.
pub(crate) fn offered_congestion_control(document: &HsDesc) -> Option<NonZeroU8> {
    let offered = document.flow_control();
    offered
        .filter(|(protocols, _)| protocols.supports_named_subver(named::FLOWCTRL_CC))
        .map(|(_, increment)| increment)
}

impl Descriptor {
    /// The document as HSDirs get it.
    pub fn text(&self) -> &str {
        &self.text
    }
}

/// Returns the maximum size in bytes of a descriptor with `points` points. The HSDirs' size limit
/// always applies. A descriptor with no more than the default number of points must also fit the
/// size limit of clients that run the vanguards add-on.
fn size_max(points: usize, params: &NetParameters) -> usize {
    let hsdir_limit = usize::try_from(params.hsdir_max_desc_size.get()).unwrap_or(usize::MAX);
    if points <= usize::from(limits::INTRO_POINTS_DEFAULT) {
        hsdir_limit.min(limits::DESCRIPTOR_BYTES_GOOD_MAX)
    } else {
        hsdir_limit
    }
}

/// Returns a point's unique identifier: the authentication key under which its relay knows it.
pub(crate) fn point_id(point: &IntroPointDesc) -> [u8; 32] {
    let key: &tor_llcrypto::pk::ed25519::PublicKey = point.ipt_sid_key().as_ref();
    *key.as_bytes()
}

/// Build and sign the descriptor of one period, with the period's credentials. `points` has at most
/// [`limits::INTRO_POINTS_MAX`] points, each with the number of its instance. `rng` supplies the
/// randomness for the encrypted layers. For a public, anonymous service, `terms` may be just an
/// [`Offer`].
///
/// # Errors
/// [`DescriptorError`].
pub fn build<'a>(
    period: &PeriodKeys,
    points: &[(usize, IntroPointDesc)],
    revision: u64,
    terms: impl Into<DescriptorTerms<'a>>,
    params: &NetParameters,
    now: SystemTime,
    rng: &mut dyn CryptoRng,
) -> Result<Descriptor, DescriptorError> {
    let DescriptorTerms { offer, clients, is_single_onion } = terms.into();
    let count = points.len();
    if count > usize::from(limits::INTRO_POINTS_MAX) {
        return Err(DescriptorError::TooManyPoints { count, max: limits::INTRO_POINTS_MAX });
    }
    let credentials = period.credentials.as_ref().map_err(NoCredentials::clone)?;
    let points = second_layer::points(points.iter().map(|(_, point)| point), credentials, now)
        .ok_or_else(|| DescriptorError::Encode("an introduction point is malformed".into()))?;
    let head =
        second_layer::head(is_single_onion, offer.congestion_control, period.puzzle.as_ref());
    let text = LayerKeys { period: &period.public, revision }.seal(
        head + &points,
        &AuthClients::derive(&period.public, credentials, clients),
        &credentials.certificate(now)?,
        credentials.signing_key(),
        rng,
    );
    // With client authorization only the HSDirs' limit applies. The `auth-client` lines can be so
    // large that listing fewer points would not help.
    let max = size_max(if clients.is_some() { usize::MAX } else { count }, params);
    let bytes = text.len();
    if bytes > max {
        return Err(DescriptorError::TooLarge { points: count, bytes, max });
    }
    Ok(Descriptor { text: text.into() })
}

/// Returns a short identifier of a point: the first four bytes of its authentication key. It is
/// used to check whether a descriptor still lists the point, so a collision only keeps a point open
/// for longer.
pub(crate) fn short_point_id(key: &HsIntroPtSessionIdKey) -> u32 {
    let [a, b, c, d, ..] = *key.as_bytes();
    u32::from_be_bytes([a, b, c, d])
}

#[cfg(test)]
pub(crate) mod tests;
