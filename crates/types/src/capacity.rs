//! What typical guards and vanguards carry for a configuration, how many guards see the machine for
//! that, and which keys reach a higher rate. The configuration's check, `doctor` and the status use
//! it.
//!
//! Stacks with different source addresses share one guard set. With `[turbo] bandwidth_mbit` the
//! relays are *weighted*: small ones get fewer clients. docs/reference/capacity.md has the model of
//! the rates.

/// The guards of a set that are in use (`guard-n-primary-guards-to-use` on the public network).
const GUARDS_PER_SET: u32 = 2;

/// The highest `bandwidth_mbit` that chooses the number of stacks by itself.
pub const AUTOMATIC_MBIT_MAX: u32 = 1200;

/// The median Mbit/s at which the first guard or vanguard is full, rounded down.
struct TypicalRate {
    guard_sets: u16,
    even_mbit: u32,
    weighted_mbit: u32,
}

const TYPICAL_RATES: [TypicalRate; 6] = [
    TypicalRate { guard_sets: 1, even_mbit: 195, weighted_mbit: 400 },
    TypicalRate { guard_sets: 2, even_mbit: 240, weighted_mbit: 700 },
    TypicalRate { guard_sets: 4, even_mbit: 290, weighted_mbit: AUTOMATIC_MBIT_MAX },
    TypicalRate { guard_sets: 6, even_mbit: 330, weighted_mbit: 1600 },
    TypicalRate { guard_sets: 8, even_mbit: 350, weighted_mbit: 1900 },
    TypicalRate { guard_sets: 16, even_mbit: 440, weighted_mbit: 2700 },
];

/// The ways to a rate that no number of guard sets carries.
pub const BEYOND_GUARDS: &str = "a cluster of several machines, or [single_onion] if the location \
                                 may be public";

/// How a process uses guards and vanguards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CapacityPlan {
    /// The instances in the process.
    pub instances: u16,
    /// Its stacks, at least one.
    pub stacks: u16,
    /// The source addresses of the stacks, at least one.
    pub sources: u16,
    /// Whether small relays get fewer clients.
    pub is_weighted: bool,
    /// Whether the configuration has the key `stacks`, which wins over `bandwidth_mbit`.
    pub has_explicit_stacks: bool,
}

/// Returns the guard sets with which weighted relays carry `mbit`; `None` if no number does.
pub fn guard_sets_for(mbit: u32) -> Option<u16> {
    TYPICAL_RATES.iter().find(|rate| rate.weighted_mbit >= mbit).map(|rate| rate.guard_sets)
}

impl CapacityPlan {
    /// Returns the number of guard sets.
    pub fn guard_sets(self) -> u16 {
        self.stacks.div_ceil(self.sources)
    }

    /// Returns the Mbit/s that typical relays carry. Between two rows of the table, that is the
    /// lower row's rate.
    pub fn typical_mbit(self) -> u32 {
        let row = TYPICAL_RATES.iter().rfind(|rate| rate.guard_sets <= self.guard_sets());
        let row = row.unwrap_or(&TYPICAL_RATES[0]);
        if self.is_weighted { row.weighted_mbit } else { row.even_mbit }
    }

    /// Says how many guards see the machine, beside the guards of tor daemons.
    pub fn price(self) -> String {
        let sets = self.guard_sets();
        let guards = |daemons: u16| GUARDS_PER_SET * u32::from(daemons);
        let daemons =
            if sets == 1 { "one tor daemon".to_owned() } else { format!("{sets} tor daemons") };
        let mut text =
            format!("{} guards see this machine's address, as with {daemons}", guards(sets));
        if self.instances > sets {
            let instances = self.instances;
            text.push_str(&format!(
                " (a daemon for each of the {instances} instances would have {})",
                guards(instances)
            ));
        }
        text
    }

