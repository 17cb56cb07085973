//! The circuit of an introduction point: ESTABLISH_INTRO goes out, INTRODUCE2 come back.
//!
//! The handler runs inside the circuit's reactor: it passes each INTRODUCE2 to a closure, which
//! must not wait. See rend-spec-v3, sections 3.1 and 3.2.

use std::future::Future;
use std::time::Duration;

use rustbalance_runtime as runtime;
use tokio::sync::oneshot;
use tor_cell::relaycell::hs::est_intro::{DosParams, EstablishIntroDetails};
use tor_cell::relaycell::msg::{AnyRelayMsg, Introduce2, Unrecognized};
use tor_cell::relaycell::{RelayCmd, RelayMsg as _};
use tor_circmgr::ServiceOnionServiceIntroTunnel;
use tor_linkspec::{CircTarget as _, OwnedCircTarget};
use tor_llcrypto::pk::ed25519;
use tor_proto::{MetaCellDisposition, MsgHandler, TargetHop};

use super::CircuitError;
use crate::limits;
use crate::load::CountedCircuit;
use crate::stack::CircuitPool;
use crate::turns::Purpose;

/// An introduction point's circuit that is up. Dropping it closes the circuit.
pub struct PointCircuit {
    tunnel: ServiceOnionServiceIntroTunnel,
    _open: CountedCircuit,
}

impl PointCircuit {
    /// Whether it has closed.
    pub fn is_closed(&self) -> bool {
        self.tunnel.is_closed()
    }

    /// Wait until it has closed.
    pub fn wait_for_close(&self) -> impl Future<Output = ()> + Send + 'static + use<> {
        self.tunnel.wait_for_close()
    }
}

/// What the handler inside the circuit's reactor owns.
struct PointHandler<F> {
    /// Sent to when INTRO_ESTABLISHED arrives; `None` afterwards.
    established: Option<oneshot::Sender<()>>,
    introduced: F,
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
                (self.introduced)(message);
                Ok(MetaCellDisposition::Consumed)
            }
            other => unexpected(other.cmd()),
        }
    }
}

impl CircuitPool {
    /// Establish an introduction point at `relay` under `session_id`, when its turn has come.
    /// `introduced` gets each message that arrives, on the circuit's core; it must not wait. `dos`
    /// is sent to relays that support it.
    ///
    /// # Errors
    /// [`CircuitError`]; the circuit is closed then.
    pub async fn establish_point(
        &self,
        relay: &OwnedCircTarget,
        session_id: &ed25519::Keypair,
        dos: Option<DosParams>,
        introduced: impl FnMut(Introduce2) + Send + 'static,
    ) -> Result<PointCircuit, CircuitError> {
        self.establish_point_as(Purpose::Point, relay, session_id, dos, introduced).await
    }

    /// [`Self::establish_point`], in the turn of this `purpose`.
    ///
    /// # Errors
    /// [`CircuitError`]; the circuit is closed then.
    pub async fn establish_point_as(
        &self,
        purpose: Purpose,
        relay: &OwnedCircTarget,
        session_id: &ed25519::Keypair,
        dos: Option<DosParams>,
        introduced: impl FnMut(Introduce2) + Send + 'static,
    ) -> Result<PointCircuit, CircuitError> {
        let netdir = self.netdir()?;
        self.turn(purpose).await?;
        let tunnel = self.circuits().get_or_launch_svc_intro(&netdir, relay.clone());
        let wait = Duration::from_millis(limits::POINT_BUILD_MS_MAX);
        let tunnel = runtime::timeout(wait, self.build(Box::pin(tunnel))).await;
        let tunnel = tunnel.map_err(|_| CircuitError::NoAnswer("circuit"))??;
        drop(netdir);
        self.establish_on(tunnel, relay, session_id, dos, introduced).await
    }

    /// [`Self::establish_point_as`] over one hop, in single onion mode; over three where no such
    /// circuit can be built.
    ///
    /// # Errors
    /// [`CircuitError`]; the circuit is closed then.
    #[doc(hidden)]
    pub async fn establish_direct_point(
        &self,
        purpose: Purpose,
        relay: &OwnedCircTarget,
        session_id: &ed25519::Keypair,
        dos: Option<DosParams>,
        introduced: impl FnMut(Introduce2) + Send + 'static,
    ) -> Result<PointCircuit, CircuitError> {
        let netdir = self.netdir()?;
        let tunnel = async { self.direct.as_ref()?.tunnel(&netdir, &netdir.by_ids(relay)?).await };
        let wait = Duration::from_millis(limits::DIRECT_POINT_MS_MAX);
        let tunnel = runtime::timeout(wait, Box::pin(tunnel)).await;
        drop(netdir);
        match tunnel {
            Ok(Some(one)) => {
                self.establish_on(one.into(), relay, session_id, dos, introduced).await
            }
            _ => self.establish_point_as(purpose, relay, session_id, dos, introduced).await,
        }
    }

