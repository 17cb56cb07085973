//! The requirements that the other nodes of a cluster place on this process's descriptors.

/// The protections that the cluster requires in addition to this node's own settings: proof of
/// work, client authorization and anonymity. One descriptor lists points of several nodes, so it
/// has to match their settings too. The default requires nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClusterTerms {
    /// Whether this node's points are left out of the descriptors, because this node lacks a
    /// required protection.
    pub is_left_out: bool,
    /// The proof-of-work effort that descriptors suggest, if other nodes have proof of work and
    /// this node does not.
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
