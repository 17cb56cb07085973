//! The cases, subjects and times of `crowd`, and the pages that fit through a limit.

use std::ops::Range;
use std::time::Duration;

use clap::ValueEnum;
use rustbalance_lab::rough::PATIENCE;

use super::chosen;
use crate::bench::{C_TOR, Level};
use crate::site::SMOKE_PATIENCE;
use crate::subject::OTHER;

/// The offered loads, as multiples of the capacity, in the order in which a trial has them.
pub(crate) const LOADS: [f64; 4] = [WITH_ROOM, 1.2, CROWDS[0], CROWDS[1]];
/// The load that the limit can carry.
pub(crate) const WITH_ROOM: f64 = 0.7;
/// The loads that have small pages among them, and a recovery after them.
pub(crate) const CROWDS: [f64; 2] = [2.0, 4.0];
/// The load after a crowd.
pub(crate) const AFTERWARDS: f64 = 0.5;

/// The size of a page.
pub(crate) const PAGE_BYTES: usize = 300_000;
/// The size of an occasional small page.
pub(crate) const SMALL_BYTES: usize = 50_000;
/// The equal objects of which a browser's page consists.
pub(crate) const OBJECTS: usize = 10;
/// The rate of the limited guard in [`CrowdCase::OneGuard`].
const SMALL_GUARD_BYTES_PER_SECOND: u32 = 80_000;
/// The largest packet of a service's machine, as on Ethernet.
pub(crate) const PACKET_BYTES: u32 = 1500;

/// The headers of IPv4 and of TCP with timestamps.
const HEADER_BYTES: u32 = 52;
/// A cell on a link.
const CELL_BYTES: usize = 514;
/// The most data in a cell.
const CELL_DATA_BYTES: usize = 498;

/// The limit, and the visitors who meet it. Cases begin in this order: with two at a time, the
/// largest crowds of `Uplink` and of `Guards` then do not need the CPUs together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum CrowdCase {
    /// The machine's uplink is the limit
    Uplink,
    /// As uplink, with pages of ten objects; by default only at the loads 0.7 and 2
    Browsers,
    /// Each of the two guards has half of the rate
    Guards,
    /// One guard has 80 kB/s and the other no limit; always at the load 0.7
    OneGuard,
}

/// A program under test.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum CrowdSubject {
    /// RustBalance
    Ours,
    /// C tor
    CTor,
    /// The binary of --other, if there is one
    Other,
}

/// The times of a trial.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timing {
    /// The beginning of each load, which does not count.
    pub settling: Duration,
    /// The rest of each load.
    pub counted: Duration,
    /// The longest time for which visitors come after a crowd.
    pub afterwards: Duration,
    /// The time after which a visitor leaves.
    pub patience: Duration,
}

/// One subject in one case.
#[derive(Clone, Debug)]
pub(crate) struct CrowdPlan {
    pub case: CrowdCase,
    pub subject: CrowdSubject,
    /// The loads, which follow each other without a pause.
    pub loads: Vec<f64>,
    /// The rate that the load 1 fills.
    pub bytes_per_second: u32,
    /// The number of its own pair of guards, if it limits a guard.
    pub guard_pair: Option<usize>,
    pub timing: Timing,
}

impl CrowdCase {
    /// Returns its name in reports.
    pub(crate) fn name(self) -> &'static str {
        match self {
            CrowdCase::Uplink => "a limited uplink",
            CrowdCase::Guards => "two limited guards",
            CrowdCase::OneGuard => "one full guard",
            CrowdCase::Browsers => "ten objects through a limited uplink",
        }
    }

    /// Returns the case of the samples of one load.
    pub(crate) fn name_at(self, load: f64) -> String {
        format!("{}, {load} times", self.name())
    }

    /// Returns whether a guard is the limit.
    pub(crate) fn limits_guards(self) -> bool {
        matches!(self, CrowdCase::Guards | CrowdCase::OneGuard)
    }

    /// Returns its loads in a run whose arguments have `named` some, or none.
    pub(crate) fn loads(self, level: Level, named: &[f64]) -> Vec<f64> {
        match (self, level) {
            (CrowdCase::OneGuard, _) => vec![WITH_ROOM],
            (_, Level::Smoke) => chosen(&LOADS, named, &CROWDS[..1]),
            (CrowdCase::Browsers, _) => chosen(&LOADS, named, &[WITH_ROOM, CROWDS[0]]),
            _ => chosen(&LOADS, named, &LOADS),
        }
    }
}