    /// Make the last hop of a circuit an introduction point.
    async fn establish_on(
        &self,
        tunnel: ServiceOnionServiceIntroTunnel,
        relay: &OwnedCircTarget,
        session_id: &ed25519::Keypair,
        dos: Option<DosParams>,
        introduced: impl FnMut(Introduce2) + Send + 'static,
    ) -> Result<PointCircuit, CircuitError> {
        let supported =
            relay.protovers().supports_named_subver(tor_protover::named::HSINTRO_RATELIM);
        let dos = dos.filter(|_| supported);
        let body = establish_intro(&tunnel, session_id, dos).await?;
        let message = Unrecognized::new(RelayCmd::ESTABLISH_INTRO, body);
        let (established, answer) = oneshot::channel();
        let handler = PointHandler { established: Some(established), introduced };
        let _conversation = tunnel
            .start_conversation(
                Some(AnyRelayMsg::Unrecognized(message)),
                handler,
                TargetHop::LastHop,
            )
            .await
            .map_err(CircuitError::after("send ESTABLISH_INTRO"))?;
        let wait = Duration::from_millis(limits::POINT_ESTABLISH_MS_MAX);
        match runtime::timeout(wait, answer).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return Err(CircuitError::Closed("INTRO_ESTABLISHED")),
            Err(_) => return Err(CircuitError::NoAnswer("INTRO_ESTABLISHED")),
        }
        let _open = self.count_open(&tunnel.unique_id());
        Ok(PointCircuit { tunnel, _open })
    }
}

/// The body of ESTABLISH_INTRO, bound to this circuit.
async fn establish_intro(
    tunnel: &ServiceOnionServiceIntroTunnel,
    session_id: &ed25519::Keypair,
    dos: Option<DosParams>,
) -> Result<Vec<u8>, CircuitError> {
    let binding = tunnel
        .binding_key(TargetHop::LastHop)
        .await
        .map_err(CircuitError::after("bind ESTABLISH_INTRO"))?
        .ok_or(CircuitError::NoBindingKey)?;
    let mut details = EstablishIntroDetails::new(session_id.verifying_key().into());
    if let Some(dos) = dos {
        details.set_extension_dos(dos);
    }
    details.sign_and_encode(session_id, binding.hs_mac()).map_err(|error| CircuitError::Encode {
        message: "ESTABLISH_INTRO",
        problem: error.to_string(),
    })
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;
    use tor_bytes::Reader;
    use tor_cell::relaycell::msg::{AnyRelayMsg, Body as _, IntroEstablished, Introduce2};
    use tor_proto::MsgHandler as _;

    use super::PointHandler;

    /// A message as a relay sends it (rend-spec-v3, section 3.2.1): no legacy key, a key of type 2,
    /// no extension, and what is encrypted.
    fn introduce2() -> AnyRelayMsg {
        let body = [&[0; 20][..], &[2, 0, 32], &[1; 32], &[0], &[7; 200]].concat();
        let message = Introduce2::decode_from_reader(&mut Reader::from_slice(&body));
        message.expect("it is well-formed").into()
    }

    /// The relay's consent.
    fn established() -> AnyRelayMsg {
        IntroEstablished::new().into()
    }

    #[test]
    fn introductions_come_once_the_relay_has_consented_and_it_consents_once() {
        let (tell, mut told) = oneshot::channel();
        let mut count = 0;
        let introduced = |message: Introduce2| {
            assert_eq!(message.encrypted_body(), [7; 200]);
            count += 1;
        };
        let mut handler = PointHandler { established: Some(tell), introduced };
        // An error closes the circuit.
        assert!(handler.handle_msg(introduce2()).is_err());
        assert!(told.try_recv().is_err());
        assert!(handler.handle_msg(established()).is_ok());
        assert!(told.try_recv().is_ok());
        assert!(handler.handle_msg(introduce2()).is_ok());
        assert!(handler.handle_msg(introduce2()).is_ok());
        assert!(handler.handle_msg(established()).is_err());
        assert_eq!(count, 2);
    }
}
