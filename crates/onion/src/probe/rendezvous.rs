//! One attempt of a probe to meet the service, through one introduction point: the client's side of
//! rend-spec-v3, sections 3 and 4. Its circuits have the lowest priority under the rate limit,
//! below those of this process's clients.

use std::sync::Arc;

use futures::FutureExt as _;
use rustbalance_tor::stack::CircuitPool;
use rustbalance_tor::turns::Purpose;
use tokio::sync::{Mutex, oneshot};
use tor_bytes::Writeable as _;
use tor_cell::relaycell::RelayMsg as _;
use tor_cell::relaycell::hs::intro_payload::{IntroduceHandshakePayload, OnionKey};
use tor_cell::relaycell::hs::pow::ProofOfWork;
use tor_cell::relaycell::hs::{AuthKeyType, IntroduceAckStatus};
use tor_cell::relaycell::msg::{AnyRelayMsg, EstablishRendezvous, Introduce1, Rendezvous2};
use tor_circmgr::ClientOnionServiceDataTunnel;
use tor_circmgr::build::onion_circparams_from_netparams;
use tor_hscrypto::RendCookie;
use tor_linkspec::{CircTarget as _, EncodedLinkSpec};
use tor_llcrypto::pk::curve25519;
use tor_netdir::{NetDir, Timeliness};
use tor_netdoc::doc::hsdesc::{HsDesc, IntroPointDesc};
use tor_proto::client::circuit::handshake::hs_ntor::{HsNtorClientState, HsNtorServiceInfo};
use tor_proto::client::circuit::handshake::{HandshakeRole, RelayProtocol};
use tor_proto::{MetaCellDisposition, MsgHandler, TargetHop};
use tor_protover::Protocols;

use super::report::{ProbeStepError, ProbeStepKind, StepFailure, StepLog, StepResult, failed};
use crate::descriptor::period::ReadKeys;
use crate::puzzle::v1;

/// Held while a probe solves a puzzle, so that the probes of a process never use more than one CPU
/// for that.
static SOLVING: Mutex<()> = Mutex::const_new(());

/// An introduction point with its place in the descriptor, from 1.
pub(super) type NumberedPoint<'a> = (usize, &'a IntroPointDesc);

/// The service whose descriptor a probe has read.
pub(super) struct ProbedService<'a> {
    pub(super) pool: &'a CircuitPool,
    /// Only a puzzle needs it.
    pub(super) descriptor: Option<&'a HsDesc>,
    pub(super) keys: &'a ReadKeys,
    /// Whether a puzzle may be compiled to machine code.
    pub(super) may_compile: bool,
}

/// A circuit to a rendezvous point that has our cookie.
struct EstablishedCircuit {
    tunnel: ClientOnionServiceDataTunnel,
    cookie: RendCookie,
    /// The rendezvous point's onion key.
    onion_key: curve25519::PublicKey,
    /// The rendezvous point's addresses and identities.
    specifiers: Vec<EncodedLinkSpec>,
    /// Receives the service's half of the handshake.
    joined: oneshot::Receiver<Rendezvous2>,
}

/// Passes on the two messages of a rendezvous point. It runs inside arti's reactor of the circuit.
struct RendezvousMessages {
    established: Option<oneshot::Sender<()>>,
    joined: Option<oneshot::Sender<Rendezvous2>>,
}

impl MsgHandler for RendezvousMessages {
    fn handle_msg(&mut self, message: AnyRelayMsg) -> tor_proto::Result<MetaCellDisposition> {
        // Sending fails if the probe has stopped waiting.
        match (message, self.established.take()) {
            (AnyRelayMsg::RendezvousEstablished(_), Some(established)) => {
                let _ = established.send(());
                Ok(MetaCellDisposition::Consumed)
            }
            (AnyRelayMsg::Rendezvous2(answer), None) => {
                if let Some(joined) = self.joined.take() {
                    let _ = joined.send(answer);
                }
                Ok(MetaCellDisposition::ConversationFinished)
            }
            (other, _) => {
                let command = other.cmd();
                Err(tor_proto::Error::CircProto(format!("unexpected {command} at a rendezvous")))
            }
        }
    }
}

