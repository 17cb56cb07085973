//! Who may send each message between nodes. Every request passes [`access`] before it is handled,
//! on a member and on a machine in rediscovery. `docs/cluster.md` has the same table by effect, and
//! the tests run that table row by row.
//!
//! A link proves only a machine's key, and a copy of the machine's state directory has that key
//! too. So a request changes something only if it is tied to the machine's address:
//!
//! * A member's process names itself on each link by a random token. The receiver has asked for
//!   that token at the member's address.
//! * A vault's report counts only as the answer to a call to the machine's stored address.

use crate::protocol::Request;
use crate::protocol::vault::VaultCall;

/// The sender of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Caller {
    /// A machine that was never admitted, or was evicted.
    Unknown,
    /// A process with the key of one of the cluster's machines, which is no member: a node that has
    /// restarted, or a copy. A member's vault calls in this way too.
    Known,
    /// The process that was admitted under the number in the frame, with or without service keys.
    Member,
}

/// The receiver's handling of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    /// Closes the link.
    Refused,
    /// Answers, and changes nothing on the caller's word.
    Answered,
    /// Carries the request out.
    Granted,
}

/// Returns what a request of this caller may do.
pub(crate) fn access(request: &Request, caller: Caller) -> Access {
    use Access::{Answered, Granted, Refused};
    let [unknown, known, member] = match request {
        Request::Meet => [Answered, Answered, Answered],
        // An unknown machine needs a ticket; a known one is refused while its member still runs.
        Request::Join(_) => [Granted, Granted, Granted],
        // The answer tells an evicted member of its eviction.
        Request::Report { .. } => [Answered, Answered, Granted],
        // The new address is tried only while the machine does not answer at the stored one.
        Request::Moved(_) => [Refused, Answered, Answered],
        // The receiver calls the stored address back.
        Request::Vault(VaultCall::Report(_)) => [Refused, Answered, Answered],
        // Keys are taken only with a new signature of the master key.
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
