//! The circuits that `rustbalance_onion` asks for and that carry no client's streams:
//!
//! * [`CircuitPool::build_point_circuit`]: the circuit of an introduction point; once the point is
//!   established, the circuit passes the relay's messages to the caller;
//! * [`CircuitPool::introduce`]: INTRODUCE1 to a point of another instance;
//! * [`CircuitPool::ask_hsdir`]: one directory request.
//!
//! Callers see no tor-proto type, except as the source of [`RequestError::Closed`].
//! Dropping a returned circuit closes it. Client circuits, which carry the bytes, are built by
//! `rustbalance_onion::rendezvous`, mostly on [`crate::engine`].

mod directory;
mod point;
mod probe;

use std::sync::Arc;

#[doc(hidden)]
pub use rustbalance_circuit::handshake::padded_answer;
use tor_netdir::{NetDir, Timeliness, VerbatimCircTargetDecodeError};

pub use self::directory::{DirCircuit, RequestError};
pub use self::point::{BuiltPointCircuit, PointCircuit};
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
    Launch(#[source] Box<CircuitLaunchError>),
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
    /// The relay did not answer in time.
    #[error("no {0} in time")]
    NoAnswer(&'static str),
    /// The circuit closed before the answer.
    #[error("the circuit closed before {0}")]
    Closed(&'static str),
}

impl From<CircuitLaunchError> for CircuitError {
    fn from(error: CircuitLaunchError) -> CircuitError {
        CircuitError::Launch(Box::new(error))
    }
}

impl CircuitError {
    /// Returns a function that wraps arti's error from `action` in a [`CircuitError`].
    pub fn after(action: &'static str) -> impl FnOnce(tor_circmgr::Error) -> CircuitError {
        move |error| CircuitError::Failed { action, error: Box::new(error) }
    }

    /// Whether the cause is local or at the guard, so that the target relay was never contacted.
    pub fn is_ours(&self) -> bool {
        let has_ended_at_guard = self.lacks_guard() || self.is_refused();
        has_ended_at_guard || self.is_braked() || matches!(self, CircuitError::Directory(_))
    }

    /// Whether the circuit had no guard, or no link to its guard.
    fn lacks_guard(&self) -> bool {
        use tor_circmgr::Error::{Channel, Guard, GuardNotUsable};
        let CircuitError::Launch(error) = self else { return false };
        matches!(
            **error,
            CircuitLaunchError::Circuit(Channel { .. } | Guard(_) | GuardNotUsable(_))
        )
    }

    /// Whether the request was throttled ("braked"), because too many requests wait.
    pub fn is_braked(&self) -> bool {
        matches!(self, CircuitError::Launch(error) if matches!(**error, CircuitLaunchError::Braked))
    }

    /// Whether the guard has refused the circuit, so that no other relay has seen it.
    pub fn is_refused(&self) -> bool {
        let CircuitError::Launch(error) = self else { return false };
        matches!(&**error, CircuitLaunchError::Circuit(error) if crate::load::is_refusal(error))
    }
}

impl CircuitPool {
    fn netdir(&self) -> Result<Arc<NetDir>, CircuitError> {
        Ok(self.directory().netdir(Timeliness::Timely)?)
    }
}
