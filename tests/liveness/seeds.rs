//! Draws a cluster and any faults. Then it picks one node or a majority, the *core*, repairs only
//! that, and leaves all other faults for good. Visitors have to be served again within the times of
//! `docs/reference/cluster.md`, and from then on. In the end everything is repaired, and the
//! machines have to be one cluster again.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{random_bool, random_range};
use rustbalance_onion::simulation::VisitOutcome;
use rustbalance_types::clock;

use crate::random::{ms, with_seed};
use crate::rules;
use crate::run::{PUZZLES, ROULETTE, Run, STANDBY, Setup};
use crate::visitors::Visit;
use crate::world::{self, Fault, World};

const FAULTS: [Fault; 16] = {
    use Fault::*;
    [
        Power, Power, Power, Kill, Stop, Freeze, Freeze, Tor, Backend, Backend, Disk, Lock,
        FastClock, SlowClock, Flood, FullLink,
    ]
};

/// How long visitors have to go on being served after the bound.
const HOLD_SECONDS: u64 = 70;
/// A visit has ended after this time.
const VISIT_SECONDS: u64 = 25;
/// The time in which machines that are all repaired become one cluster, at the pace `lan`.
const REUNION_SECONDS: u64 = 120;

/// The seconds after the last fault from which new and returning visitors are served.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bound {
    pub new: u64,
    pub returning: u64,
}

impl Bound {
    pub(crate) const MAJORITY: Bound = Bound { new: 30, returning: 45 };
    pub(crate) const MAJORITY_ON_WAN_OR_WITHOUT_TOR: Bound = Bound { new: 45, returning: 60 };
    pub(crate) const NO_MAJORITY: Bound = Bound { new: 100, returning: 120 };
    pub(crate) const CUT_OFF_BEFORE: Bound = Bound { new: 160, returning: 180 };
}

fn pick<T: Copy>(choices: &[T]) -> T {
    *choices.choose(&mut rand::rng()).expect("there are choices")
}

fn draw_setup() -> Setup {
    let size = pick(&[2, 3, 3, 3, 3, 3, 3, 4, 4, 5, 5, 6, 7, 7, 8, 10]);
    let (round_trip_ms, is_wan) = match random_range(0..10) {
        0..3 => (random_range(0..20), false),
        3..7 => (random_range(20..=250), false),
        7..9 => (random_range(100..=1000), true),
        _ => (random_range(1000..=1500), true),
    };
    Setup { size, round_trip_ms, is_wan, tables: pick(&["", ROULETTE, ROULETTE, STANDBY, PUZZLES]) }
}

/// Breaks or repairs something that does not affect the `spared` machines among themselves.
fn draw_event(run: &mut Run, spared: &BTreeSet<usize>) {
    let others = Vec::from_iter(run.all().filter(|machine| !spared.contains(machine)));
    // Most faults go to the machines that matter most.
    let mut targets = Vec::from_iter(run.listed().into_iter().chain(run.leader()));
    targets.retain(|machine| others.contains(machine) && random_bool(0.7));
    let target = pick(if targets.is_empty() { &others } else { &targets });
    let some = BTreeSet::from_iter(others.iter().copied().filter(|_| random_bool(0.5)));
    let group = if random_bool(0.5) { BTreeSet::from_iter(others.clone()) } else { some };
    match random_range(0..16) {
        0..5 => run.inject(target, pick(&FAULTS)),
        5..9 => {
            let fault = pick(&FAULTS);
            group.iter().for_each(|machine| run.inject(*machine, fault));
        }
        9 => run.part(&BTreeSet::from([target])),
        10 => run.part(&group),
        // The web servers stand on one side of a partition.
        11 => {
            run.part(&group);
            group.iter().for_each(|machine| run.inject(*machine, Fault::Backend));
        }
        12 => {
            let peers =
                Vec::from_iter(run.all().filter(|peer| *peer != target && random_bool(0.7)));
            let is_outgoing = random_bool(0.5);
            let way = |peer| if is_outgoing { (target, peer) } else { (peer, target) };
            run.set_cuts(|cuts| cuts.extend(peers.into_iter().map(way)));
        }
        13 => run.upgrade(target),
        14 => run.repair_all(target),
        _ => run.set_cuts(BTreeSet::clear),
    }
}

/// Returns the bound for a `core` that has had no fault of its own.
fn bound(run: &Run, core: &BTreeSet<usize>) -> Bound {
    let Setup { size, round_trip_ms, is_wan, .. } = run.setup;
    let has_lost_tor = world::with(|world| world.machines.iter().any(|one| one.has(Fault::Tor)));
    if 2 * core.len() <= size || round_trip_ms > 1000 {
        Bound::NO_MAJORITY
    } else if is_wan || has_lost_tor {
        Bound::MAJORITY_ON_WAN_OR_WITHOUT_TOR
    } else {
        Bound::MAJORITY
    }
}

