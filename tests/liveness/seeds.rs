//! Draws a cluster, and any faults and commands. Then it picks one node or a majority, the *core*,
//! repairs only that, and leaves all other faults for good. Visitors have to be served again within
//! the times of `docs/reference/cluster.md`, and from then on. In the end everything is repaired,
//! and the machines have to be one cluster again, with open keys and served visitors.

mod events;

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{random_bool, random_range};
use rustbalance_types::clock;

use self::events::Events;
use crate::orders;
use crate::random::{ms, with_seed};
use crate::run::{Run, TICK};
use crate::service::{Bound, Claim, await_service, demand_service};
use crate::setup::{PUZZLES, ROULETTE, STANDBY, Setup};
use crate::world::{self, Fault, Machine, Standing};

/// The time in which machines that are all repaired become one cluster, at the pace `lan`.
const REUNION_SECONDS: u64 = 120;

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
    Setup {
        size,
        round_trip_ms,
        is_wan,
        tables: pick(&["", ROULETTE, ROULETTE, STANDBY, PUZZLES]),
        spares: usize::from(random_bool(0.4)),
        is_sealed: random_bool(0.4),
        is_private: random_bool(0.3),
        has_checks: random_bool(0.5),
        looks_for_theft: random_bool(0.5),
    }
}

/// Returns the bound for a `core` that has had no fault of its own.
fn bound(run: &Run, core: &BTreeSet<usize>) -> Bound {
    let has_lost_tor = run.all().any(|machine| run.is(machine, |machine| machine.has(Fault::Tor)));
    if !world::with(|world| world.is_majority(core.len())) || !run.setup.fits_profile() {
        Bound::NO_MAJORITY
    } else if world::with(|world| world.is_wan()) || has_lost_tor {
        Bound::MAJORITY_ON_WAN_OR_WITHOUT_TOR
    } else {
        Bound::MAJORITY
    }
}

/// Fails if the network has seen too much of the service.
fn demand_bounded_requests(run: &Run) {
    let minutes = u32::try_from(world::now().as_secs().div_ceil(60)).expect("a run is short");
    for machine in run.all() {
        let [uploads, downloads, visits] = world::with(|world| {
            let Machine { uploads, downloads, visits, .. } = world.machines[machine];
            [uploads, downloads, visits]
        });
        // A round has 16 uploads, and a full probe 4 downloads. A refused upload adds a download.
        // A visit that fails has a second round.
        if uploads > 3 * 16 * minutes || downloads > 6 * 4 * minutes || visits > 3 * minutes {
            run.fail(&format!(
                "node-{machine} has made {uploads} uploads, {downloads} downloads, {visits} visits"
            ));
        }
    }
}

/// Stops and upgrades nodes one after the other, which may lose no visitor.
fn run_planned(run: &mut Run) {
    let began_at = world::now();
    if random_bool(0.3) && !run.rolling_restart(0..run.setup.size) {
        run.fail("a healthy cluster forbids its rolling restart");
    }
    await_reunion(run);
    for _ in 0..3 {
        run.pass(random_range(10..30));
        let listed = Vec::from_iter(run.listed());
        let machine =
            if random_bool(0.7) { pick(&listed) } else { random_range(0..run.setup.size) };
        if random_bool(0.3) {
            run.upgrade(machine);
        } else {
            run.inject(machine, Fault::Stop);
            run.pass(random_range(35..50));
            run.repair(machine, Fault::Stop);
        }
        run.pass(5);
        await_reunion(run);
    }
    run.pass(30);
    run.demand_no_loss(began_at);
}

fn draw_core(run: &Run) -> BTreeSet<usize> {
    let size = run.setup.size;
    let core_size = if size > 2 && random_bool(0.5) { size / 2 + 1 } else { 1 };
    let mut machines = Vec::from_iter(0..size);
    machines.shuffle(&mut rand::rng());
    if random_bool(0.7) {
        let listed = run.listed();
        let leader = run.leader();
        machines.sort_by_key(|machine| (listed.contains(machine), leader == Some(*machine)));
    }
    machines.into_iter().take(core_size).collect()
}

