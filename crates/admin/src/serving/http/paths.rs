//! The URL paths that need special treatment. The module `connections` reads [`LOGIN`]; the
//! middleware in `frame` gives the other paths longer time limits.

/// The login page. Its client is not authenticated yet, so the connection counts as idle even
/// during the request, and may be closed to make room for another connection.
pub(super) const LOGIN: &str = "/login";

/// The route that queries HSDirs; it has the longest time limit.
pub(super) const VERIFY: &str = "/api/v1/descriptors/verify";

/// The route for commands about encrypted keys. Unlocking takes seconds for each key.
pub(super) const VAULT: &str = "/api/v1/vault/order";

/// The route for cluster commands. A joining node waits for the other nodes.
pub(super) const CLUSTER: &str = "/api/v1/cluster/order";

/// The route for commands about the keys of all nodes. Such a command waits for every node.
pub(super) const CLUSTER_VAULT: &str = "/api/v1/cluster/vault";