/// Returns the exception of the manual that covers a lost visit.
fn exception(
    world: &World,
    core: &BTreeSet<usize>,
    bound: Bound,
    visit: &Visit,
) -> Option<&'static str> {
    let point = visit.point.filter(|_| visit.outcome == VisitOutcome::Silent)?;
    let owner = &world.machines[world.relays.owners[&point]];
    if owner.has(Fault::Flood) && owner.is_running() && owner.reaches_tor() {
        return Some("a flooded owner defends its points");
    }
    let serves = |machine: &usize| {
        let machine = &world.machines[*machine];
        machine.is_running() && machine.reaches_tor() && !machine.has(Fault::Backend)
    };
    let has_other = visit.descriptor.iter().any(|descriptor| descriptor.owners.iter().any(serves));
    if has_other && bound.new >= Bound::NO_MAJORITY.new {
        return Some("without a majority, dead points stay beside points that serve");
    }
    if visit.is_returning && world.relays.taken_at.contains_key(&point) {
        return Some("an owner has taken a point back, and failed again within ten minutes");
    }
    let publisher = world.relays.published.last().map(|(_, newest)| newest.uploader);
    let mut survivors = core.iter().copied().chain(publisher);
    let have_keys = survivors.all(|machine| rules::may_have_keys(world, machine, &point));
    (visit.is_returning && !have_keys).then_some("a survivor lacks the keys that close a point")
}

/// Lets the time of `bound` pass and more, and fails if a later visitor is lost.
pub(crate) fn demand_service(run: &mut Run, core: &BTreeSet<usize>, bound: Bound) {
    let faults_ended_at = world::now();
    world::with(|world| world.tell(format_args!("the core is {core:?}; {bound:?}")));
    run.pass(bound.returning + HOLD_SECONDS + VISIT_SECONDS);
    let mut exceptions = BTreeSet::new();
    let mut last_lost = [0; 2];
    for visit in run.lost_visits(faults_ended_at).iter().rev() {
        let after = (visit.began_at - faults_ended_at).as_secs();
        let is_late = after >= if visit.is_returning { bound.returning } else { bound.new };
        match world::with(|world| exception(world, core, bound, visit)) {
            Some(exception) => exceptions.extend(is_late.then_some(exception)),
            None if is_late => run.fail(&format!("after {after} s {}", run.describe(visit))),
            None => {
                let last = &mut last_lost[usize::from(visit.is_returning)];
                *last = after.max(*last);
            }
        }
    }
    println!("bound {}: the last losses came after {last_lost:?} s", bound.new);
    exceptions.iter().for_each(|exception| println!("exception: {exception}"));
}

/// Fails if the HSDirs have seen too much of the service.
fn demand_bounded_requests(run: &Run) {
    let minutes = u32::try_from(world::now().as_secs().div_ceil(60)).expect("a run is short");
    for machine in run.all() {
        let counts = |world: &mut World| {
            (world.machines[machine].uploads, world.machines[machine].downloads)
        };
        let (uploads, downloads) = world::with(counts);
        // A round has 16 uploads, and a full probe 4 downloads. A refused upload adds a download.
        if uploads > 3 * 16 * minutes || downloads > 6 * 4 * minutes {
            run.fail(&format!(
                "node-{machine} has made {uploads} uploads and {downloads} downloads"
            ));
        }
    }
}

/// Stops and upgrades nodes one after the other, which may lose no visitor.
fn run_planned(run: &mut Run) {
    let began_at = world::now();
    for _ in 0..3 {
        let listed = Vec::from_iter(run.listed());
        let machine = if random_bool(0.7) { pick(&listed) } else { random_range(run.all()) };
        if random_bool(0.3) {
            run.upgrade(machine);
        } else {
            run.inject(machine, Fault::Stop);
            run.pass(random_range(35..50));
            run.repair(machine, Fault::Stop);
        }
        run.pass(5);
        await_reunion(run);
        run.pass(random_range(10..30));
    }
    run.demand_no_loss(began_at);
}

