//! The puzzle of proof of work (hspow-spec), which a descriptor states and an introduction solves.
//! `intro::pow` chooses its seed and its effort.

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
