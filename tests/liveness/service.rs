//! Demands that visitors are served within the times of `docs/reference/cluster.md`.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::exceptions;
use crate::run::Run;
use crate::visitors::Visit;
use crate::world;

/// How long visitors have to go on being served after the bound.
const HOLD_SECONDS: u64 = 70;
/// A visit has ended after this time.
const VISIT_SECONDS: u64 = 25;
/// [`await_service`] ends once all visitors of so many seconds were served.
const CALM_SECONDS: u64 = 30;

/// The seconds after the last fault from which new and returning visitors are served.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bound {
    pub new: u64,
    pub returning: u64,
}

/// The promise that the machines of `core` serve all visitors.
pub(crate) struct Claim {
    pub core: BTreeSet<usize>,
    /// Whether the core is a majority, with round trips that let it have a leader.
    pub is_majority: bool,
    /// Whether the round trips are short enough for machines to find each other.
    pub fits_profile: bool,
    pub bound: Bound,
    /// The time of the last fault.
    pub since: Duration,
}

impl Bound {
    pub(crate) const MAJORITY: Bound = Bound { new: 30, returning: 45 };
    pub(crate) const MAJORITY_ON_WAN_OR_WITHOUT_TOR: Bound = Bound { new: 45, returning: 60 };
    pub(crate) const NO_MAJORITY: Bound = Bound { new: 100, returning: 120 };
    pub(crate) const CUT_OFF_BEFORE: Bound = Bound { new: 160, returning: 180 };

    pub(crate) fn of(self, visit: &Visit) -> Duration {
        Duration::from_secs(if visit.is_returning { self.returning } else { self.new })
    }
}

impl Claim {
    /// The last fault has just happened.
    pub(crate) fn new(run: &Run, core: &BTreeSet<usize>, bound: Bound) -> Claim {
        world::with(|world| {
            world.tell(format_args!("the core is {core:?}; {bound:?}"));
            let fits_profile = run.setup.fits_profile();
            let is_majority = world.is_majority(core.len()) && fits_profile;
            Claim { core: core.clone(), is_majority, fits_profile, bound, since: world::now() }
        })
    }

    /// Returns when the last visit that counts has ended.
    fn end(&self) -> Duration {
        self.since + Duration::from_secs(self.bound.returning + HOLD_SECONDS + VISIT_SECONDS)
    }

    /// Fails if a visitor was lost after the bound, and no exception of the manual covers that.
    fn judge(&self, run: &Run) {
        let mut used = BTreeSet::new();
        let mut last_lost = [0; 2];
        for visit in run.lost_visits(self.since).iter().rev() {
            let after = visit.began_at - self.since;
            let is_late = after >= self.bound.of(visit);
            match world::with(|world| exceptions::find(world, self, visit)) {
                Some(exception) => used.extend(is_late.then_some(exception)),
                None if is_late => {
                    run.fail(&format!("after {} s {}", after.as_secs(), run.describe(visit)))
                }
                None => {
                    let last = &mut last_lost[usize::from(visit.is_returning)];
                    *last = after.as_secs().max(*last);
                }
            }
        }
        println!("bound {}: the last losses came after {last_lost:?} s", self.bound.new);
        used.iter().for_each(|exception| println!("exception: {exception}"));
    }
}

/// Lets the time of `bound` pass and more, and fails if a later visitor is lost.
pub(crate) fn demand_service(run: &mut Run, core: &BTreeSet<usize>, bound: Bound) {
    let claim = Claim::new(run, core, bound);
    run.pass_time(claim.end() - world::now());
    claim.judge(run);
}

/// As [`demand_service`], but ends as soon as no visitor has been lost for a while.
pub(crate) fn await_service(run: &mut Run, claim: &Claim) {
    let window = Duration::from_secs(CALM_SECONDS + VISIT_SECONDS);
    run.pass_time(window);
    while world::now() < claim.end() && !run.lost_visits(world::now() - window).is_empty() {
        run.pass(5);
    }
    claim.judge(run);
}
