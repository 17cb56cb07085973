//! The case `production`: RustBalance with the configuration of `docs/tutorials/production.md`,
//! beside a C tor that has one `HiddenServicePort` for each backend. Each has its own machine, web
//! site and visitors, and each event happens to both at once.
//!
//! The schedule has fifteen equal periods. An event lasts for half of its period, and counts
//! the pages of the whole period. Five periods without a visitor precede the last one.

mod site;
mod visitors;

use std::ops::Range;
use std::thread::scope;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use kit::{Lab, Process, Signal};
use rustbalance_lab::{OnionService, OnionServiceSpec};

use self::site::{Mode, WebSite};
use self::visitors::{Browsers, PageLoad};
use super::case::Program;
use super::deployment::Machine;
use super::figures::{GREEDY_EVENT, LATE, LOST, SERVED, VISITORS};
use super::nodes;
use super::plan::Plan;
use super::tally::{LATE_AFTER, NO_EVENT};
use super::trial::PeriodFigures;
use crate::ours;
use crate::processes::{raise_file_limit, signal};
use crate::recipe::{self, BACKENDS};
use crate::sample::{STUCK, Values};
use crate::threads::{sleep_until, try_side_by_side};

/// New visitors a second, unless `--rate` is given. A visit lasts three quarters of a period, so
/// 180 browsers keep their connections.
const RATE: u32 = 2;
const MINUTES: u64 = 30;
const QUIET_PERIODS: u32 = 5;
const SMOKE_PERIOD: Duration = Duration::from_secs(1);

/// Something that happens to a site.
#[derive(Clone, Copy)]
enum SiteEvent {
    /// So many application servers answer in this way.
    Answers(usize, Mode),
    /// All application servers stop, and are started after a tenth of the period.
    Restart,
    /// A reload adds a third backend, and another removes it.
    Scale,
    Greedy,
    /// RustBalance is upgraded. Nothing happens to C tor.
    Upgrade,
}

const FAILING: Mode = Mode { status: 503, ..Mode::USUAL };
const SLOW: Mode = Mode { page_seconds: 2.5, check_seconds: 2.5, ..Mode::USUAL };
/// The workers manage half of the pages that are asked for. A check waits in the same queue.
const SATURATED: Mode = Mode { page_seconds: 8.0, ..Mode::USUAL };

/// The periods before the quiet ones.
const SCHEDULE: [(&str, SiteEvent); 9] = [
    (NO_EVENT, SiteEvent::Answers(2, Mode::USUAL)),
    ("slow", SiteEvent::Answers(2, SLOW)),
    (GREEDY_EVENT, SiteEvent::Greedy),
    ("saturated", SiteEvent::Answers(2, SATURATED)),
    ("scale", SiteEvent::Scale),
    ("application restarts", SiteEvent::Restart),
    ("503 from one", SiteEvent::Answers(1, FAILING)),
    ("503 from both", SiteEvent::Answers(2, FAILING)),
    ("upgrade", SiteEvent::Upgrade),
];

/// The program in front of a site.
enum Front {
    RustBalance(Box<Process>),
    CTor(OnionService),
}

/// The times that both subjects share.
#[derive(Clone, Copy)]
struct Timetable {
    start: Instant,
    period: Duration,
    rate: u32,
}

/// One program with its site and its visitors.
struct Subject<'a> {
    front: Front,
    site: WebSite<'a>,
    visitors: Browsers,
}

/// Runs the schedule, and returns each program's figures.
pub(super) fn run(lab: &Lab, plan: &Plan<'_>) -> Result<Vec<(Program, PeriodFigures)>> {
    // Each connection of a browser is a descriptor here, in its tor, and in the subject.
    raise_file_limit();
    let has_peer = !plan.options.no_peers;
    let programs =
        Vec::from_iter([Program::RustBalance].into_iter().chain(has_peer.then_some(Program::CTor)));
    let machines = programs.iter().map(|_| Machine::new(lab)).collect::<Result<Vec<_>>>()?;
    let mut subjects = Vec::new();
    for (program, machine) in programs.iter().zip(&machines) {
        subjects.push(Subject::start(lab, machine, &Plan { program: *program, ..*plan })?);
    }
    let length = Duration::from_secs(60 * plan.options.minutes.unwrap_or(MINUTES));
    let period = if plan.is_smoke {
        SMOKE_PERIOD
    } else {
        length / (SCHEDULE.len() as u32 + QUIET_PERIODS + 1)
    };
    let times =
        Timetable { start: Instant::now(), period, rate: plan.options.rate.unwrap_or(RATE) };
    let pages = try_side_by_side(&mut subjects, |subject| subject.run(times))?;
    // An event compares the two subjects, so a stuck client of either voids it for both.
    let with_control = |mut values: Values, span: &Range<Instant>| {
        let stuck = subjects.iter().map(|subject| subject.visitors.check.stuck_during(span));
        values.insert(STUCK, stuck.sum::<usize>() as f64);
        Ok(values)
    };
    let last_span = times.at(SCHEDULE.len() as u32 + QUIET_PERIODS)..Instant::now();
    let mut figures = Vec::new();
    for (program, [busy, last]) in programs.into_iter().zip(pages) {
        if let Some(logs) = (Plan { program, ..*plan }).log_directory()? {
            std::fs::write(logs.join("pages.log"), times.list(busy.iter().chain(&last)))?;
        }
        let mut periods = PeriodFigures::new();
        for (number, (name, _)) in (0..).zip(SCHEDULE) {
            let span = times.at(number)..times.at(number + 1);
            let pages = busy.iter().filter(|page| span.contains(&page.begun));
            periods.push((name.to_owned(), with_control(times.count(pages), &span)));
        }
        let values = with_control(times.count(last.iter()), &last_span);
        periods.push(("after the quiet".to_owned(), values));
        figures.push((program, periods));
    }
    Ok(figures)
}

