//! Builds a circuit to an introduction point, sends INTRODUCE1 as a client does, and returns the
//! status of the INTRODUCE_ACK (rend-spec-v3, section 3.3). The circuit runs on the native circuit
//! engine if the calling core has one, and otherwise on arti.

use tokio::sync::oneshot;
use tor_bytes::Reader;
use tor_cell::relaycell::RelayMsg as _;
use tor_cell::relaycell::hs::{AuthKeyType, IntroduceAckStatus};
use tor_cell::relaycell::msg::{AnyRelayMsg, Body, Introduce1, IntroduceAck};
use tor_hscrypto::Subcredential;
use tor_netdoc::doc::hsdesc::IntroPointDesc;
use tor_proto::client::circuit::handshake::hs_ntor::{HsNtorClientState, HsNtorServiceInfo};
use tor_proto::{MetaCellDisposition, MsgHandler, TargetHop};

use super::CircuitError;
use crate::engine::NativeCircuit;
use crate::stack::CircuitPool;

/// Passes on the status of the INTRODUCE_ACK. It runs inside arti's reactor of the circuit.
struct AckHandler(Option<oneshot::Sender<IntroduceAckStatus>>);

impl MsgHandler for AckHandler {
    fn handle_msg(&mut self, message: AnyRelayMsg) -> tor_proto::Result<MetaCellDisposition> {
        match (message, self.0.take()) {
            (AnyRelayMsg::IntroduceAck(ack), Some(answer)) => {
                // The caller may have stopped waiting.
                let _ = answer.send(ack.status());
                Ok(MetaCellDisposition::ConversationFinished)
            }
            (other, _) => {
                let command = other.cmd();
                Err(tor_proto::Error::CircProto(format!("unexpected {command} at an introduction")))
            }
        }
    }
}

impl CircuitPool {
    /// Encrypt `payload` for the service with this `subcredential`, send it to `point` in an
    /// INTRODUCE1, and wait for the relay's answer, without a timeout. Also returns the handshake,
    /// which the service's RENDEZVOUS2 completes. The caller must first await [`Self::turn`], which
    /// waits until the rate limit allows a new circuit.
    ///
    /// # Errors
    /// [`CircuitError`].
    pub async fn introduce(
        &self,
        point: &IntroPointDesc,
        subcredential: Subcredential,
        payload: &[u8],
    ) -> Result<(IntroduceAckStatus, HsNtorClientState), CircuitError> {
        let key = point.ipt_sid_key();
        let message =
            |body| Introduce1::new(AuthKeyType::ED25519_SHA3_256, key.as_bytes().to_vec(), body);
        let service =
            HsNtorServiceInfo::new(point.svc_ntor_key().clone(), key.clone(), subcredential);
        let handshake = HsNtorClientState::new(&mut rand::rng(), service);
        // The MAC of the encrypted part also covers the part of the message before it.
        let header = encode(message(Vec::new()))?;
        let body = handshake.client_send_intro(&header, payload).map_err(not_encoded)?;
        Ok((self.send_introduction(point, message(body)).await?, handshake))
    }

    async fn send_introduction(
        &self,
        point: &IntroPointDesc,
        message: Introduce1,
    ) -> Result<IntroduceAckStatus, CircuitError> {
        let netdir = self.netdir()?;
        let target = netdir
            .circ_target_from_verbatim_linkspecs(point.link_specifiers(), point.ipt_ntor_key())?;
        if let Some(engine) = &self.engine {
            return introduce_on(&engine.circuit_to(&netdir, &target).await?, message).await;
        }
        let tunnel = self.circuits().get_or_launch_client_intro(&netdir, target);
        let tunnel = self.build(Box::pin(tunnel)).await?;
        // The circuit counts towards its link's load until `_counted` is dropped.
        let _counted = self.count_open(&tunnel.unique_id());
        drop(netdir);
        let (sender, answer) = oneshot::channel();
        let handler = AckHandler(Some(sender));
        let _conversation = tunnel
            .start_conversation(Some(message.into()), handler, TargetHop::LastHop)
            .await
            .map_err(CircuitError::after("send INTRODUCE1"))?;
        answer.await.map_err(|_| CircuitError::Closed("INTRODUCE_ACK"))
    }
}

async fn introduce_on(
    circuit: &NativeCircuit,
    message: Introduce1,
) -> Result<IntroduceAckStatus, CircuitError> {
    circuit.introduce(&encode(message)?)?;
    let answer = circuit.relay_answer().await;
    let decode = |data: Vec<u8>| {
        <IntroduceAck as Body>::decode_from_reader(&mut Reader::from_slice(&data)).ok()
    };
    answer.and_then(decode).map(|ack| ack.status()).ok_or(CircuitError::Closed("INTRODUCE_ACK"))
}

fn encode(message: Introduce1) -> Result<Vec<u8>, CircuitError> {
    let mut data = Vec::new();
    Body::encode_onto(message, &mut data).map_err(not_encoded)?;
    Ok(data)
}

pub(super) fn not_encoded(error: impl std::fmt::Display) -> CircuitError {
    CircuitError::Encode { message: "INTRODUCE1", problem: error.to_string() }
}