    /// Returns the keys of `[turbo]` with which typical relays carry `mbit`, and the plan that
    /// results; `None` if no keys do.
    pub fn keys_for(self, mbit: u32) -> Option<(String, CapacityPlan)> {
        let sets = guard_sets_for(mbit)?;
        let stacks =
            if sets > self.guard_sets() { sets.saturating_mul(self.sources) } else { self.stacks };
        let has_explicit_stacks =
            self.has_explicit_stacks || stacks != sets || mbit > AUTOMATIC_MBIT_MAX;
        let mut keys = format!("bandwidth_mbit = {mbit}");
        if has_explicit_stacks {
            keys.push_str(&format!(", stacks = {stacks}"));
        }
        if self.instances < stacks {
            keys.push_str(&format!(", instances = {stacks}"));
        }
        let instances = self.instances.max(stacks);
        let plan =
            CapacityPlan { instances, stacks, is_weighted: true, has_explicit_stacks, ..self };
        Some((keys, plan))
    }

    /// Returns the next rate that other keys reach, with as few further guards as possible.
    pub fn next_mbit(self) -> Option<u32> {
        let next = if self.is_weighted {
            TYPICAL_RATES.iter().find(|rate| rate.guard_sets > self.guard_sets())
        } else {
            TYPICAL_RATES.iter().rfind(|rate| rate.guard_sets <= self.guard_sets())
        };
        next.map(|rate| rate.weighted_mbit)
    }
}

#[cfg(test)]
mod tests {
    use super::{CapacityPlan, TYPICAL_RATES};

    const DEFAULT: CapacityPlan = CapacityPlan {
        instances: 16,
        stacks: 1,
        sources: 1,
        is_weighted: false,
        has_explicit_stacks: false,
    };

    #[test]
    fn each_next_step_carries_more_and_the_first_adds_no_guard() {
        let mut plan = CapacityPlan { instances: 2, ..DEFAULT };
        let mut steps = Vec::new();
        while let Some((keys, next)) = plan.next_mbit().and_then(|mbit| plan.keys_for(mbit)) {
            assert!(next.typical_mbit() > plan.typical_mbit(), "{keys}");
            steps.push((keys, next.guard_sets()));
            plan = next;
        }
        let expected = [
            ("bandwidth_mbit = 400", 1),
            ("bandwidth_mbit = 700", 2),
            ("bandwidth_mbit = 1200, instances = 4", 4),
            ("bandwidth_mbit = 1600, stacks = 6, instances = 6", 6),
        ];
        assert_eq!(steps[..4], expected.map(|(keys, sets)| (keys.to_owned(), sets)));
        assert_eq!(steps.len(), TYPICAL_RATES.len());
    }

    #[test]
    fn stacks_that_share_their_guards_carry_what_one_stack_does() {
        let shared = CapacityPlan { stacks: 4, sources: 4, is_weighted: true, ..DEFAULT };
        assert_eq!(shared.typical_mbit(), 400);
        let (keys, plan) = shared.keys_for(700).expect("two sets carry that");
        assert_eq!((&*keys, plan.guard_sets()), ("bandwidth_mbit = 700, stacks = 8", 2));
    }

    #[test]
    fn the_price_compares_with_as_many_daemons_as_stacks_and_as_instances() {
        assert_eq!(
            CapacityPlan { stacks: 4, ..DEFAULT }.price(),
            "8 guards see this machine's address, as with 4 tor daemons (a daemon for each of the \
             16 instances would have 32)"
        );
    }

    #[test]
    fn the_manual_has_these_rates() {
        let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/capacity.md");
        let page = std::fs::read_to_string(page).expect("the manual is in the repository");
        let page = page.replace(',', "");
        for rate in TYPICAL_RATES {
            let sets = rate.guard_sets;
            let row =
                format!("| {sets} | {} | {} | {} |", 2 * sets, rate.even_mbit, rate.weighted_mbit);
            assert!(page.contains(&row), "{row}");
        }
    }
}