impl<'a> Subject<'a> {
    fn start(lab: &Lab, machine: &'a Machine, plan: &Plan<'_>) -> Result<Subject<'a>> {
        let logs = plan.log_directory()?;
        let site = WebSite::start(&machine.lab)?;
        let (onion, front) = if plan.program == Program::RustBalance {
            let config = ours::logging(recipe::config()?, logs.as_deref(), "node.log")?;
            let process = ours::start(&config, &machine.lab, &ours::place(&machine.lab))?;
            (process.onion.clone(), Front::RustBalance(process.into()))
        } else {
            let ports = recipe::c_tor_ports();
            let spec = OnionServiceSpec { ports, vanguards_lite: true, extra: String::new() };
            let daemon = machine.lab.onion_service(&spec)?;
            (daemon.hostname.clone(), Front::CTor(daemon))
        };
        let visitors =
            Browsers::start(lab, &format!("{:?}", plan.program), logs.as_deref(), onion)?;
        Ok(Subject { front, site, visitors })
    }

    /// Goes through the schedule. Returns the pages before the quiet periods, and those after them.
    fn run(&mut self, times: Timetable) -> Result<[Vec<PageLoad>; 2]> {
        let Subject { front, site, visitors } = self;
        let browse =
            |periods| visitors.browse(times.rate, times.period * 3 / 8, times.period * periods);
        let busy_periods = SCHEDULE.len() as u32;
        let busy = scope(|scope| {
            let load = scope.spawn(|| browse(busy_periods));
            for (number, (name, event)) in (0..).zip(SCHEDULE) {
                // By then the pages of the period before have arrived.
                sleep_until(times.at(number) + times.period / 20);
                event.play(front, site, visitors, times.period).context(name)?;
            }
            load.join().expect("no panic")
        })?;
        sleep_until(times.at(busy_periods + QUIET_PERIODS));
        Ok([busy, browse(1)?])
    }
}

impl SiteEvent {
    /// Begins the event, and ends it after half a `period`.
    fn play(
        self,
        front: &Front,
        site: &mut WebSite<'_>,
        visitors: &Browsers,
        period: Duration,
    ) -> Result<()> {
        let end = Instant::now() + period / 2;
        match (self, front) {
            (SiteEvent::Answers(count, mode), _) => {
                site.set_mode(count, mode)?;
                sleep_until(end);
                site.set_mode(count, Mode::USUAL)
            }
            (SiteEvent::Restart, _) => {
                site.stop_applications()?;
                kit::pause(period / 10);
                site.start_applications()
            }
            (SiteEvent::Scale, _) => {
                front.set_third_backend(true)?;
                sleep_until(end);
                front.set_third_backend(false)
            }
            (SiteEvent::Greedy, _) => {
                let streams = visitors.open_greedy_circuit()?;
                ensure!(!streams.is_empty(), "the greedy circuit got no stream");
                sleep_until(end);
                Ok(())
            }
            (SiteEvent::Upgrade, Front::RustBalance(process)) => nodes::upgrade(process).map(drop),
            (SiteEvent::Upgrade, Front::CTor(_)) => Ok(()),
        }
    }
}

impl Front {
    /// Reloads with or without the third backend.
    fn set_third_backend(&self, is_wanted: bool) -> Result<()> {
        let [first, second, third] = BACKENDS;
        match self {
            Front::RustBalance(process) => {
                let scaled = process.config.clone().backends([third, first, second]);
                nodes::reload(process, if is_wanted { &scaled } else { &process.config })
            }
            Front::CTor(daemon) => {
                let torrc = daemon.hs_dir.with_file_name("torrc");
                let line = |backend| format!("HiddenServicePort 80 {backend}\n");
                let text = std::fs::read_to_string(&torrc)?.replace(&line(third), "");
                let scaled = text.replace(&line(first), &(line(third) + &line(first)));
                ensure!(scaled != text, "the torrc has no line for {first}");
                std::fs::write(torrc, if is_wanted { scaled } else { text })?;
                signal(daemon.pid, Signal::SIGHUP)
            }
        }
    }
}

impl Timetable {
    /// Returns when period `number` begins.
    fn at(self, number: u32) -> Instant {
        self.start + self.period * number
    }

    /// Returns the figures of the pages of one period.
    fn count<'a>(self, pages: impl Iterator<Item = &'a PageLoad>) -> Values {
        let visitors = f64::from(self.rate) * self.period.as_secs_f64();
        let mut values =
            Values::from([(SERVED, 0.0), (LATE, 0.0), (LOST, 0.0), (VISITORS, visitors)]);
        for page in pages {
            let figure =
                page.outcome.map_or(LOST, |took| if took > LATE_AFTER { LATE } else { SERVED });
            *values.entry(figure).or_default() += 1.0;
        }
        values
    }

    /// Returns a line for each page: its second in the schedule, and its outcome.
    fn list<'a>(self, pages: impl Iterator<Item = &'a PageLoad>) -> String {
        let line = |page: &PageLoad| {
            format!("{:.1} {:.2?}\n", (page.begun - self.start).as_secs_f64(), page.outcome)
        };
        pages.map(line).collect()
    }
}
