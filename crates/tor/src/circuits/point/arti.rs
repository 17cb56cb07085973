//! Establishes an introduction point on a circuit that arti runs, and receives its INTRODUCE2
//! messages. `point.rs` uses this on a core that does not have RustBalance's own circuit engine.
//! `closing.rs` always uses it.

use tokio::sync::oneshot;
use tor_cell::relaycell::msg::{AnyRelayMsg, Introduce2, Unrecognized};
use tor_cell::relaycell::{RelayCmd, RelayMsg as _};
use tor_hscrypto::ops::HsMacKey;
use tor_proto::{ClientTunnel, MetaCellDisposition, MsgHandler, TargetHop};

use crate::circuits::CircuitError;

/// Handles the messages of an introduction circuit. It runs inside arti's reactor of that circuit.
struct PointHandler<F> {
    /// Signalled when INTRO_ESTABLISHED arrives; `None` afterwards.
    established: Option<oneshot::Sender<()>>,
    on_introduce: F,
}

impl<F: FnMut(Introduce2) + Send> MsgHandler for PointHandler<F> {
    fn handle_msg(&mut self, message: AnyRelayMsg) -> tor_proto::Result<MetaCellDisposition> {
        let unexpected = |command: RelayCmd| {
            Err(tor_proto::Error::CircProto(format!("unexpected {command} at an intro circuit")))
        };
        match message {
            AnyRelayMsg::IntroEstablished(_) => match self.established.take() {
                Some(established) => {
                    // The receiver may be gone: then the circuit is closing.
                    let _ = established.send(());
                    Ok(MetaCellDisposition::Consumed)
                }
                None => unexpected(RelayCmd::INTRO_ESTABLISHED),
            },
            AnyRelayMsg::Introduce2(message) if self.established.is_none() => {
                (self.on_introduce)(message);
                Ok(MetaCellDisposition::Consumed)
            }
            other => unexpected(other.cmd()),
        }
    }
}

/// Send ESTABLISH_INTRO, and wait for INTRO_ESTABLISHED. `encode` builds the message's body from
/// the MAC key that binds it to this circuit. `on_introduce` is called with each later INTRODUCE2.
pub(super) async fn establish(
    tunnel: &ClientTunnel,
    encode: impl FnOnce(HsMacKey<'_>) -> Result<Vec<u8>, CircuitError>,
    on_introduce: impl FnMut(Introduce2) + Send + 'static,
) -> Result<(), CircuitError> {
    let unique_id = Some(tunnel.unique_id());
    let failed = |action, error| {
        let error = tor_circmgr::Error::Protocol { action, peer: None, error, unique_id };
        CircuitError::Failed { action, error: Box::new(error) }
    };
    let cannot_bind = |error| failed("bind ESTABLISH_INTRO", error);
    let binding = tunnel
        .as_single_circ()
        .map_err(cannot_bind)?
        .binding_key(TargetHop::LastHop)
        .await
        .map_err(cannot_bind)?
        .ok_or(CircuitError::NoBindingKey)?;
    let message = Unrecognized::new(RelayCmd::ESTABLISH_INTRO, encode(binding.hs_mac())?);
    let (established, answer) = oneshot::channel();
    let handler = PointHandler { established: Some(established), on_introduce };
    let _conversation = tunnel
        .start_conversation(Some(AnyRelayMsg::Unrecognized(message)), handler, TargetHop::LastHop)
        .await
        .map_err(|error| failed("send ESTABLISH_INTRO", error))?;
    answer.await.map_err(|_| CircuitError::Closed("INTRO_ESTABLISHED"))
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;
    use tor_bytes::Reader;
    use tor_cell::relaycell::msg::{AnyRelayMsg, Body as _, IntroEstablished, Introduce2};
    use tor_proto::MsgHandler as _;

    use super::PointHandler;

    /// A message as a relay sends it (rend-spec-v3, section 3.2.1): no legacy key, a key of type 2,
    /// no extension, and the encrypted part.
    fn introduce2() -> AnyRelayMsg {
        let body = [&[0; 20][..], &[2, 0, 32], &[1; 32], &[0], &[7; 200]].concat();
        let message = Introduce2::decode_from_reader(&mut Reader::from_slice(&body));
        message.expect("the message is well-formed").into()
    }

    fn established() -> AnyRelayMsg {
        IntroEstablished::new().into()
    }

    #[test]
    fn introductions_come_once_the_relay_has_consented_and_it_consents_once() {
        let (sender, mut receiver) = oneshot::channel();
        let mut count = 0;
        let on_introduce = |message: Introduce2| {
            assert_eq!(message.encrypted_body(), [7; 200]);
            count += 1;
        };
        let mut handler = PointHandler { established: Some(sender), on_introduce };
        // An error closes the circuit.
        assert!(handler.handle_msg(introduce2()).is_err());
        assert!(receiver.try_recv().is_err());
        assert!(handler.handle_msg(established()).is_ok());
        assert!(receiver.try_recv().is_ok());
        assert!(handler.handle_msg(introduce2()).is_ok());
        assert!(handler.handle_msg(introduce2()).is_ok());
        assert!(handler.handle_msg(established()).is_err());
        assert_eq!(count, 2);
    }
}
