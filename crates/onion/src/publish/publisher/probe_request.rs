//! The requests that a partition probe sends to relays, and their results. A node runs this probe
//! when most of its cluster does not answer, to find out whether clients still reach the service.

use tor_hscrypto::pk::HsBlindId;
use tor_linkspec::OwnedCircTarget;
use tor_netdoc::doc::hsdesc::IntroPointDesc;

use crate::descriptor::period::ReadKeys;
use crate::publish::hsdir::Held;

/// One request of a partition probe. `number` identifies the probe.
pub(super) enum ProbeRequest {
    /// Download the descriptor that clients get from an HSDir.
    Hsdir {
        number: u64,
        hsdir: OwnedCircTarget,
        /// The keys to request and to decrypt the descriptor.
        keys: ReadKeys,
    },
    /// Ask the relays of other machines' introduction points whether the points still exist.
    Points { number: u64, points: Vec<IntroPointDesc> },
}

/// The result of a [`ProbeRequest`] with the same `number`.
pub(super) enum ProbeResult {
    Hsdir {
        number: u64,
        /// The blinded key whose descriptor was requested.
        key: HsBlindId,
        /// The HSDir's response: its descriptor, or why there is none.
        held: Held,
    },
    Points {
        number: u64,
        /// Whether every relay has answered that its point does not exist.
        are_gone: bool,
    },
}
