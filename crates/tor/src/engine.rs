//! Runs RustBalance's own circuit engine, `rustbalance_circuit`, which does no I/O itself. The
//! engine carries rendezvous and introduction circuits in place of tor-proto's reactors. It uses
//! the links and guards of a stack.
//!
//! | type | one for each | job |
//! |---|---|---|
//! | `StackPaths` | stack | has the guards, vanguards and middle relays to choose from |
//! | `PathPlanner` | core | chooses the relays of each stem, also of circuits to HSDirs |
//! | [`CoreEngine`] | data core | builds stems, and extends them to their last hop |
//! | `EngineDriver` | data core | runs the engine, and moves cells between it and the links |
//! | [`NativeCircuit`], [`NativeStream`] | circuit, stream | are the handles that other tasks use |
//!
//! This module is not part of the library's public interface.

mod build;
mod circuit;
mod counts;
mod driver;
mod error;
mod guard_choice;
mod held_link;
mod observer;
mod outgoing;
mod path_bias;
mod paths;
mod planner;
mod point_moves;
pub(crate) mod point_paths;
mod relays;
pub(crate) mod stems;
mod substitutes;
mod trials;
mod tunnel;

pub use rustbalance_circuit::crypto::CipherBackend;
pub use rustbalance_circuit::handshake::{EncryptedIntroduction, Introduced, IntroductionKeys};
pub use rustbalance_circuit::{
    CircuitPreference, ClientArrival, CloseCause, Delivery, ServiceKey, StreamError,
};

pub use self::circuit::{NativeCircuit, NativeStream, RefusalCounter};
pub use self::error::NativeError;
pub(crate) use self::guard_choice::NO_GUARD;
pub(crate) use self::paths::StackPaths;
pub(crate) use self::planner::PathPlanner;
pub use self::stems::CoreEngine;
