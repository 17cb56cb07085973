//! The request paths that `connections` and `frame` treat specially.

/// A connection counts as idle, and so can be evicted, even while this request runs.
pub(super) const LOGIN: &str = "/login";

/// The route that queries HSDirs; it has the longest time limit.
pub(super) const VERIFY: &str = "/api/v1/descriptors/verify";

/// Has a longer time limit: unlocking takes seconds for each key.
pub(super) const VAULT: &str = "/api/v1/vault/order";

/// Has a longer time limit: a joining node waits for the other nodes.
pub(super) const CLUSTER: &str = "/api/v1/cluster/order";

/// Has a longer time limit: the command waits for all nodes.
pub(super) const CLUSTER_VAULT: &str = "/api/v1/cluster/vault";
