//! Probes an introduction point: builds a circuit to its relay, sends INTRODUCE1 as a client would,
//! and returns the status of the INTRODUCE_ACK (rend-spec-v3, section 3.3). `rustbalance_onion`
//! learns from that status whether another instance's point still exists.

use tokio::sync::oneshot;
use tor_cell::relaycell::RelayMsg as _;
use tor_cell::relaycell::hs::{AuthKeyType, IntroduceAckStatus};
use tor_cell::relaycell::msg::{AnyRelayMsg, Introduce1};
use tor_llcrypto::pk::ed25519;
use tor_netdoc::doc::hsdesc::IntroPointDesc;
use tor_proto::{MetaCellDisposition, MsgHandler, TargetHop};

use super::CircuitError;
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
                Err(tor_proto::Error::CircProto(format!("unexpected {command} at a probe")))
            }
        }
    }
}

impl CircuitPool {
    /// Send INTRODUCE1 with this encrypted `body` to `point`, and wait for the relay's answer,
    /// without a timeout. The caller must first await [`Self::turn`], which waits until the rate
    /// limit allows a new circuit.
    ///
    /// # Errors
    /// [`CircuitError`].
    pub async fn introduce(
        &self,
        point: &IntroPointDesc,
        body: Vec<u8>,
    ) -> Result<IntroduceAckStatus, CircuitError> {
        let netdir = self.netdir()?;
        let target = netdir
            .circ_target_from_verbatim_linkspecs(point.link_specifiers(), point.ipt_ntor_key())?;
        let tunnel = self.circuits().get_or_launch_client_intro(&netdir, target);
        let tunnel = self.build(Box::pin(tunnel)).await?;
        // The circuit counts towards its link's load until `_counted` is dropped.
        let _counted = self.count_open(&tunnel.unique_id());
        drop(netdir);
        let key: &ed25519::PublicKey = point.ipt_sid_key().as_ref();
        let message = Introduce1::new(AuthKeyType::ED25519_SHA3_256, key.as_bytes().to_vec(), body);
        let (sender, answer) = oneshot::channel();
        let handler = AckHandler(Some(sender));
        let _conversation = tunnel
            .start_conversation(Some(message.into()), handler, TargetHop::LastHop)
            .await
            .map_err(CircuitError::after("send INTRODUCE1"))?;
        answer.await.map_err(|_| CircuitError::Closed("INTRODUCE_ACK"))
    }
}
