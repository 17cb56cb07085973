//! What the other nodes of a cluster require of this process's descriptors.

/// The protections that descriptors get beyond this node's own settings. The default adds none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClusterTerms {
    /// Whether only the points of other nodes are published, since this node lacks a protection.
    pub is_left_out: bool,
    /// The effort of the puzzle, where only other nodes have proof of work.
    pub pow_effort: Option<u32>,
    /// Whether any node has authorization, if that is known.
    pub is_private: Option<bool>,
    /// The mode of the nodes whose points are published, if that is known.
    pub is_single_onion: Option<bool>,
}

impl ClusterTerms {
    /// Whether this build can write a puzzle into a descriptor.
    pub const WRITES_PUZZLES: bool = cfg!(feature = "pow");
}
