//! The weather of `rough`, and its seeded order. No I/O.
//!
//! A vanguard is an index into the four of layer 2, and then the eight of layer 3. Each fault has
//! a vanguard of its own, so that none is killed while it is frozen.

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};

/// The length of a schedule that has each step once.
pub(crate) const MINUTES: u64 = 46;
/// Seconds before the first step.
const WARM_UP: u64 = 60;
/// Seconds after a fault of relays.
const PAUSE: u64 = 50;
/// Seconds after dropped packets, in most of which a guard may still hold the dead link.
const PAUSE_AFTER_DROP: u64 = 110;
/// Each kind of [`Change`] happens once in so many seconds.
const CYCLE: u64 = 300;
/// Seconds for which a relay is dead.
const DEATH: u64 = 120;
/// Seconds that a restart keeps from the end of its cycle and from a guard's freeze.
const MARGIN: u64 = 15;

/// A relay of the services.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// One of the two guards.
    Guard(usize),
    /// One of the twelve vanguards.
    Vanguard(usize),
}

/// A fault with a beginning and an end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Both guards refuse 5 % of CREATEs, and all vanguards 6 %.
    BadDay,
    /// The first relay refuses half of its CREATEs, and the second cannot extend circuits.
    Overload(Target, Target),
    /// Both guards delay CREATEs, and the vanguard's process is stopped.
    SlowGuards(Target),
    /// Both guards refuse half of their CREATEs, and delay the others.
    FullGuards,
    /// The relay's process is stopped.
    Frozen(Target),
    /// The uplinks of all subjects drop packets.
    Dropped,
}

/// A fault in a schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Step {
    pub fault: Fault,
    /// The second of its beginning.
    pub at: u64,
    pub seconds: u64,
}

impl Step {
    /// Returns its name in results.
    pub(crate) fn name(&self) -> String {
        let name = match self.fault {
            Fault::BadDay => "relays refuse 5 to 6 %",
            Fault::Overload(..) => "half refused, no extends",
            Fault::SlowGuards(_) => "slow guards, a vanguard frozen",
            Fault::FullGuards => "slow guards refuse half",
            Fault::Frozen(Target::Guard(_)) => "a guard frozen",
            Fault::Frozen(Target::Vanguard(_)) => "a vanguard frozen",
            Fault::Dropped => "packets dropped",
        };
        format!("{name}, {} s", self.seconds)
    }

    /// Returns the second of its end.
    pub(crate) fn end(&self) -> u64 {
        self.at + self.seconds
    }
}

/// Something that relays do all the time, beside the steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// The relay restarts.
    Restart,
    /// The relay gets a new onion key.
    NewOnionKey,
    /// The relay dies and stays listed.
    Death,
    /// The dead relay starts again.
    Return,
}

/// The weather of a run.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Schedule {
    pub seconds: u64,
    /// A vanguard of each layer that is slow all the time.
    pub slow: [Target; 2],
    /// In order; no two overlap.
    pub steps: Vec<Step>,
    /// In order, each with its second.
    pub changes: Vec<(u64, Change, Target)>,
}

impl Schedule {
    /// Draws passes of all steps, and takes each step that fits into `seconds` with its pause.
    pub(crate) fn seeded(seed: u64, seconds: u64) -> Schedule {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut second_hops: Vec<Target> = (0..4).map(Target::Vanguard).collect();
        let mut third_hops: Vec<Target> = (4..12).map(Target::Vanguard).collect();
        second_hops.shuffle(&mut rng);
        third_hops.shuffle(&mut rng);
        let mut steps = Vec::new();
        let mut at = WARM_UP;
        for _ in 0..seconds.div_ceil(60 * MINUTES) {
            let mut guard = || Target::Guard(rng.random_range(0..2));
            let mut pass = vec![
                (Fault::BadDay, 120),
                (Fault::Overload(guard(), second_hops[1]), 300),
                (Fault::SlowGuards(second_hops[2]), 120),
                (Fault::FullGuards, 120),
                (Fault::Frozen(third_hops[1]), 20),
                (Fault::Frozen(second_hops[2]), 300),
                (Fault::Frozen(guard()), 20),
                (Fault::Frozen(guard()), 300),
            ];
            pass.extend([30, 75, 135, 300].map(|length| (Fault::Dropped, length)));
            pass.shuffle(&mut rng);
            for (fault, length) in pass {
                let pause = if fault == Fault::Dropped { PAUSE_AFTER_DROP } else { PAUSE };
                if at + length + pause <= seconds {
                    steps.push(Step { fault, at, seconds: length });
                    at += length + pause;
                }
            }
        }
        let free = [&second_hops[3..], &third_hops[2..]].concat();
        let cycles = (0..seconds / CYCLE).map(|cycle| cycle * CYCLE);
        let mut changes: Vec<_> =
            cycles.flat_map(|start| changes_of_cycle(&mut rng, start, &free, &steps)).collect();
        changes.sort_by_key(|(at, ..)| *at);
        Schedule { seconds, slow: [second_hops[0], third_hops[0]], steps, changes }
    }
}

/// Draws one change of each kind. A restart may be that of a guard, unless a guard is frozen.
fn changes_of_cycle(
    rng: &mut StdRng,
    start: u64,
    vanguards: &[Target],
    steps: &[Step],
) -> Vec<(u64, Change, Target)> {
    let dead = *vanguards.choose(rng).expect("some vanguards have no other fault");
    let death = start + rng.random_range(0..CYCLE - DEATH - MARGIN);
    let mut changes = vec![(death, Change::Death, dead), (death + DEATH, Change::Return, dead)];
    for change in [Change::Restart, Change::NewOnionKey] {
        let at = start + rng.random_range(0..CYCLE - MARGIN);
        let freezes_guard = |step: &Step| {
            matches!(step.fault, Fault::Frozen(Target::Guard(_)))
                && (step.at - MARGIN..step.end() + MARGIN).contains(&at)
        };
        let mut targets: Vec<Target> =
            vanguards.iter().copied().filter(|one| *one != dead).collect();
        if !steps.iter().any(freezes_guard) {
            targets.extend([0, 1].map(Target::Guard));
        }
        changes.extend(targets.choose(rng).map(|target| (at, change, *target)));
    }
    changes
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{Fault, MINUTES, Schedule, Step};

    #[test]
    fn a_whole_schedule_has_all_weather_and_no_frozen_relay_is_changed() {
        for seed in 0..200 {
            let schedule = Schedule::seeded(seed, 60 * MINUTES);
            assert_eq!(schedule, Schedule::seeded(seed, 60 * MINUTES));
            assert_ne!(schedule, Schedule::seeded(seed + 1, 60 * MINUTES));
            let names: BTreeSet<String> = schedule.steps.iter().map(Step::name).collect();
            assert_eq!((names.len(), schedule.changes.len()), (12, 4 * 9), "seed {seed}");
            for (at, _, target) in &schedule.changes {
                let mut now =
                    schedule.steps.iter().filter(|step| (step.at..=step.end()).contains(at));
                let freezing = [Fault::Frozen(*target), Fault::SlowGuards(*target)];
                assert!(now.all(|step| !freezing.contains(&step.fault)), "seed {seed}");
            }
        }
    }

    #[test]
    fn a_short_run_takes_the_steps_that_fit() {
        for seed in 0..200 {
            let steps = Schedule::seeded(seed, 300).steps;
            assert!(steps.last().is_some_and(|step| step.end() < 300), "seed {seed}");
        }
    }
}
