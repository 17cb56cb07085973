//! One attempt to meet a service, through one introduction point: the client's side of
//! rend-spec-v3, sections 3 and 4.

use futures::FutureExt as _;
use rustbalance_runtime::{CoreId, current_core, pinning};
use rustbalance_tor::circuits::{OutgoingCircuit, WaitingCircuit};
use rustbalance_tor::stack::{CircuitPool, native};
use rustbalance_tor::turns::Purpose;
use rustbalance_tor::virtual_hop;
use rustbalance_types::probe_report::ProbeStepKind;
use tokio::sync::{Mutex, oneshot};
use tor_bytes::Writeable as _;
use tor_cell::relaycell::extend::CcRequest;
use tor_cell::relaycell::hs::IntroduceAckStatus;
use tor_cell::relaycell::hs::intro_payload::{IntroduceHandshakePayload, OnionKey};
use tor_cell::relaycell::hs::pow::ProofOfWork;
use tor_netdir::Timeliness;
use tor_netdir::params::{FromInt32Saturating, NetParameters};
use tor_netdoc::doc::hsdesc::{HsDesc, IntroPointDesc};
use tor_proto::client::circuit::handshake::hs_ntor::HsNtorClientState;

use super::steps::{StepError, StepFailure, StepLog, StepResult, failed};
use crate::descriptor::period::ReadKeys;
use crate::limits;
use crate::puzzle::v1;

/// Held while a puzzle is solved, so that a process never uses more than one CPU for that.
static SOLVING: Mutex<()> = Mutex::const_new(());

/// An introduction point with its place in the descriptor, from 1.
pub(crate) type NumberedPoint<'a> = (usize, &'a IntroPointDesc);

/// The service whose descriptor was read.
pub(crate) struct DescribedService<'a> {
    pub(crate) pool: &'a CircuitPool,
    /// The priority of the circuits under the rate limit.
    pub(crate) purpose: Purpose,
    /// Without it, there is no puzzle and no congestion control.
    pub(crate) descriptor: Option<&'a HsDesc>,
    pub(crate) keys: &'a ReadKeys,
    /// Whether a puzzle may be compiled to machine code.
    pub(crate) may_compile: bool,
}

/// The flow control of the virtual hop.
struct HopTerms {
    params: NetParameters,
    congestion_control: bool,
}

