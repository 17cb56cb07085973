//! Access control for requests between the nodes of a cluster. Every request passes [`access`]
//! before it is handled. `docs/reference/cluster.md` has the same rules as a table, and the tests
//! check that table row by row.
//!
//! A restarted process is not a member until it has rejoined. The rules also apply to the requests
//! that it receives meanwhile.
//!
//! The TLS handshake proves only that the peer has a machine's key. A copy of the machine's state
//! directory has that key too. So a request may change state only if its sender is also known to be
//! at the machine's address:
//!
//! * A member's process presents a random token on each connection. The receiver confirms the token
//!   by connecting to the member's address and asking for it.
//! * The vaults, which hold the nodes' service keys, send each other status reports. A vault trusts
//!   a report only if it has itself connected to the sender's stored address to get the report.

use crate::command::Name32;
use crate::files::StoredMembership;
use crate::protocol::Request;
use crate::protocol::vault::VaultCall;

/// The sender of a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Caller {
    /// A machine that was never admitted.
    #[default]
    Unknown,
    /// A machine that was admitted, and evicted later.
    Evicted,
    /// A process that has the key of one of the cluster's machines but is not a member: a restarted
    /// node, or a copy of a node. A member's vault is in this class too, because its requests carry
    /// no member ID.
    Known,
    /// The process that was admitted under the member ID that the request gives as its sender. The
    /// process need not have any service keys.
    Member,
}

impl Caller {
    /// Classifies a caller by its machine's key alone.
    pub(crate) fn by_key(membership: &StoredMembership, machine: Name32) -> Caller {
        if membership.evictions.is_evicted(machine) {
            Caller::Evicted
        } else if membership.known().contains(&machine) {
            Caller::Known
        } else {
            Caller::Unknown
        }
    }
}

/// The receiver's handling of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    /// Closes the connection.
    Refused,
    /// Answers, but does not trust the request enough to change any state.
    Answered,
    /// Carries the request out.
    Granted,
}

/// Returns how the receiver handles this request from this caller.
pub(crate) fn access(request: &Request, caller: Caller) -> Access {
    use Access::{Answered, Granted, Refused};
    let [unknown, evicted, known, member] = match request {
        // The cluster's ID would link its nodes. An evicted machine hears only of its eviction.
        Request::Meet | Request::Evictions => [Refused, Answered, Answered, Answered],
        // The handler checks further: an unknown machine needs a ticket, and a known machine is
        // refused while its previous process is still a running member.
        Request::Join(_) => [Granted, Granted, Granted, Granted],
        // Non-members get an answer too, so that an evicted member learns of its eviction.
        Request::Report { .. } => [Answered, Answered, Answered, Granted],
        // The sender announces a new address. The receiver tries that address only while the sender
        // does not answer at its stored address.
        Request::Moved(_) => [Refused, Refused, Answered, Answered],
        // The receiver connects to the sender's stored address, and gets the report again there.
        Request::Vault(VaultCall::Report(_)) => [Refused, Refused, Answered, Answered],
        // The handler checks further. Keys must come with a new grant for the receiver, signed by
        // the service's master key. Credentials need no grant if the master key has certified them.
        Request::Vault(VaultCall::Keys(_)) => [Refused, Refused, Granted, Granted],
        // These ask whether the receiver still runs, and for its token.
        Request::Lives | Request::Token => [Refused, Refused, Refused, Answered],
        Request::Raft(_)
        | Request::Propose(_)
        | Request::Ready { .. }
        | Request::Serves(_)
        | Request::Clients { .. }
        | Request::Keys(_) => [Refused, Refused, Refused, Granted],
    };
    match caller {
        Caller::Unknown => unknown,
        Caller::Evicted => evicted,
        Caller::Known => known,
        Caller::Member => member,
    }
}

#[cfg(test)]
mod tests;
