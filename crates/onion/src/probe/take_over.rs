//! Decides by visits whether this side of a cluster should take the address over from the absent
//! nodes. The publisher's loop runs it for the partition probe.
//!
//! 1. Two rounds of visits go to the absent nodes' points. One client that gets through ends it
//!    all.
//! 2. Silence is not death, because a flooded owner is silent too. So this node establishes one
//!    point of each owner itself. An owner that lives takes the point back, which closes our
//!    circuit.
//! 3. As a control, a visit goes to this side's own points. A side that cannot serve displaces no
//!    one.

use std::sync::Arc;
use std::time::{Duration, Instant};

use rustbalance_runtime as runtime;
use rustbalance_types::clock;
use rustbalance_types::secret::SecretText;
use tor_netdoc::doc::hsdesc::{HsDesc, IntroPointDesc};

use super::visit::{PointAccess, VisitOutcome, VisitedService};
use crate::descriptor::period::ReadKeys;
use crate::limits;

/// The arguments of [`run`].
pub(crate) struct VisitRequest {
    pub(crate) keys: ReadKeys,
    pub(crate) descriptor: Option<Arc<HsDesc>>,
    pub(crate) port: Option<u16>,
    /// The absent nodes' points for each round.
    pub(crate) rounds: [Vec<IntroPointDesc>; 2],
    pub(crate) own_points: Vec<IntroPointDesc>,
    /// Whether relays may refuse an introduction to a point that exists.
    pub(crate) is_rate_limited: bool,
    pub(crate) contested: ContestedPoints,
}

/// The points that step 2 establishes.
pub(crate) enum ContestedPoints {
    /// Each point's short ID and shared text. Without any keys, the step is skipped.
    Ready(Vec<(u32, Arc<SecretText>)>),
    /// An owner has taken a point back lately. It leaves a relay at which it loses a point too
    /// often.
    Resting,
}

/// The result of [`run`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct VisitResult {
    pub(crate) verdict: VisitVerdict,
    /// The short IDs of the contested points that this node could not hold.
    pub(crate) contested: Vec<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VisitVerdict {
    /// The absent nodes serve.
    Served,
    /// They are flooded, this side cannot serve either, or nothing could be found out.
    Wait,
    /// They live and have no backend, and this side serves.
    Unable,
    /// They give no sign of life, and this side serves.
    Dead,
}

/// The network, as the three steps use it.
trait VisitNetwork {
    /// Performs a round of visits. `awaits_gap` gives the absent nodes time to recover first.
    async fn visit_others(&self, round: usize, awaits_gap: bool) -> VisitOutcome;
    async fn visit_own(&self) -> VisitOutcome;
    /// Whether the point with this shared `text` is established, and its owner leaves it to us.
    async fn holds_point(&self, text: &SecretText) -> bool;
}

struct TorNetwork<'a, F> {
    tor: &'a dyn PointAccess,
    request: &'a VisitRequest,
    /// Returns `false` once the absent nodes are back.
    is_wanted: F,
    began_at: Instant,
}

/// Performs the steps of the module's description, for as long as `is_wanted` returns `true`.
pub(crate) async fn run(
    tor: &dyn PointAccess,
    request: &VisitRequest,
    is_wanted: impl Fn() -> bool + Sync,
) -> VisitResult {
    let network = TorNetwork { tor, request, is_wanted, began_at: clock::now() };
    decide(&network, &request.contested, request.is_rate_limited).await
}

async fn decide(
    network: &impl VisitNetwork,
    points: &ContestedPoints,
    is_rate_limited: bool,
) -> VisitResult {
    use VisitOutcome::{Busy, Gone, NotAsked, Refused, Served, Silent};
    let may_be_flood = |outcome| outcome == Silent || (outcome == Gone && is_rate_limited);
    let first = network.visit_others(0, false).await;
    let (last, contested) = match first {
        NotAsked | Busy | Served => (first, None),
        _ if may_be_flood(first) => {
            futures::join!(network.visit_others(1, true), contest(network, points))
        }
        _ => match network.visit_others(1, first == Refused).await {
            second if may_be_flood(second) => (second, contest(network, points).await),
            second => (second, None),
        },
    };
    let verdict = if last == Served {
        VisitVerdict::Served
    } else if matches!(last, NotAsked | Busy)
        || (contested.is_some() && last != Refused)
        || network.visit_own().await != Served
    {
        VisitVerdict::Wait
    } else if first.max(last) == Refused {
        VisitVerdict::Unable
    } else {
        VisitVerdict::Dead
    };
    VisitResult { verdict, contested: contested.unwrap_or_default() }
}

/// Performs step 2. If an owner may live, returns the points that have shown it.
async fn contest(network: &impl VisitNetwork, points: &ContestedPoints) -> Option<Vec<u32>> {
    let ContestedPoints::Ready(points) = points else { return Some(Vec::new()) };
    let mut attempts = Vec::new();
    for (_, text) in points {
        attempts.push(network.holds_point(text));
    }
    let outcomes = points.iter().zip(futures::future::join_all(attempts).await);
    let lost = Vec::from_iter(outcomes.filter(|(_, is_held)| !is_held).map(|((id, _), _)| *id));
    (!lost.is_empty()).then_some(lost)
}

