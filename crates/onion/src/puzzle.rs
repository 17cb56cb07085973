//! The proof-of-work puzzle (hspow-spec). A descriptor states the puzzle, and a client sends a
//! solution with its introduction. `admission::pow` chooses the puzzle's seed and effort.

#[cfg_attr(not(feature = "pow"), path = "puzzle/no_v1.rs")]
pub(crate) mod v1;

/// The values of the line `pow-params` of a descriptor.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Puzzle {
    pub(crate) seed: [u8; 32],
    /// When the seed expires, in seconds since the epoch.
    pub(crate) expires_seconds: u64,
    pub(crate) effort: u32,
}
