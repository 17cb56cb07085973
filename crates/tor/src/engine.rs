//! The driver of the circuit engine (`rustbalance_circuit`): rendezvous and introduction circuits
//! on the links and guards of a stack, without tor-proto's reactors.
//!
//! | type | one for each | job |
//! |---|---|---|
//! | `StackPaths` | stack | has the guards, vanguards and middle relays to choose from |
//! | [`CoreEngine`] | data core | builds stems, and extends them to circuits |
//! | `EngineDriver` | data core | runs the `Engine`, and moves cells between it and the links |
//! | [`NativeCircuit`], [`NativeStream`] | circuit, stream | the handles that other tasks use |
//!
//! A stem is a circuit up to the hop before its rendezvous or introduction point. This module is
//! not part of the library's interface.

mod build;
mod circuit;
mod counts;
mod driver;
mod error;
mod guard_choice;
mod held_link;
mod mutex;
mod path_bias;
mod paths;
pub(crate) mod point_paths;
mod relays;
mod stems;
mod substitutes;
pub(crate) mod vanguards;

pub use rustbalance_circuit::handshake::{Introduced, IntroductionKeys};
pub use rustbalance_circuit::{CloseCause, Delivery};

pub use self::circuit::{NativeCircuit, NativeStream};
pub use self::error::NativeError;
pub(crate) use self::guard_choice::NO_GUARD;
pub(crate) use self::paths::StackPaths;
pub use self::stems::CoreEngine;