impl<F: Fn() -> bool + Sync> TorNetwork<'_, F> {
    async fn visit(&self, points: &[IntroPointDesc], descriptor: Option<&HsDesc>) -> VisitOutcome {
        if !(self.is_wanted)() {
            return VisitOutcome::NotAsked;
        }
        let VisitRequest { keys, port, .. } = self.request;
        let service = VisitedService { keys, descriptor, port: *port };
        let outcome = self.tor.visit(service, points).await;
        tracing::debug!("a visit of {} introduction points: {outcome:?}", points.len());
        outcome
    }
}

impl<F: Fn() -> bool + Sync> VisitNetwork for TorNetwork<'_, F> {
    async fn visit_others(&self, round: usize, awaits_gap: bool) -> VisitOutcome {
        if awaits_gap {
            let gap = Duration::from_secs(limits::VISIT_GAP_SECONDS_MIN);
            runtime::sleep_until(self.began_at + gap).await;
        }
        self.visit(&self.request.rounds[round], self.request.descriptor.as_deref()).await
    }

    async fn visit_own(&self) -> VisitOutcome {
        self.visit(&self.request.own_points, None).await
    }

    async fn holds_point(&self, text: &SecretText) -> bool {
        let time_max = Duration::from_secs(limits::CONTEST_SECONDS);
        let establish = self.tor.establish_shared(text, &self.is_wanted);
        // The relay of a flooded point is the likeliest to fail here.
        let Ok(Some(circuit)) = runtime::timeout(time_max, establish).await else { return false };
        let ends_at = clock::now() + time_max;
        while !circuit.is_closed() && clock::now() < ends_at {
            runtime::sleep(Duration::from_millis(limits::CONTEST_POLL_MS)).await;
        }
        let is_taken_back = circuit.is_closed();
        if is_taken_back {
            tracing::info!("an absent node answers no visitor, but has taken its point back");
        }
        !is_taken_back
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::sync::Arc;

    use rustbalance_types::secret::SecretText;

    use super::VisitOutcome::{self, Busy, Gone, NotAsked, Refused, Served, Silent};
    use super::{ContestedPoints, VisitNetwork, VisitVerdict, decide};

    /// The text of a point that is never taken back.
    const DEAD_OWNER: &str = "dead";

    struct ScriptedNetwork {
        others: [VisitOutcome; 2],
        own: VisitOutcome,
        takes_back: bool,
        /// A letter for each step that was performed; a capital after the gap.
        steps: RefCell<String>,
    }

    impl VisitNetwork for ScriptedNetwork {
        async fn visit_others(&self, round: usize, awaits_gap: bool) -> VisitOutcome {
            self.steps.borrow_mut().push(if awaits_gap { 'V' } else { 'v' });
            self.others[round]
        }

        async fn visit_own(&self) -> VisitOutcome {
            self.steps.borrow_mut().push('o');
            self.own
        }

        async fn holds_point(&self, text: &SecretText) -> bool {
            if text.expose() == DEAD_OWNER {
                return true;
            }
            self.steps.borrow_mut().push('c');
            !self.takes_back
        }
    }

    #[test]
    fn a_side_takes_over_only_if_it_serves_and_the_others_neither_serve_nor_are_flooded() {
        use VisitVerdict::{Dead, Unable, Wait};
        let point = |id, text: &str| (id, Arc::new(SecretText::new(text.to_owned())));
        let ready = &ContestedPoints::Ready(vec![point(6, DEAD_OWNER), point(7, "")]);
        let (resting, no_key) = (&ContestedPoints::Resting, &ContestedPoints::Ready(Vec::new()));
        for (others, own, point, takes_back, is_rate_limited, expected) in [
            ([Served, Silent], Served, ready, false, false, (VisitVerdict::Served, "v")),
            ([Refused, Served], Served, ready, false, false, (VisitVerdict::Served, "vV")),
            ([NotAsked, Silent], Served, ready, false, false, (Wait, "v")),
            ([Gone, Busy], Served, ready, false, false, (Wait, "vv")),
            ([Silent, Silent], Served, ready, true, false, (Wait, "vVc")),
            ([Gone, Silent], Served, ready, true, false, (Wait, "vvc")),
            ([Gone, Gone], Served, ready, true, true, (Wait, "vVc")),
            ([Silent, Silent], Served, resting, false, false, (Wait, "vV")),
            ([Silent, Silent], Refused, ready, false, false, (Wait, "vVco")),
            ([Silent, Silent], Served, ready, false, false, (Dead, "vVco")),
            ([Silent, Silent], Served, no_key, true, false, (Dead, "vVo")),
            ([Gone, Gone], Served, ready, true, false, (Dead, "vvo")),
            ([Refused, Refused], Served, ready, true, false, (Unable, "vVo")),
        ] {
            let network = ScriptedNetwork { others, own, takes_back, steps: RefCell::default() };
            let result = futures::executor::block_on(decide(&network, point, is_rate_limited));
            let steps = network.steps.take();
            assert_eq!((result.verdict, steps.as_str()), expected, "{others:?}");
            assert_eq!(result.contested == [7], takes_back && steps.contains('c'));
        }
    }
}
