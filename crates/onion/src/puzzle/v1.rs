//! Verifies clients' proofs of work. The scheme is `v1` of hspow-spec (Equi-X with an effort),
//! implemented with arti's crates. No other file of the library needs the feature `pow`.

use tor_cell::relaycell::hs::intro_payload::IntroduceHandshakePayload;
use tor_cell::relaycell::hs::pow::ProofOfWork;
use tor_cell::relaycell::hs::pow::v1::ProofOfWorkV1;
use tor_hscrypto::pk::HsBlindId;
use tor_hscrypto::pow::v1::{Instance, RuntimeOption, Solution, Verifier};

/// A client's solution, not yet verified.
pub(crate) struct ClaimedProof(ProofOfWorkV1);

impl ClaimedProof {
    pub(crate) fn effort(&self) -> u32 {
        self.0.effort().into()
    }

    /// Returns the first bytes of the seed for which the solution was computed.
    pub(crate) fn seed_head(&self) -> [u8; 4] {
        *self.0.seed_head().as_ref()
    }

    pub(crate) fn nonce(&self) -> [u8; 16] {
        *self.0.nonce().as_ref()
    }
}

/// The solution in an introduction, if it has one of this scheme.
pub(crate) fn proof(payload: &IntroduceHandshakePayload) -> Option<ClaimedProof> {
    match payload.proof_of_work_extension()? {
        ProofOfWork::V1(proof) => Some(ClaimedProof(proof.clone())),
        _ => None,
    }
}

/// Verifies the solutions for one seed.
pub(crate) struct SeedVerifier(Verifier);

impl SeedVerifier {
    /// Creates a verifier for `seed`, in the time period with this blinded key.
    pub(crate) fn new(blinded: HsBlindId, seed: [u8; 32]) -> SeedVerifier {
        let mut verifier = Verifier::new(Instance::new(blinded, seed.into()));
        // Do not compile HashX: the systemd unit forbids executable memory, and a single
        // verification gains little from compiled code.
        verifier.runtime(RuntimeOption::InterpretOnly);
        SeedVerifier(verifier)
    }

    /// Whether the solution is valid. The effort is checked before Equi-X, since that takes only
    /// one BLAKE2b hash.
    pub(crate) fn accepts(&self, ClaimedProof(proof): &ClaimedProof) -> bool {
        let nonce = proof.nonce().clone();
        let head = proof.seed_head();
        Solution::try_from_bytes(nonce, proof.effort(), head, proof.solution())
            .is_ok_and(|solution| self.0.check(&solution).is_ok())
    }
}