fn run_faults(run: &mut Run) {
    let size = run.setup.size;
    let core_size = if size > 2 && random_bool(0.5) { size / 2 + 1 } else { 1 };
    let mut machines = Vec::from_iter(run.all());
    machines.shuffle(&mut rand::rng());
    if random_bool(0.7) {
        let (listed, leader) = (run.listed(), run.leader());
        machines.sort_by_key(|machine| (listed.contains(machine), leader == Some(*machine)));
    }
    let core = BTreeSet::from_iter(machines.into_iter().take(core_size));
    let is_spared = random_bool(0.7);
    let spared = if is_spared { core.clone() } else { BTreeSet::new() };
    for _ in 1..pick(&[1, 2, 2, 3, 4, 6, 9]) {
        draw_event(run, &spared);
        run.pass_time(ms(0..=pick(&[0, 3000, 30_000, 90_000])));
    }
    let was_in_majority = world::with(|world| {
        let is_recent = |at: Duration| at + Duration::from_secs(1) >= world::now();
        core.iter().any(|machine| is_recent(world.machines[*machine].in_majority_at))
    });
    draw_event(run, &spared);
    core.iter().for_each(|machine| run.repair_all(*machine));
    run.set_cuts(|cuts| cuts.retain(|(from, to)| !core.contains(from) || !core.contains(to)));
    let bound =
        if is_spared && was_in_majority { bound(run, &core) } else { Bound::CUT_OFF_BEFORE };
    demand_service(run, &core, bound);
    run.set_cuts(BTreeSet::clear);
    run.all().for_each(|machine| run.repair_all(machine));
    await_reunion(run);
}

fn await_reunion(run: &mut Run) {
    // Beyond its profile's round trip, a cluster need not keep a leader.
    if run.setup.round_trip_ms <= 1000 {
        let seconds = REUNION_SECONDS * if run.setup.is_wan { 2 } else { 1 };
        let all = BTreeSet::from_iter(run.all());
        run.await_that("one cluster", seconds, |run| run.are_one_cluster(&all));
    }
}

fn variable(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().expect("a number"))
}

/// Runs `seed` in a process of its own, since tokio numbers its runtimes across threads. Returns
/// the output, as an error if the run has failed.
fn run_in_process(seed: u64) -> Result<String, String> {
    let mut command = Command::new(std::env::current_exe().expect("the test is a file"));
    command.args(["--exact", "seeds::one_seed", "--nocapture", "--format=terse"]);
    let output = command.env("RUSTBALANCE_TEST_SEED", seed.to_string()).output();
    let output = output.expect("the test can be started");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    let text = Vec::from_iter(text.lines().filter(|line| !line.starts_with("test result")));
    if output.status.success() { Ok(text.join("\n")) } else { Err(text.join("\n")) }
}

/// Runs the seeds that `next` returns on all cores, and prints how often each exception was used.
fn run_seeds(next: impl Fn() -> Option<u64> + Sync) {
    let work = || Vec::from_iter(std::iter::from_fn(&next).map(run_in_process));
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let results: Vec<_> = std::thread::scope(|scope| {
        let workers = Vec::from_iter((0..cores).map(|_| scope.spawn(work)));
        workers.into_iter().flat_map(|worker| worker.join().expect("it does not panic")).collect()
    });
    let mut exceptions = BTreeMap::<&str, usize>::new();
    let lines = results.iter().flatten().flat_map(|output| output.lines());
    for line in lines.filter(|line| line.starts_with("exception: ")) {
        *exceptions.entry(line).or_default() += 1;
    }
    println!("{} seeds; {exceptions:#?}", results.len());
    let failures = Vec::from_iter(results.iter().filter_map(|result| result.clone().err()));
    assert!(failures.is_empty(), "{} failed:\n{}", failures.len(), failures.join("\n"));
}

/// The other tests run this one, with `RUSTBALANCE_TEST_SEED`.
#[test]
fn one_seed() {
    let seed = variable("RUSTBALANCE_TEST_SEED").unwrap_or(2040);
    println!("RUSTBALANCE_TEST_SEED={seed}");
    with_seed(seed, || {
        let setup = draw_setup();
        let mut run = Run::new(setup);
        // Each join has caused a round.
        world::with(|world| world.machines.iter_mut().for_each(|machine| machine.uploads = 0));
        if run.setup.round_trip_ms <= 1000 && random_bool(0.1) {
            run_planned(&mut run);
        } else {
            run_faults(&mut run);
        }
        demand_bounded_requests(&run);
        println!("{}", run.story());
    });
}

#[test]
fn a_seed_gives_one_run() {
    let first = run_in_process(2044);
    assert_eq!(first, run_in_process(2044));
    assert!(first.is_ok_and(|story| story.contains("publishes")));
}

/// Runs new seeds for `RUSTBALANCE_TEST_MINUTES`, as `scripts/test --long` does. Without that it
/// runs seeds that have found faults.
#[test]
fn random_faults_leave_visitors_served() {
    const REMEMBERED: [u64; 5] = [61, 71, 193, 1010, 1016];
    let taken = AtomicUsize::new(0);
    let take = || taken.fetch_add(1, Ordering::Relaxed);
    let Some(minutes) = variable("RUSTBALANCE_TEST_MINUTES") else {
        return run_seeds(|| REMEMBERED.get(take()).copied());
    };
    let first = variable("RUSTBALANCE_TEST_SEED").unwrap_or_else(clock::unix_ms);
    let end = clock::now() + Duration::from_secs(60 * minutes);
    println!("seeds from {first} on");
    run_seeds(|| (clock::now() < end).then(|| first + take() as u64));
}
