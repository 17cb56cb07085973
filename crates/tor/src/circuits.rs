//! Builds and uses the circuits of an onion service that carry no client's streams.
//! `rustbalance_onion` calls these methods:
//!
//! * [`CircuitPool::build_point_circuit`] builds the circuit of an introduction point. Once the
//!   point is established, the circuit passes each INTRODUCE2 to the caller.
//! * [`CircuitPool::introduce`] sends INTRODUCE1 to an introduction point, as a client does.
//! * [`CircuitPool::establish_rendezvous`] builds a client's circuit to another onion service.
//! * [`CircuitPool::build_closing_circuit`] builds the circuit that closes another node's point.
//! * [`CircuitPool::ask_hsdir`] sends one request to an HSDir.
//!
//! Callers see no tor-proto type, except as the source of [`RequestError::Closed`]. Dropping a
//! returned circuit closes it. The rendezvous circuits, which carry clients' streams, are built by
//! `rustbalance_onion::rendezvous`, mostly on RustBalance's own circuit [`crate::engine`].

mod directory;
mod introduce;
mod outgoing;
mod point;

use std::sync::Arc;

pub use rustbalance_circuit::handshake::padded_answer;
use tor_netdir::{NetDir, Timeliness, VerbatimCircTargetDecodeError};

pub use self::directory::{DirCircuit, RequestError};
pub use self::outgoing::{BeginError, OutgoingCircuit, WaitingCircuit};
pub use self::point::closing::ClosingCircuit;
pub use self::point::{BuiltPointCircuit, PointCircuit};
use crate::engine::NativeError;
pub use crate::engine::point_paths::{PathSlot, PointPaths};
use crate::load::CircuitLaunchError;
use crate::stack::CircuitPool;

/// Why a circuit could not be built or used.
#[derive(Debug, thiserror::Error)]
pub enum CircuitError {
    /// There is no directory to build circuits with.
    #[error("no usable directory: {0}")]
    Directory(#[from] tor_netdir::Error),
    /// The relay's link specifiers could not be decoded.
    #[error("cannot use the relay: {0}")]
    Relay(#[from] VerbatimCircTargetDecodeError),
    /// The consensus's parameters are invalid for circuits.
    #[error("the consensus's circuit parameters are not usable")]
    Parameters,
    /// The circuit could not be built.
    #[error("cannot build the circuit: {0}")]
    Launch(#[from] CircuitLaunchError),
    /// A client's circuit could not be built on the native engine.
    #[error("cannot build the circuit: {0}")]
    Native(#[from] NativeError),
    /// A service's RENDEZVOUS2 does not prove its key.
    #[error("the service's handshake is wrong")]
    Handshake,
    /// The circuit was built and then failed.
    #[error("cannot {action}: {error}")]
    Failed {
        /// The action that failed.
        action: &'static str,
        /// arti's error.
        #[source]
        error: Box<tor_circmgr::Error>,
    },
    /// The circuit has no key to bind ESTABLISH_INTRO to.
    #[error("the circuit has no binding key")]
    NoBindingKey,
    /// A message could not be encoded.
    #[error("cannot encode {message}: {problem}")]
    Encode {
        /// The message's name.
        message: &'static str,
        /// arti's description of the error.
        problem: String,
    },
    /// The relay did not answer in time. The string names the awaited answer.
    #[error("no {0} in time")]
    NoAnswer(&'static str),
    /// The circuit closed too early. The string names the step that was not reached.
    #[error("the circuit closed before {0}")]
    Closed(&'static str),
}

impl CircuitError {
    /// Returns a function for `map_err` that turns arti's error into [`CircuitError::Failed`].
    /// `action` names the step that has failed.
    pub fn after(action: &'static str) -> impl FnOnce(tor_circmgr::Error) -> CircuitError {
        move |error| CircuitError::Failed { action, error: Box::new(error) }
    }

    /// Whether the cause is on our side: in this process or at its guard. The target relay was then
    /// never contacted.
    pub fn is_ours(&self) -> bool {
        let has_ended_at_guard = self.lacks_guard() || self.is_refused();
        has_ended_at_guard || self.is_throttled() || matches!(self, CircuitError::Directory(_))
    }

    /// Whether the circuit had no guard, or no link to its guard.
    fn lacks_guard(&self) -> bool {
        use tor_circmgr::Error::{Channel, Guard, GuardNotUsable};
        let CircuitError::Launch(CircuitLaunchError::Circuit(error)) = self else { return false };
        matches!(**error, Channel { .. } | Guard(_) | GuardNotUsable(_))
    }

    /// Whether the request was throttled, so that no build was started: no guard is
    /// reachable, or too many requests already wait for the rate limit on new circuits.
    pub fn is_throttled(&self) -> bool {
        matches!(self, CircuitError::Launch(CircuitLaunchError::Throttled))
    }

    /// Whether the guard has refused to create the circuit. No other relay has then seen it.
    pub(crate) fn is_refused(&self) -> bool {
        matches!(self, CircuitError::Launch(error) if crate::load::is_refusal(error))
    }
}

impl CircuitPool {
    fn netdir(&self) -> Result<Arc<NetDir>, CircuitError> {
        Ok(self.directory().netdir(Timeliness::Timely)?)
    }
}
