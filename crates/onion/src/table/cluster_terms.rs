//! The requirements that the other nodes of a cluster place on this process's descriptors.

/// The protections (proof of work, client authorization, anonymity) that the cluster requires in
/// addition to this node's own settings. The default requires none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClusterTerms {
    /// Whether only the points of other nodes are published, since this node lacks a protection.
    pub is_left_out: bool,
    /// The proof-of-work effort to publish, if only other nodes have proof of work.
    pub pow_effort: Option<u32>,
    /// Whether any node requires client authorization; `None` if unknown.
    pub is_private: Option<bool>,
    /// Whether the nodes whose points are published are in single onion mode; `None` if unknown.
    pub is_single_onion: Option<bool>,
}

impl ClusterTerms {
    /// Whether this build can write proof-of-work parameters into a descriptor.
    pub const CAN_WRITE_POW_PARAMS: bool = cfg!(feature = "pow");
}
