//! Replaces `v1.rs` when the feature `pow` is off. The configuration then refuses proof of work, so
//! there is no puzzle and no solution.

use std::time::SystemTime;

use tor_cell::relaycell::hs::intro_payload::IntroduceHandshakePayload;
use tor_cell::relaycell::hs::pow::ProofOfWork;
use tor_hscrypto::pk::HsBlindId;
use tor_netdoc::doc::hsdesc::HsDesc;

/// Uninhabited: without the feature, no solution can be parsed.
pub(crate) enum ClaimedProof {}

impl ClaimedProof {
    pub(crate) fn effort(&self) -> u32 {
        match *self {}
    }

    /// Returns the first bytes of the seed for which the solution was computed.
    pub(crate) fn seed_head(&self) -> [u8; 4] {
        match *self {}
    }

    pub(crate) fn nonce(&self) -> [u8; 16] {
        match *self {}
    }
}

/// Always returns `None`: without the feature, no solution can be parsed.
pub(crate) fn proof(_: &IntroduceHandshakePayload) -> Option<ClaimedProof> {
    None
}

/// A stub that never verifies anything, since no [`ClaimedProof`] exists.
pub(crate) struct SeedVerifier;

impl SeedVerifier {
    pub(crate) fn new(_: HsBlindId, _: [u8; 32]) -> SeedVerifier {
        SeedVerifier
    }

    pub(crate) fn accepts(&self, proof: &ClaimedProof) -> bool {
        match *proof {}
    }
}

/// Always returns `None`: without the feature, a probe sees no puzzle.
pub(crate) fn suggested_effort(_: &HsDesc, _: SystemTime) -> Option<u32> {
    None
}

/// Always returns `None`: without the feature, there is no solver.
pub(crate) fn solve(
    _: &HsDesc,
    _: HsBlindId,
    _effort: u32,
    _may_compile: bool,
    _is_wanted: impl Fn() -> bool,
) -> Option<ProofOfWork> {
    None
}