fn run_faults(run: &mut Run) {
    let core = draw_core(run);
    let is_spared = random_bool(0.7);
    let mut events = Events::new(&core, is_spared);
    for _ in 1..pick(&[1, 2, 2, 3, 4, 6, 9, 12]) {
        events.draw(run);
        // A process that is started needs a step to read its files.
        run.pass_time(TICK + ms(0..=pick(&[0, 3000, 30_000, 90_000])));
    }
    let was_in_majority = world::with(|world| {
        let is_recent = |at: Duration| at + Duration::from_secs(1) >= world::now();
        core.iter().any(|machine| is_recent(world.machines[*machine].in_majority_at))
    });
    events.draw(run);
    core.iter().for_each(|machine| run.repair_all(*machine));
    run.set_cuts(|cuts| cuts.retain(|(from, to)| !core.contains(from) || !core.contains(to)));
    if run.setup.is_sealed && !is_spared {
        core.iter().for_each(|machine| unlock_if_locked(run, *machine));
    }
    let bound =
        if is_spared && was_in_majority { bound(run, &core) } else { Bound::CUT_OFF_BEFORE };
    demand_service(run, &core, bound);
    heal(run, *core.first().expect("the core has a machine"), events.has_given_orders);
}

fn unlock_if_locked(run: &mut Run, machine: usize) {
    run.await_process(machine);
    if !run.is(machine, Machine::is_open) {
        run.unlock(machine);
    }
}

/// Repairs everything. The operator works on `issuer`, and at last readmits the evicted machines.
fn heal(run: &mut Run, issuer: usize, has_given_orders: bool) {
    run.set_cuts(BTreeSet::clear);
    run.all().for_each(|machine| run.repair_all(machine));
    run.all().for_each(|machine| run.await_process(machine));
    if has_given_orders {
        run.pass_time(2 * world::with(|world| orders::hearing_time(world)));
        if run.setup.is_sealed {
            run.unlock(issuer);
        }
        admit(run, Standing::Uncertain, issuer);
    }
    if !run.with_standing(Standing::Evicted).is_empty() {
        await_reunion(run);
        let are_outside = |run: &Run| {
            let evicted = run.with_standing(Standing::Evicted);
            evicted.iter().all(|machine| run.is(*machine, Machine::is_outside))
        };
        run.await_that("the evicted machines are outside", 60, are_outside);
        admit(run, Standing::Evicted, issuer);
    }
    let admitted = run.with_standing(Standing::Admitted);
    let claim = Claim::new(run, &admitted, Bound::CUT_OFF_BEFORE);
    await_reunion(run);
    if run.setup.fits_profile() {
        let are_open = |run: &Run| admitted.iter().all(|other| run.is(*other, Machine::is_open));
        run.await_that("all keys are open", 60, are_open);
    }
    await_service(run, &claim);
}

/// Lets the machines of this `standing` join. The cluster may still be finding together.
fn admit(run: &mut Run, standing: Standing, issuer: usize) {
    for machine in run.with_standing(standing) {
        let deadline = world::now() + Duration::from_secs(reunion_seconds());
        while !run.join(machine, issuer) {
            if world::now() > deadline {
                run.fail(&format!("node-{machine} cannot join a cluster that has no fault"));
            }
            run.pass(10);
        }
    }
}

fn reunion_seconds() -> u64 {
    REUNION_SECONDS * if world::with(|world| world.is_wan()) { 2 } else { 1 }
}

fn await_reunion(run: &mut Run) {
    // Beyond its profile's round trip, a cluster need not keep a leader.
    if run.setup.fits_profile() {
        let admitted = run.with_standing(Standing::Admitted);
        run.await_that("one cluster", reunion_seconds(), |run| run.are_one_cluster(&admitted));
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
    // The harness's own lines tell how long the test has taken.
    let text = Vec::from_iter(text.lines().filter(|line| !line.starts_with("test ")));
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
    let seed = variable("RUSTBALANCE_TEST_SEED").unwrap_or(11016);
    println!("RUSTBALANCE_TEST_SEED={seed}");
    with_seed(seed, || {
        let setup = draw_setup();
        let mut run = Run::new(setup);
        // Each join has caused a round.
        world::with(|world| world.machines.iter_mut().for_each(|machine| machine.uploads = 0));
        if run.setup.fits_profile() && random_bool(0.1) {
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
    let first = run_in_process(6404);
    assert_eq!(first, run_in_process(6404));
    assert!(first.is_ok_and(|story| story.contains("publishes")));
}

/// Runs new seeds for `RUSTBALANCE_TEST_MINUTES`, as `scripts/test --long` does. Without that it
/// runs seeds that have found faults.
#[test]
fn random_faults_leave_visitors_served() {
    const REMEMBERED: [u64; 3] = [6048, 6203, 11007];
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
