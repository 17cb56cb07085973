//! The questions of a partition probe to relays, and their answers.

use tor_hscrypto::pk::HsBlindId;
use tor_linkspec::OwnedCircTarget;
use tor_netdoc::doc::hsdesc::IntroPointDesc;

use crate::descriptor::period::ReadKeys;
use crate::publish::hsdir::Held;

/// Which relays are asked, and what, for the probe with this number.
#[expect(clippy::large_enum_variant, reason = "a few are made in a minute")]
pub(super) enum ProbeRequest {
    /// An HSDir: what clients get from it.
    Hsdir {
        number: u64,
        hsdir: OwnedCircTarget,
        /// The keys to ask with, and to read the answer.
        keys: ReadKeys,
    },
    /// The relays of introduction points of other machines: whether these are there.
    Points { number: u64, points: Vec<IntroPointDesc> },
}

/// The relays' answer to the probe with this number.
pub(super) enum ProbeResult {
    Hsdir {
        number: u64,
        key: HsBlindId,
        held: Held,
    },
    Points {
        number: u64,
        /// Whether each of them has said that it has no such point.
        are_gone: bool,
    },
}
