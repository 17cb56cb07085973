//! An attacker who saves solutions, and spends them in pulses. The attacker always has the latest
//! descriptor, and can time a pulse by the effort in it.

use std::fmt;

use super::{CORE_EFFORT, FLOOD_RATE, Flood, STEPS_PER_SECOND};
use crate::limits::{POW_EFFORT_MAX, POW_SEED_SECONDS};

/// A series of equal pulses. Times are in steps.
#[derive(Clone, Copy)]
pub(super) struct Pulses {
    /// A pulse begins only while the descriptor suggests at most this effort.
    pub(super) suggested_max: u32,
    /// The time for which that must have been so before the first pulse.
    pub(super) delay: u64,
    pub(super) period: u64,
    pub(super) length: u64,
    /// Introductions a second.
    pub(super) rate: u64,
    /// Each introduction claims `effort`, and `percent` of the suggested effort on top.
    pub(super) effort: u32,
    pub(super) percent: u32,
    /// Without solutions the pulses are free.
    pub(super) is_solved: bool,
}

impl Pulses {
    /// An unpaid flood without a pause.
    pub(super) const STEADY: Pulses = Pulses {
        suggested_max: POW_EFFORT_MAX,
        delay: 0,
        period: 1,
        length: 1,
        rate: FLOOD_RATE,
        effort: 0,
        percent: 0,
        is_solved: false,
    };
}

/// Prints the series on one line, so that a load which a search has found can be kept as a test.
impl fmt::Debug for Pulses {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Pulses { suggested_max, delay, period, length, rate, effort, percent, is_solved } =
            self;
        let kind = if *is_solved { "solved" } else { "forged" };
        write!(
            formatter,
            "{rate}/s {kind} at {effort} + {percent} % for {length} of {period} steps, from \
             {delay} steps at or below {suggested_max}"
        )
    }
}

/// A series of pulses, and the steps at which its next pulse begins and its last one ends.
struct RunningPulses {
    pulses: Pulses,
    next_begins: Option<u64>,
    ends: u64,
}

impl RunningPulses {
    fn is_on(&mut self, step: u64, suggested: u32) -> bool {
        if suggested > self.pulses.suggested_max {
            self.next_begins = None;
        } else if step >= *self.next_begins.get_or_insert(step + self.pulses.delay) {
            self.next_begins = Some(step + self.pulses.period);
            self.ends = step + self.pulses.length;
        }
        step < self.ends
    }
}

pub(super) struct SavingAttacker {
    cores: u64,
    series: Vec<RunningPulses>,
    /// The unspent work for the last seed and for the current one, in effort. The attacker need not
    /// choose a solution's effort before spending it, which favours the attacker.
    saved: [u64; 2],
}

impl SavingAttacker {
    pub(super) fn new(cores: u64, load: &[Pulses]) -> SavingAttacker {
        let running =
            |pulses: &Pulses| RunningPulses { pulses: *pulses, next_begins: None, ends: 0 };
        SavingAttacker { cores, series: load.iter().map(running).collect(), saved: [0; 2] }
    }

    /// Returns the introductions of this `step` of the attack. The seed is `seed_steps` old.
    pub(super) fn step(&mut self, step: u64, seed_steps: u64, suggested: u32) -> Vec<Flood> {
        if seed_steps.is_multiple_of(POW_SEED_SECONDS * STEPS_PER_SECOND) {
            self.saved = [self.saved[1], 0];
        }
        self.saved[1] += self.cores * CORE_EFFORT / STEPS_PER_SECOND;
        let mut floods = Vec::new();
        for series in &mut self.series {
            if !series.is_on(step, suggested) {
                continue;
            }
            let Pulses { rate, effort, percent, is_solved, .. } = series.pulses;
            let effort = (effort + suggested * percent / 100).min(POW_EFFORT_MAX);
            let cost = if is_solved { u64::from(effort) } else { 0 };
            // Over the steps of a second, these add up to the rate.
            let wanted = (rate + step % STEPS_PER_SECOND) / STEPS_PER_SECOND;
            let [older, newer] = self.saved;
            let count = (older + newer).checked_div(cost).map_or(wanted, |most| most.min(wanted));
            let spent = count * cost;
            self.saved = [older.saturating_sub(spent), newer - spent.saturating_sub(older)];
            floods.push(Flood(count * STEPS_PER_SECOND, effort, is_solved));
        }
        floods
    }
}