impl DescribedService<'_> {
    /// Performs the steps from the puzzle to the rendezvous, and returns the circuit to the
    /// service. An `effort` of 0 skips the puzzle.
    pub(crate) async fn join(
        &self,
        log: &StepLog,
        point: NumberedPoint<'_>,
        effort: u32,
    ) -> Result<OutgoingCircuit, StepFailure> {
        self.join_with(log, point, self.proof(log, effort).await?).await
    }

    /// Performs the first step of [`Self::join`].
    pub(crate) async fn proof(
        &self,
        log: &StepLog,
        effort: u32,
    ) -> Result<Option<ProofOfWork>, StepFailure> {
        if effort == 0 {
            return Ok(None);
        }
        log.run(ProbeStepKind::Puzzle, None, self.solve(effort).boxed()).await.map(Some)
    }

    /// Performs the other steps of [`Self::join`].
    pub(crate) async fn join_with(
        &self,
        log: &StepLog,
        (number, point): NumberedPoint<'_>,
        proof: Option<ProofOfWork>,
    ) -> Result<OutgoingCircuit, StepFailure> {
        let cookie: [u8; 20] = rand::random();
        let establish = self.establish(cookie).boxed();
        let (circuit, terms) = log.run(ProbeStepKind::RendezvousPoint, None, establish).await?;
        let mut payload = IntroduceHandshakePayload::new(
            cookie.into(),
            OnionKey::NtorOnionKey(circuit.onion_key),
            circuit.specifiers.clone(),
            proof,
        );
        if terms.congestion_control {
            payload.add_extension(CcRequest::default().into());
        }
        let introduce = self.introduce(point, payload).boxed();
        let handshake = log.run(ProbeStepKind::IntroductionPoint, Some(number), introduce).await?;
        let complete = async {
            let joined = circuit.join(handshake, &terms.params, terms.congestion_control).await;
            Ok((joined.map_err(failed)?, "the service has come".to_owned()))
        };
        log.run(ProbeStepKind::Rendezvous, None, complete.boxed()).await
    }

    /// Solves the puzzle on a thread that ends when this future is dropped. The thread inherits the
    /// caller's pinning, unless that is a data core's.
    async fn solve(&self, effort: u32) -> StepResult<ProofOfWork> {
        let _solving = SOLVING.lock().await;
        let descriptor = self.descriptor.ok_or(StepError::Unsolved)?.clone();
        let blinded = self.keys.blinded;
        let may_compile = self.may_compile;
        let (sender, solution) = oneshot::channel::<Option<ProofOfWork>>();
        let is_data_core = current_core().and_then(CoreId::data_index).is_some();
        let work = move || {
            if is_data_core {
                pinning::unpin_current_thread();
            }
            let proof =
                v1::solve(&descriptor, blinded, effort, may_compile, || !sender.is_closed());
            // The caller may have stopped waiting.
            let _ = sender.send(proof);
        };
        std::thread::Builder::new().name("solver".to_owned()).spawn(work).map_err(failed)?;
        let proof = solution.await.ok().flatten().ok_or(StepError::Unsolved)?;
        Ok((proof, format!("solved with effort {effort}")))
    }

    /// Builds a circuit to a rendezvous point, and sends ESTABLISH_RENDEZVOUS.
    async fn establish(&self, cookie: [u8; 20]) -> StepResult<(WaitingCircuit, HopTerms)> {
        self.pool.turn(self.purpose).await.map_err(failed)?;
        let circuit = self.pool.establish_rendezvous(cookie).await.map_err(failed)?;
        let netdir = self.pool.directory().netdir(Timeliness::Timely).map_err(failed)?;
        let mut params = netdir.params().clone();
        let offer = self.descriptor.and_then(HsDesc::flow_control);
        let offer = offer.filter(|(protocols, _)| {
            protocols.supports_named_subver(tor_protover::named::FLOWCTRL_CC)
        });
        let congestion_control = accept_offer(offer.map(|(_, cells)| cells.get()), &mut params);
        let params = virtual_hop::params(&params, native::window_cap(self.pool, false));
        Ok(((circuit, HopTerms { params, congestion_control }), "established".to_owned()))
    }

    /// Sends INTRODUCE1 through `point`, and waits for the relay's answer.
    async fn introduce(
        &self,
        point: &IntroPointDesc,
        payload: IntroduceHandshakePayload,
    ) -> StepResult<HsNtorClientState> {
        let mut plaintext: Vec<u8> = Vec::new();
        payload.write_onto(&mut plaintext).map_err(failed)?;
        self.pool.turn(self.purpose).await.map_err(failed)?;
        let introduced = self.pool.introduce(point, self.keys.subcredential, &plaintext).await;
        let (status, handshake) = introduced.map_err(failed)?;
        match status {
            IntroduceAckStatus::SUCCESS => Ok((handshake, "passed on to the service".to_owned())),
            IntroduceAckStatus::NOT_RECOGNIZED => Err(StepError::UnknownPoint),
            status => Err(StepError::IntroductionRefused(status)),
        }
    }
}

/// Whether to ask for congestion control, which a service offers with `sendme_cells` cells for each
/// SENDME. If so, sets that number in `params`. It may differ from the consensus's by 1 (proposal
/// 324, section 9.1).
fn accept_offer(sendme_cells: Option<u8>, params: &mut NetParameters) -> bool {
    let is_near = |cells: &i32| cells.abs_diff(params.cc_sendme_inc.get()) <= 1;
    let cells = sendme_cells.map(i32::from).filter(is_near);
    let Some(cells) = cells.filter(|_| params.cc_alg.get() == virtual_hop::VEGAS) else {
        return false;
    };
    params.cc_sendme_inc = FromInt32Saturating::from_saturating(cells);
    true
}

/// Returns the effort for the next introduction after one that the service has not answered. It may
/// have preferred clients with a higher effort.
pub(crate) fn raised_effort(last: u32) -> u32 {
    let doubled = last.saturating_mul(2);
    doubled.clamp(limits::CLIENT_PROBE_RETRY_EFFORT_MIN, limits::CLIENT_PROBE_EFFORT_MAX)
}

#[cfg(test)]
mod tests {
    use super::{NetParameters, accept_offer};

    #[test]
    fn congestion_control_needs_vegas_and_an_offer_near_the_consensus() {
        let accepted = |consensus: &str, offer| {
            let mut params = NetParameters::from_map(&consensus.parse().expect("parameters"));
            accept_offer(offer, &mut params).then(|| params.cc_sendme_inc.get())
        };
        let offers = [None, Some(29), Some(30), Some(31), Some(33)];
        let results = offers.map(|offer| accepted("cc_alg=2 cc_sendme_inc=31", offer));
        assert_eq!(results, [None, None, Some(30), Some(31), None]);
        assert_eq!(accepted("cc_alg=0 cc_sendme_inc=31", Some(31)), None);
    }
}
