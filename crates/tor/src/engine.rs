//! The driver of the circuit engine (`rustbalance_circuit`): rendezvous and introduction circuits
//! on the links and guards of a stack, without tor-proto's reactors.
//!
//! ```text
//!   stack:  StackPaths (guards, vanguards, middle relays)      SharedLink, one for each relay
//!                |                                                  | LinkPort
//!   core:   CoreEngine: stems --> NativeCircuit, NativeStream --> EngineDriver: Engine, its task
//! ```
//!
//! A stem is a circuit up to the hop before its point. This module is not part of the library's
//! interface.

mod build;
mod circuit;
mod driver;
mod guard_choice;
mod path_bias;
mod paths;
pub(crate) mod point_paths;
mod relays;
mod stems;
mod substitutes;
pub(crate) mod vanguards;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use rustbalance_circuit::BuildError;
pub use rustbalance_circuit::handshake::{Introduced, IntroductionKeys};
pub use rustbalance_circuit::{CloseCause, Delivery};

pub use self::circuit::{NativeCircuit, NativeStream};
pub(crate) use self::guard_choice::NO_GUARD;
use self::path_bias::PathBias;
pub(crate) use self::paths::StackPaths;
pub use self::stems::CoreEngine;
use crate::stack::{CircuitPool, TorStack};

/// Why there is no circuit to a rendezvous or introduction point.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NativeError {
    /// The core already builds its maximum of stems.
    #[error("too many circuits are being built")]
    Braked,
    /// No relay may be this hop.
    #[error("no relay can be the {0}")]
    NoRelay(&'static str),
    /// No link to a guard could be opened.
    #[error("the guard cannot be used")]
    Guard,
    /// No direct link to the rendezvous point could be opened.
    #[error("no link to the rendezvous point")]
    NoLink,
    /// A relay of the stem has not answered.
    #[error("no stem in time")]
    Timeout,
    /// The stem has closed before it was whole.
    #[error("the stem has closed: {0}")]
    Stem(CloseCause),
    /// The circuit has closed on the way to the rendezvous point.
    #[error("the circuit has closed: {0}")]
    Closed(CloseCause),
    /// The engine could not ask for a hop.
    #[error(transparent)]
    Build(#[from] BuildError),
}

impl NativeError {
    /// Whether the rendezvous point has seen nothing, and another stem may well be built.
    pub fn is_of_stem(self) -> bool {
        matches!(self, NativeError::Stem(_) | NativeError::Guard)
    }
}

#[derive(Debug, Default)]
struct EngineCounts {
    /// Circuits that have closed, by the number of the cause.
    closed: [AtomicU64; CloseCause::ALL.len()],
    /// BEGINs beyond a circuit's limit.
    begins_refused: AtomicU64,
    path_bias: PathBias,
}

/// The engine of a pool's core, if clients' circuits are native.
pub fn of_pool(pool: &CircuitPool) -> Option<&CoreEngine> {
    pool.engine.as_ref()
}

/// Add a stack's counts: circuits that have `closed`, by cause, and BEGINs that were refused.
pub fn add_counts(stack: &TorStack, closed: &mut BTreeMap<String, u64>, begins_refused: &mut u64) {
    let Some(counts) = stack.paths.as_ref().map(|paths| &paths.counts) else { return };
    for (cause, name) in CloseCause::ALL {
        let count = counts.closed[cause as usize].load(Ordering::Relaxed);
        *closed.entry(name.to_owned()).or_default() += count;
    }
    *begins_refused += counts.begins_refused.load(Ordering::Relaxed);
}

/// How often most of the stems through one guard of a stack have failed behind it.
pub fn path_bias_total(stack: &TorStack) -> u64 {
    stack.paths.as_ref().map_or(0, |paths| paths.counts.path_bias.findings_total())
}
