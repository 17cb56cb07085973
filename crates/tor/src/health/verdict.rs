//! The verdicts on guards and vanguards: what is wrong with a relay, if anything. `health` makes
//! them. The planner of paths ranks relays by them, and introduction points leave a path that they
//! show to be bad.

use std::time::{Duration, Instant};

use tor_llcrypto::pk::ed25519::Ed25519Identity;

/// A relay at one hop of a path: 0 is the guard, 1 and 2 are the layers of vanguards.
pub(crate) type HopPosition = (usize, Ed25519Identity);

/// How well a relay works. The best verdict comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RelayVerdict {
    Good,
    /// The last circuits through the relay have failed or were slow. It keeps its share of the
    /// circuits until test circuits (*trials*) have confirmed or cleared the suspicion.
    Suspected,
    /// Several circuits in a row through this vanguard were slow.
    Slow,
    /// Several circuits in a row could not be extended to the relay, or from it.
    Failing,
    /// The guard has refused several circuits in a row.
    Refusing,
    /// The guard has refused so many that its DoS defence is the likely cause.
    RefusingAll,
    /// The guard sends nothing on its link, or no link to it opens.
    Silent,
    /// The guard may count two links from us, and one more circuit now could make it refuse our
    /// address.
    Rationed,
}

/// The verdict on one relay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RelayFinding {
    pub(super) position: HopPosition,
    pub(super) verdict: RelayVerdict,
    /// Whether the verdict has held for so long that open circuits should leave the relay.
    pub(super) is_lasting: bool,
}

/// The verdicts at one moment. The list is empty while all relays work well.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Verdicts(pub(super) Vec<RelayFinding>);

impl RelayVerdict {
    /// Whether a circuit that is already built suffers too.
    fn harms_circuits(self) -> bool {
        matches!(self, RelayVerdict::Slow | RelayVerdict::Failing | RelayVerdict::Silent)
    }
}

impl Verdicts {
    /// Returns the worst verdict on a relay.
    pub(crate) fn of(&self, position: HopPosition) -> RelayVerdict {
        let findings = self.0.iter().filter(|finding| finding.position == position);
        findings.map(|finding| finding.verdict).max().unwrap_or(RelayVerdict::Good)
    }

    /// Returns the rank of a relay for a new path; the lowest is chosen. `Good` and `Suspected`
    /// have the same rank, because an attacker can make any number of relays suspected.
    pub(crate) fn rank(&self, position: HopPosition) -> RelayVerdict {
        self.of(position).max(RelayVerdict::Suspected)
    }

    /// Whether a circuit on `path` would be slow, or carry nothing.
    pub(crate) fn has_harmful_relay(&self, path: &[Ed25519Identity]) -> bool {
        self.on(path).any(|finding| finding.verdict.harms_circuits())
    }

    /// Whether an introduction point should leave `path`.
    pub(crate) fn has_lasting_harm(&self, path: &[Ed25519Identity]) -> bool {
        self.on(path).any(|finding| finding.is_lasting)
    }

    /// Whether a relay of `path` is `Suspected`.
    pub(crate) fn has_suspected_relay(&self, path: &[Ed25519Identity]) -> bool {
        self.on(path).any(|finding| finding.verdict == RelayVerdict::Suspected)
    }

    /// Returns the verdicts that harm circuits.
    pub(super) fn harmful(mut self) -> Verdicts {
        self.0.retain(|finding| finding.verdict.harms_circuits());
        self
    }

    /// Returns the findings about the relays of `path`.
    fn on<'a>(&'a self, path: &'a [Ed25519Identity]) -> impl Iterator<Item = &'a RelayFinding> {
        self.0
            .iter()
            .filter(|RelayFinding { position: (hop, relay), .. }| path.get(*hop) == Some(relay))
    }
}

/// Whether at least `ms` milliseconds lie between `since` and `now`.
pub(super) fn has_passed(ms: u64, since: Instant, now: Instant) -> bool {
    since + Duration::from_millis(ms) <= now
}

/// Returns the pause before the next circuit through a relay whose verdict began at `since`. The
/// pause equals the verdict's age, within `ms_min` and `ms_max`. So it doubles with each circuit.
pub(super) fn back_off(since: Instant, ms_min: u64, ms_max: u64, now: Instant) -> Duration {
    let age = now.saturating_duration_since(since);
    age.clamp(Duration::from_millis(ms_min), Duration::from_millis(ms_max))
}
