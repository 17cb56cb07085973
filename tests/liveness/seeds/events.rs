//! Draws what happens to a cluster: a fault, a repair, or a command of the operator.

use std::collections::BTreeSet;

use rand::seq::IteratorRandom as _;
use rand::{random_bool, random_range};

use super::pick;
use crate::orders::{Order, VISITORS};
use crate::random::ms;
use crate::run::Run;
use crate::world::{self, BACKEND_FAULTS, DAY_SECONDS, Fault, Machine, Standing};

const FAULTS: [Fault; 18] = {
    use Fault::*;
    [
        Power,
        Power,
        Power,
        Kill,
        Stop,
        Freeze,
        Freeze,
        Tor,
        Backend,
        BackendDrops,
        BackendHangs,
        Disk,
        Lock,
        FastClock,
        SlowClock,
        Flood,
        FullLink,
        Kill,
    ]
};

const CLOCK_ERRORS_SECONDS: [i64; 4] = [1800, 1800, 2 * DAY_SECONDS, 30 * DAY_SECONDS];

pub(super) struct Events {
    /// The machines that the operator never evicts.
    core: BTreeSet<usize>,
    /// The machines that have no fault, and keep their paths to each other.
    spared: BTreeSet<usize>,
    pub has_given_orders: bool,
}

fn choose(machines: impl IntoIterator<Item = usize>) -> Option<usize> {
    machines.into_iter().choose(&mut rand::rng())
}

/// Sealed keys are locked by restarts and by commands.
fn draw_fault(run: &Run) -> Fault {
    match pick(&FAULTS) {
        Fault::Lock if run.setup.is_sealed => Fault::Kill,
        fault => fault,
    }
}

impl Events {
    pub(super) fn new(core: &BTreeSet<usize>, is_spared: bool) -> Events {
        let spared = if is_spared { core.clone() } else { BTreeSet::new() };
        Events { core: core.clone(), spared, has_given_orders: false }
    }

    pub(super) fn draw(&mut self, run: &mut Run) {
        // Beyond its profile's round trip, a cluster need not carry out a command.
        if run.setup.fits_profile() && random_bool(0.3) && self.give_order(run).is_some() {
            self.has_given_orders = true;
        } else {
            self.break_or_repair(run);
        }
    }

    fn break_or_repair(&self, run: &mut Run) {
        let others = Vec::from_iter(run.all().filter(|machine| !self.spared.contains(machine)));
        // Most faults go to the machines that matter most.
        let mut targets = Vec::from_iter(run.listed().into_iter().chain(run.leader()));
        targets.retain(|machine| others.contains(machine) && random_bool(0.7));
        let target = pick(if targets.is_empty() { &others } else { &targets });
        let some = BTreeSet::from_iter(others.iter().copied().filter(|_| random_bool(0.5)));
        let group = if random_bool(0.5) { BTreeSet::from_iter(others.clone()) } else { some };
        let peers = Vec::from_iter(run.all().filter(|peer| *peer != target));
        run.clock_error_seconds = pick(&CLOCK_ERRORS_SECONDS);
        let fault = draw_fault(run);
        match random_range(0..22) {
            0..5 => run.inject(target, fault),
            5..9 => group.iter().for_each(|machine| run.inject(*machine, fault)),
            9 => run.part(&BTreeSet::from([target])),
            10 => run.part(&group),
            // The web servers stand on one side of a partition.
            11 => {
                run.part(&group);
                let fault = pick(&BACKEND_FAULTS);
                group.iter().for_each(|machine| run.inject(*machine, fault));
            }
            12 => {
                let peers = peers.into_iter().filter(|_| random_bool(0.7));
                let is_outgoing = random_bool(0.5);
                let way = |peer| if is_outgoing { (target, peer) } else { (peer, target) };
                let ways = Vec::from_iter(peers.map(way));
                run.set_cuts(|cuts| cuts.extend(ways));
            }
            13..15 => (0..pick(&[1, 1, 2, 3])).for_each(|_| run.cut_path(target, pick(&peers))),
            15 => {
                let fault = pick(&[Fault::FastClock, Fault::SlowClock]);
                run.inject(target, fault);
                run.pass_time(ms(100..=10_000));
                run.repair(target, fault);
            }
            // A restart, while the other faults stay.
            16 => {
                let fault = pick(&[Fault::Kill, Fault::Power]);
                group.iter().for_each(|machine| run.inject(*machine, fault));
                run.pass_time(ms(100..=10_000));
                group.iter().for_each(|machine| run.repair(*machine, fault));
            }
            17 => run.upgrade(target),
            18 => run.change_to_wan(target),
            19..21 => run.repair_all(target),
            _ => run.set_cuts(BTreeSet::clear),
        }
    }

    /// Runs a command on any member. Returns `None` if the drawn command does not apply.
    fn give_order(&self, run: &mut Run) -> Option<()> {
        let mut members = run.with_standing(Standing::Admitted);
        members.retain(|machine| run.is(*machine, Machine::stays));
        let issuer = choose(members)?;
        match random_range(0..10) {
            0..3 => {
                let candidates = run.with_standing(Standing::Admitted).into_iter();
                let target = choose(candidates.filter(|other| self.may_evict(*other, issuer)))?;
                run.evict(target, issuer);
            }
            3..5 => {
                let target = choose(run.all().filter(|other| may_join(*other, issuer)))?;
                run.join(target, issuer);
            }
            5..7 if run.setup.is_sealed => run.lock_cluster(issuer),
            7 if run.setup.is_sealed => run.unlock(issuer),
            _ if !run.setup.is_private => return None,
            _ if random_bool(0.3) => run.add_client(issuer),
            _ => run.remove_client(random_range(VISITORS + 1..run.clients), issuer),
        }
        Some(())
    }

    /// An order is lost with the only machine that knows of it.
    fn may_evict(&self, target: usize, issuer: usize) -> bool {
        let has_only_copy = world::with(|world| {
            world.orders.iter().any(|given| {
                let mut others = given.heard_at.keys().filter(|other| **other != target);
                !others.any(|other| world.machines[*other].standing == Standing::Admitted)
            })
        });
        target != issuer && !self.core.contains(&target) && !has_only_copy
    }
}

/// A ticket lifts an eviction only if its issuer has heard of that.
fn may_join(target: usize, issuer: usize) -> bool {
    world::with(|world| {
        let machine = &world.machines[target];
        let is_known = world.orders.iter().any(|given| {
            given.order == Order::Evict(target) && given.heard_at.contains_key(&issuer)
        });
        machine.stays() && machine.is_outside() && (machine.standing == Standing::Spare || is_known)
    })
}
