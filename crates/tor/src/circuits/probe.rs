//! INTRODUCE1 over a circuit of its own, as a client sends it, and the relay's answer.
//!
//! The answer comes to a handler inside the circuit's reactor. See rend-spec-v3, section 3.3.

use tokio::sync::oneshot;
use tor_cell::relaycell::RelayMsg as _;
use tor_cell::relaycell::hs::{AuthKeyType, IntroduceAckStatus};
use tor_cell::relaycell::msg::{AnyRelayMsg, Introduce1};
use tor_llcrypto::pk::ed25519;
use tor_netdoc::doc::hsdesc::IntroPointDesc;
use tor_proto::{MetaCellDisposition, MsgHandler, TargetHop};

use super::CircuitError;
use crate::stack::CircuitPool;

/// Waits for the answer, inside the circuit's reactor.
struct AckHandler(Option<oneshot::Sender<IntroduceAckStatus>>);

impl MsgHandler for AckHandler {
    fn handle_msg(&mut self, message: AnyRelayMsg) -> tor_proto::Result<MetaCellDisposition> {
        match (message, self.0.take()) {
            (AnyRelayMsg::IntroduceAck(ack), Some(answer)) => {
                // The receiver may be gone.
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
    /// Send INTRODUCE1 with this encrypted `body` to `point`, when its turn has come, and wait for
    /// the relay's answer, however long it takes.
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
        let _open = self.count_open(&tunnel.unique_id());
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
