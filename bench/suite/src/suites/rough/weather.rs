//! Applies a schedule to a rough network. An action that fails is reported and counted.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::Result;
use rustbalance_lab::rough::{FLOODED, Rough, RoughRelay, SLOW};

use super::Clock;
use super::schedule::{Change, Fault, Schedule, Target};
use super::subject::Subject;
use crate::threads::sleep_until;

/// CREATEs in 1,000 that relays refuse.
#[derive(Clone, Copy)]
struct Refusals {
    /// A guard of the services.
    guard: u32,
    vanguard: u32,
}

/// A relay calls itself overloaded from 0.5 %. The share of failed extends is assumed.
const USUAL: Refusals = Refusals { guard: 5, vanguard: 20 };
/// The refusals of [`Fault::BadDay`].
const BAD_DAY: Refusals = Refusals { guard: 50, vanguard: 60 };
/// The refusals of [`Fault::FullGuards`].
const FULL_GUARDS: Refusals = Refusals { guard: 500, ..USUAL };

/// A schedule under way.
pub(crate) struct Weather<'a> {
    rough: &'a Rough,
    /// The services, whose uplinks drop packets.
    subjects: &'a [Subject],
    schedule: &'a Schedule,
    clock: Clock,
    /// Actions that have failed; written by the threads of the steps and of the changes.
    failures: AtomicUsize,
}

impl<'a> Weather<'a> {
    /// Begins the faults that last for the whole run.
    pub(crate) fn begin(
        rough: &'a Rough,
        subjects: &'a [Subject],
        schedule: &'a Schedule,
        clock: Clock,
    ) -> Result<Weather<'a>> {
        let weather = Weather { rough, subjects, schedule, clock, failures: AtomicUsize::new(0) };
        weather.refuse(USUAL);
        schedule.slow.iter().for_each(|target| weather.relay(*target).slow(SLOW));
        rough.hsdir().freeze()?;
        Ok(weather)
    }

    /// Begins and ends each step at its time.
    pub(crate) fn take_steps(&self) {
        for step in &self.schedule.steps {
            for (at, is_on) in [(step.at, true), (step.end(), false)] {
                sleep_until(self.clock.at(at));
                let action = format!("{}: {}", if is_on { "begins" } else { "ends" }, step.name());
                self.report(at, &action, self.switch(step.fault, is_on));
            }
        }
    }

    /// Applies each change at its time.
    pub(crate) fn change_relays(&self) {
        for (at, change, target) in &self.schedule.changes {
            sleep_until(self.clock.at(*at));
            let relay = self.relay(*target);
            let result = match change {
                Change::Restart => relay.kill().and_then(|()| relay.revive()),
                Change::NewOnionKey => relay.rotate_onion_key(),
                Change::Death => relay.kill(),
                Change::Return => relay.revive(),
            };
            self.report(*at, &format!("{change:?} of {}", relay.nickname), result);
        }
    }

    /// Returns the number of actions that have failed.
    pub(crate) fn failures(&self) -> usize {
        self.failures.load(Ordering::Relaxed)
    }

    /// Begins or ends a fault.
    fn switch(&self, fault: Fault, is_on: bool) -> Result<()> {
        match fault {
            Fault::BadDay => self.refuse(if is_on { BAD_DAY } else { USUAL }),
            Fault::Overload(guard, vanguard) => {
                self.relay(guard).refuse(if is_on { 500 } else { USUAL.guard });
                self.relay(vanguard).cannot_extend(is_on);
            }
            Fault::SlowGuards(vanguard) => {
                self.delay_creates(is_on);
                self.switch(Fault::Frozen(vanguard), is_on)?;
            }
            Fault::FullGuards => {
                self.delay_creates(is_on);
                self.refuse(if is_on { FULL_GUARDS } else { USUAL });
            }
            Fault::Frozen(target) if is_on => self.relay(target).freeze()?,
            Fault::Frozen(target) => self.relay(target).thaw()?,
            Fault::Dropped => self.subjects.iter().for_each(|one| one.machine.drop_packets(is_on)),
        }
        Ok(())
    }

    /// Sets the refusals of the services' relays. No relay on a client's path refuses: a client
    /// process would add up the failures of all its users, and shun each point for two minutes.
    fn refuse(&self, refusals: Refusals) {
        self.rough.all_guards().for_each(|guard| guard.refuse(refusals.guard));
        let vanguards = self.rough.vanguards(2).iter().chain(self.rough.vanguards(3));
        vanguards.for_each(|vanguard| vanguard.refuse(refusals.vanguard));
    }

    /// Begins or ends the delay of CREATEs at the services' guards.
    fn delay_creates(&self, is_on: bool) {
        let delay = if is_on { FLOODED } else { Duration::ZERO };
        self.rough.all_guards().for_each(|guard| guard.delay_creates(delay));
    }

    /// Returns a target's relay.
    fn relay(&self, target: Target) -> &RoughRelay {
        let second_hops = self.rough.vanguards(2);
        match target {
            Target::Guard(index) => &self.rough.guards()[index],
            Target::Vanguard(index) if index < second_hops.len() => &second_hops[index],
            Target::Vanguard(index) => &self.rough.vanguards(3)[index - second_hops.len()],
        }
    }

    /// Prints an action, and counts it if it has failed.
    fn report(&self, at: u64, action: &str, result: Result<()>) {
        eprintln!("{at:>6} s: {action}");
        if let Err(error) = result {
            eprintln!("{at:>6} s: that has failed: {error:#}");
            self.failures.fetch_add(1, Ordering::Relaxed);
        }
    }
}
