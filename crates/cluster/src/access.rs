//! Access control for requests between nodes. Every request passes [`access`] before it is handled,
//! whether the receiver is a member or in rediscovery. `docs/cluster.md` has the same rules as a
//! table, and the tests check that table row by row.
//!
//! A link proves only a machine's key, and a copy of the machine's state directory has that key
//! too. So a request changes something only if it is tied to the machine's address:
//!
//! * A member's process identifies itself on each link by a random token. The receiver confirms
//!   the token by asking for it at the member's address.
//! * A vault's report is trusted only if it answers a call to the machine's stored address.

use crate::protocol::Request;
use crate::protocol::vault::VaultCall;

/// The sender of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Caller {
    /// A machine that was never admitted, or was evicted.
    Unknown,
    /// A process that has the key of one of the cluster's machines but is not a member: a restarted
    /// node, or a copy of a node. Calls from a member's vault are in this class too.
    Known,
    /// The process that was admitted under the frame's member ID, with or without service keys.
    Member,
}

/// The receiver's handling of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    /// Closes the link.
    Refused,
    /// Answers, but does not trust the request enough to change any state.
    Answered,
    /// Carries the request out.
    Granted,
}

/// Returns how the receiver handles this request from this caller.
pub(crate) fn access(request: &Request, caller: Caller) -> Access {
    use Access::{Answered, Granted, Refused};
    let [unknown, known, member] = match request {
        Request::Meet => [Answered, Answered, Answered],
        // An unknown machine needs a ticket; a known machine is refused while its member still
        // runs.
        Request::Join(_) => [Granted, Granted, Granted],
        // The answer tells an evicted member of its eviction.
        Request::Report { .. } => [Answered, Answered, Granted],
        // The new address is tried only while the machine does not answer at its stored address.
        Request::Moved(_) => [Refused, Answered, Answered],
        // The receiver calls the stored address back.
        Request::Vault(VaultCall::Report(_)) => [Refused, Answered, Answered],
        // The receiver accepts keys only with a new grant that the master key has signed.
        Request::Vault(VaultCall::Keys(_)) => [Refused, Granted, Granted],
        Request::Lives | Request::Token => [Refused, Refused, Answered],
        Request::Raft(_)
        | Request::Propose(_)
        | Request::Ready { .. }
        | Request::Serves(_)
        | Request::Clients { .. }
        | Request::Keys(_) => [Refused, Refused, Granted],
    };
    match caller {
        Caller::Unknown => unknown,
        Caller::Known => known,
        Caller::Member => member,
    }
}

#[cfg(test)]
mod tests;
