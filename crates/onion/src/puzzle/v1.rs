//! Verifies clients' proofs of work, and solves a puzzle for a probe. The scheme is `v1` of
//! hspow-spec (Equi-X with an effort), implemented with arti's crates. No other file of the library
//! needs the feature `pow`.

use std::time::SystemTime;

use tor_cell::relaycell::hs::intro_payload::IntroduceHandshakePayload;
use tor_cell::relaycell::hs::pow::ProofOfWork;
use tor_cell::relaycell::hs::pow::v1::ProofOfWorkV1;
use tor_checkable::TimeBound as _;
use tor_hscrypto::pk::HsBlindId;
use tor_hscrypto::pow::v1::{Instance, RuntimeOption, Solution, SolverInput, Verifier};
use tor_netdoc::doc::hsdesc::HsDesc;
use tor_netdoc::doc::hsdesc::pow::PowParams;
use tor_netdoc::doc::hsdesc::pow::v1::PowParamsV1;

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

/// Returns the effort that a descriptor suggests; `None` if it has no puzzle whose seed is valid.
pub(crate) fn suggested_effort(descriptor: &HsDesc, now: SystemTime) -> Option<u32> {
    let params = params_of(descriptor)?;
    params.seed().check_valid_at(&now).ok()?;
    Some(params.suggested_effort().into())
}

/// Solves the puzzle of a descriptor with this blinded key. Blocks, and returns `None` once
/// `is_wanted` returns `false`.
pub(crate) fn solve(
    descriptor: &HsDesc,
    blinded: HsBlindId,
    effort: u32,
    may_compile: bool,
    is_wanted: impl Fn() -> bool,
) -> Option<ProofOfWork> {
    let seed = params_of(descriptor)?.seed().clone().dangerously_assume_timely();
    let mut input = SolverInput::new(Instance::new(blinded, seed), effort.into());
    if !may_compile {
        input.runtime(RuntimeOption::InterpretOnly);
    }
    let mut solver = input.solve(&mut rand::rng());
    while is_wanted() {
        if let Some(solution) = solver.run_step().ok()? {
            return Some(ProofOfWork::V1(ProofOfWorkV1::new(
                solution.nonce().clone(),
                solution.effort(),
                solution.seed_head(),
                solution.proof_to_bytes(),
            )));
        }
    }
    None
}

fn params_of(descriptor: &HsDesc) -> Option<&PowParamsV1> {
    descriptor.pow_params().iter().find_map(|params| match params {
        PowParams::V1(params) => Some(params),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use rustbalance_types::clock;
    use tor_cell::relaycell::hs::pow::ProofOfWork;
    use tor_checkable::TimeBound as _;
    use tor_netdir::params::NetParameters;

    use super::{ClaimedProof, SeedVerifier, solve, suggested_effort};
    use crate::descriptor::tests::{keys, point};
    use crate::descriptor::{Offer, build};
    use crate::puzzle::Puzzle;

    #[test]
    fn the_solution_of_a_probe_is_accepted_and_an_unwanted_one_is_given_up() {
        let now = clock::wall();
        let seconds = now.duration_since(SystemTime::UNIX_EPOCH).expect("after 1970").as_secs();
        let mut keys = keys();
        keys.puzzle = Some(Puzzle { seed: [5; 32], expires_seconds: seconds + 600, effort: 2 });
        let offer = Offer { congestion_control: None };
        let params = NetParameters::default();
        let built = build(&keys, &[(0, point(1))], 7, &offer, &params, now, &mut rand::rng());
        let keys = keys.read_keys();
        let descriptor = keys.decrypt(built.expect("it can be built").text());
        let descriptor = descriptor.expect("it is ours").dangerously_assume_timely();
        assert_eq!(suggested_effort(&descriptor, now), Some(2));
        assert_eq!(suggested_effort(&descriptor, now + Duration::from_secs(3600)), None);
        let Some(ProofOfWork::V1(proof)) = solve(&descriptor, keys.blinded, 2, false, || true)
        else {
            panic!("the puzzle has a solution");
        };
        assert!(SeedVerifier::new(keys.blinded, [5; 32]).accepts(&ClaimedProof(proof)));
        assert!(solve(&descriptor, keys.blinded, u32::MAX, false, || false).is_none());
    }
}
