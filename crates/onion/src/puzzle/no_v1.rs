//! In place of `v1.rs` without the feature `pow`. The configuration then refuses proof of work, so
//! there is no puzzle and no solution.

use tor_cell::relaycell::hs::intro_payload::IntroduceHandshakePayload;
use tor_hscrypto::pk::HsBlindId;
use tor_netdoc::doc::hsdesc::HsDescBuilder;

use super::Puzzle;

/// Has no value: no solution can be read.
pub(crate) enum ClaimedProof {}

impl ClaimedProof {
    pub(crate) fn effort(&self) -> u32 {
        match *self {}
    }

    /// The first bytes of its seed.
    pub(crate) fn head(&self) -> [u8; 4] {
        match *self {}
    }

    pub(crate) fn nonce(&self) -> [u8; 16] {
        match *self {}
    }
}

/// No introduction has a solution that can be read.
pub(crate) fn proof(_: &IntroduceHandshakePayload) -> Option<ClaimedProof> {
    None
}

/// Never called, since there is no [`ClaimedProof`].
pub(crate) struct SeedVerifier;

impl SeedVerifier {
    pub(crate) fn new(_: HsBlindId, _: [u8; 32]) -> SeedVerifier {
        SeedVerifier
    }

    pub(crate) fn accepts(&self, proof: &ClaimedProof) -> bool {
        match *proof {}
    }
}

/// Call `sign` with the builder as it is.
pub(crate) fn sign_with<T>(
    builder: HsDescBuilder<'_>,
    _: Option<&Puzzle>,
    sign: impl FnOnce(HsDescBuilder<'_>) -> T,
) -> T {
    sign(builder)
}
