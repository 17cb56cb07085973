//! The requests of a [partition probe](super::partition_probe), and their results.

use tor_hscrypto::pk::HsBlindId;
use tor_linkspec::OwnedCircTarget;

use crate::descriptor::period::ReadKeys;
use crate::probe::take_over::{VisitRequest, VisitResult};
use crate::publish::hsdir::Held;

/// One request of a partition probe. `number` identifies the probe.
#[expect(clippy::large_enum_variant, reason = "a probe has a few requests a minute")]
pub(super) enum ProbeRequest {
    /// Download the descriptor that clients get from an HSDir.
    Hsdir {
        number: u64,
        hsdir: OwnedCircTarget,
        /// The keys to request and to decrypt the descriptor.
        keys: ReadKeys,
    },
    /// Find out whether clients get through the points of other machines.
    Visits { number: u64, request: Box<VisitRequest> },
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
    Visits {
        number: u64,
        result: VisitResult,
    },
}