impl ProbedService<'_> {
    /// Performs the steps from the puzzle to the rendezvous, and returns the circuit to the
    /// service. An `effort` of 0 skips the puzzle.
    pub(super) async fn join(
        &self,
        log: &StepLog,
        (number, point): NumberedPoint<'_>,
        effort: u32,
    ) -> Result<ClientOnionServiceDataTunnel, StepFailure> {
        let proof = match effort {
            0 => None,
            _ => Some(log.run(ProbeStepKind::Puzzle, None, self.solve(effort).boxed()).await?),
        };
        let establish = self.establish().boxed();
        let circuit = log.run(ProbeStepKind::RendezvousPoint, None, establish).await?;
        let payload = IntroduceHandshakePayload::new(
            circuit.cookie,
            OnionKey::NtorOnionKey(circuit.onion_key),
            circuit.specifiers.clone(),
            proof,
        );
        let introduce = self.introduce(point, payload).boxed();
        let handshake = log.run(ProbeStepKind::IntroductionPoint, Some(number), introduce).await?;
        let complete = self.complete(circuit, handshake).boxed();
        log.run(ProbeStepKind::Rendezvous, None, complete).await
    }

    /// Solves the puzzle on a thread that ends when this future is dropped. The thread inherits the
    /// caller's pinning: in a running process it stays on the control core's CPU.
    async fn solve(&self, effort: u32) -> StepResult<ProofOfWork> {
        let _solving = SOLVING.lock().await;
        let descriptor = self.descriptor.ok_or(ProbeStepError::Unsolved)?.clone();
        let blinded = self.keys.blinded;
        let may_compile = self.may_compile;
        let (sender, solution) = oneshot::channel::<Option<ProofOfWork>>();
        let work = move || {
            let proof =
                v1::solve(&descriptor, blinded, effort, may_compile, || !sender.is_closed());
            // The probe may have stopped waiting.
            let _ = sender.send(proof);
        };
        std::thread::Builder::new().name("solver".to_owned()).spawn(work).map_err(failed)?;
        let proof = solution.await.ok().flatten().ok_or(ProbeStepError::Unsolved)?;
        Ok((proof, format!("solved with effort {effort}")))
    }

    /// Builds a circuit to a rendezvous point, and sends ESTABLISH_RENDEZVOUS.
    async fn establish(&self) -> StepResult<EstablishedCircuit> {
        let netdir = self.netdir()?;
        let build = Box::pin(self.pool.circuits().get_or_launch_client_rend(&netdir));
        let (tunnel, relay) = self.pool.launch(Purpose::Poll, build).await.map_err(failed)?;
        let specifiers = relay.linkspecs().map_err(failed)?;
        let onion_key = *relay.ntor_onion_key();
        let cookie: RendCookie = rand::random();
        let (established_sender, established) = oneshot::channel();
        let (joined_sender, joined) = oneshot::channel();
        let handler = RendezvousMessages {
            established: Some(established_sender),
            joined: Some(joined_sender),
        };
        let message = Some(AnyRelayMsg::from(EstablishRendezvous::new(cookie)));
        tunnel.start_conversation(message, handler, TargetHop::LastHop).await.map_err(failed)?;
        established.await.map_err(|_| ProbeStepError::CircuitClosed)?;
        let circuit = EstablishedCircuit { tunnel, cookie, onion_key, specifiers, joined };
        Ok((circuit, "established".to_owned()))
    }

    /// Sends INTRODUCE1 through `point`, and waits for the relay's answer.
    async fn introduce(
        &self,
        point: &IntroPointDesc,
        payload: IntroduceHandshakePayload,
    ) -> StepResult<HsNtorClientState> {
        // The MAC of the encrypted part also covers the part of the message before it.
        let session_key = point.ipt_sid_key().as_bytes().to_vec();
        let mut header: Vec<u8> = Vec::new();
        let empty = Introduce1::new(AuthKeyType::ED25519_SHA3_256, session_key, Vec::new());
        empty.encode_onto(&mut header).map_err(failed)?;
        let mut plaintext: Vec<u8> = Vec::new();
        payload.write_onto(&mut plaintext).map_err(failed)?;
        let service = HsNtorServiceInfo::new(
            point.svc_ntor_key().clone(),
            point.ipt_sid_key().clone(),
            self.keys.subcredential,
        );
        let handshake = HsNtorClientState::new(&mut rand::rng(), service);
        let body = handshake.client_send_intro(&header, &plaintext).map_err(failed)?;
        self.pool.turn(Purpose::Poll).await.map_err(failed)?;
        match self.pool.introduce(point, body).await.map_err(failed)? {
            IntroduceAckStatus::SUCCESS => Ok((handshake, "passed on to the service".to_owned())),
            IntroduceAckStatus::NOT_RECOGNIZED => Err(ProbeStepError::UnknownPoint),
            status => Err(ProbeStepError::IntroductionRefused(status)),
        }
    }

    /// Waits for RENDEZVOUS2, verifies the service's handshake, and adds the service as a hop.
    async fn complete(
        &self,
        circuit: EstablishedCircuit,
        handshake: HsNtorClientState,
    ) -> StepResult<ClientOnionServiceDataTunnel> {
        let EstablishedCircuit { tunnel, joined, .. } = circuit;
        let answer = joined.await.map_err(|_| ProbeStepError::CircuitClosed)?;
        let keys = handshake.client_receive_rend(answer.handshake_info()).map_err(failed)?;
        let params = onion_circparams_from_netparams(self.netdir()?.params()).map_err(failed)?;
        // The introduction has asked for no capability, such as congestion control.
        let protocols = Protocols::new();
        tunnel
            .extend_virtual(RelayProtocol::HsV3, HandshakeRole::Initiator, keys, params, &protocols)
            .await
            .map_err(failed)?;
        Ok((tunnel, "the service has come".to_owned()))
    }

    fn netdir(&self) -> Result<Arc<NetDir>, ProbeStepError> {
        self.pool.directory().netdir(Timeliness::Timely).map_err(failed)
    }
}