impl CrowdSubject {
    /// Returns its name in reports.
    pub(crate) fn name(self) -> &'static str {
        match self {
            CrowdSubject::Ours => "RustBalance",
            CrowdSubject::CTor => C_TOR,
            CrowdSubject::Other => OTHER,
        }
    }
}

impl Timing {
    /// Returns the times of a level.
    pub(crate) fn of(level: Level) -> Timing {
        let seconds = |smoke, quick, full| Duration::from_secs(level.pick(smoke, quick, full));
        Timing {
            settling: seconds(0, 60, 60),
            counted: seconds(2, 60, 180),
            afterwards: seconds(1, 60, 300),
            patience: level.pick(SMOKE_PATIENCE, PATIENCE, PATIENCE),
        }
    }

    /// Returns the time of the load at place `step`, since the trial's beginning.
    pub(crate) fn span(self, step: usize) -> Range<Duration> {
        let length = self.settling + self.counted;
        length * step as u32..length * (step as u32 + 1)
    }

    /// Returns the part of that time which counts.
    pub(crate) fn counted_span(self, step: usize) -> Range<Duration> {
        let span = self.span(step);
        span.start + self.settling..span.end
    }
}

impl CrowdPlan {
    /// Returns whether a load of this trial has small pages among it, and a recovery if it is last.
    pub(crate) fn is_crowd(&self, load: f64) -> bool {
        self.case != CrowdCase::Browsers && CROWDS.contains(&load)
    }

    /// Returns the rate of the uplink, or of the limited guards together.
    pub(crate) fn limit_bytes_per_second(&self) -> u32 {
        if self.case == CrowdCase::OneGuard {
            SMALL_GUARD_BYTES_PER_SECOND
        } else {
            self.bytes_per_second
        }
    }

    /// Returns the pages a second at the load 1.
    pub(crate) fn capacity(&self) -> f64 {
        f64::from(self.bytes_per_second) / self.page_cost()
    }

    /// Returns the pages that fit into the counted time, beside so many small ones.
    pub(crate) fn pages_that_fit(&self, small_pages: usize) -> f64 {
        let bytes = f64::from(self.bytes_per_second) * self.timing.counted.as_secs_f64();
        (bytes - small_pages as f64 * self.cost(SMALL_BYTES)) / self.page_cost()
    }

    fn page_cost(&self) -> f64 {
        let objects = if self.case == CrowdCase::Browsers { OBJECTS } else { 1 };
        objects as f64 * self.cost(PAGE_BYTES / objects)
    }

    /// Returns the least that a body takes of the limit. A guard counts cells, and an uplink also
    /// the headers of their packets. TLS, HTTP's head and the building of circuits are left out.
    fn cost(&self, body_bytes: usize) -> f64 {
        let cells = (body_bytes.div_ceil(CELL_DATA_BYTES) * CELL_BYTES) as f64;
        let headers = if self.case.limits_guards() { 0 } else { HEADER_BYTES };
        cells * f64::from(PACKET_BYTES) / f64::from(PACKET_BYTES - headers)
    }
}

impl std::fmt::Display for CrowdPlan {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} with {}", self.subject.name(), self.case.name())
    }
}

#[cfg(test)]
mod tests {
    use super::{CrowdCase, CrowdPlan, CrowdSubject, Duration, Level, Timing};

    fn plan(case: CrowdCase) -> CrowdPlan {
        CrowdPlan {
            case,
            subject: CrowdSubject::Ours,
            loads: Vec::new(),
            bytes_per_second: 500_000,
            guard_pair: None,
            timing: Timing::of(Level::Quick),
        }
    }

    #[test]
    fn a_page_takes_its_cells_of_a_guard_and_their_packets_of_an_uplink() {
        let cost = |case| plan(case).page_cost().round();
        assert_eq!(cost(CrowdCase::Guards), 603.0 * 514.0);
        assert_eq!(cost(CrowdCase::Uplink), 321_073.0);
        assert_eq!(cost(CrowdCase::Browsers), 324_800.0);
    }

    #[test]
    fn six_small_pages_take_the_place_of_one_page() {
        let fit = |small_pages| plan(CrowdCase::Guards).pages_that_fit(small_pages).round();
        assert_eq!([fit(0), fit(30)], [97.0, 92.0]);
    }

    #[test]
    fn loads_rise_and_each_counts_from_its_sixtieth_second() {
        assert_eq!(CrowdCase::Uplink.loads(Level::Quick, &[4.0, 0.7, 4.0]), [0.7, 4.0]);
        let span = Timing::of(Level::Quick).counted_span(1);
        assert_eq!(span, Duration::from_secs(180)..Duration::from_secs(240));
    }
}
