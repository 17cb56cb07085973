//! Chooses the instance, and so the core, that serves a client. `dispatch` calls it for each
//! client.
//!
//! A client's *home* is the instance on the [home core](rustbalance_link::guard_homes) of the link
//! which the client's circuit will use. There the cells usually stay on one core, and no second
//! core has to wake up. A core is *free* while it has CPU time and room to spare. The first of
//! these serves the client:
//!
//! 1. the home, if it is free and has a stem ready;
//! 2. any free core with a stem ready, which saves the client a whole build;
//! 3. the home, if it is free;
//! 4. the least loaded of the home and two random instances. A core that owns links to guards works
//!    for the other cores' clients too, so its load weighs more.
//!
//! Two rules apply to a process with several Tor stacks. Once the home has some circuits, the least
//! loaded instance of its stack takes its place, so that later downloads use all cores. And if the
//! relays are weighted, the client's stack is drawn by weight, and the list above has only that
//! stack's instances. Neither ready stems nor load then change the shares of the guards.

use std::sync::Arc;

use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

use crate::instance_table::LocalInstance;
use crate::limits;

/// The facts about the cores on which the choice depends. The two functions take a core's number.
pub(super) struct CoreFacts<Busy, Share> {
    /// The most circuits that an instance builds at a time.
    pub(super) building_max: usize,
    /// Whether the clients' circuits lead through guards, and so begin as stems.
    pub(super) has_guards: bool,
    /// The number of Tor stacks; core `n` belongs to the stack `n` modulo this.
    pub(super) stacks: u16,
    /// Returns whether a core is short of CPU time.
    pub(super) is_busy: Busy,
    /// Returns a core's part of the links to guards, from 0 to 1.
    pub(super) guard_link_share: Share,
}

/// Returns the instance that runs on `core`. Its index in `locals` is usually the core's number; it
/// differs if instances were removed at run time.
pub(super) fn on_core(locals: &[Arc<LocalInstance>], core: u16) -> Option<&Arc<LocalInstance>> {
    let likely = locals.get(usize::from(core));
    likely.into_iter().chain(locals).find(|local| local.entry.core == core)
}

impl<Busy: Fn(u16) -> bool, Share: Fn(u16) -> f64> CoreFacts<Busy, Share> {
    /// Returns the instance for a client, or `None` if the candidates are full, drain or lack
    /// guards. One of that instance's ready stems then counts as taken. The client stays in the
    /// `weighted_stack`, if one is given, unless that stack cannot take it.
    pub(super) fn choose<'a>(
        &self,
        locals: &'a [Arc<LocalInstance>],
        home: Option<&'a Arc<LocalInstance>>,
        weighted_stack: Option<u16>,
    ) -> Option<&'a Arc<LocalInstance>> {
        let of_stack = |stack| {
            Vec::from_iter(locals.iter().filter(|local| local.entry.core % self.stacks == stack))
        };
        let home = match home {
            Some(home) if self.stacks > 1 && home.load() >= limits::HOME_CIRCUITS_OF_STACKS_MAX => {
                let others = of_stack(home.entry.core % self.stacks);
                let count = others.len() * usize::from(self.stacks);
                self.least_loaded(others.into_iter(), count).or(Some(home))
            }
            home => home,
        };
        let chosen = weighted_stack
            .map(of_stack)
            .and_then(|of_stack| self.choose_among(&of_stack, |local| *local, home, locals.len()))
            .or_else(|| self.choose_among(locals, |local| local, home, locals.len()));
        chosen.inspect(|local| local.entry.claim_stem())
    }

    /// Applies the module's list to the instances of `candidates`. The process has `count`
    /// instances.
    fn choose_among<'a, 'b, Candidate>(
        &self,
        candidates: &'b [Candidate],
        instance: impl Fn(&'b Candidate) -> &'a Arc<LocalInstance>,
        home: Option<&'a Arc<LocalInstance>>,
        count: usize,
    ) -> Option<&'a Arc<LocalInstance>> {
        let free_home = home.filter(|home| self.is_free(home));
        let free_with_stem = || {
            if !self.has_guards || candidates.is_empty() {
                return None;
            }
            let first = rand::rng().random_range(0..candidates.len());
            let mut in_turn = candidates[first..].iter().chain(&candidates[..first]).map(&instance);
            in_turn.find(|local| local.entry.has_ready_stem() && self.is_free(local))
        };
        free_home
            .filter(|home| !self.has_guards || home.entry.has_ready_stem())
            .or_else(free_with_stem)
            .or(free_home)
            .or_else(|| {
                let drawn = candidates.sample(&mut rand::rng(), 2).map(&instance);
                self.least_loaded(home.into_iter().chain(drawn), count)
            })
    }

    /// Returns the least loaded of `candidates`. The process has `count` instances.
    fn least_loaded<'a>(
        &self,
        candidates: impl Iterator<Item = &'a Arc<LocalInstance>>,
        count: usize,
    ) -> Option<&'a Arc<LocalInstance>> {
        let weighted = candidates.filter(|local| takes_clients(local)).map(|local| {
            let share =
                if self.has_guards { (self.guard_link_share)(local.entry.core) } else { 0.0 };
            // The part of this core's capacity that is left after the work for its links. Dividing
            // by that part makes a core with many links look more loaded.
            let capacity_left = 1.0 - limits::LINK_WORK_SHARE * share * count as f64;
            (local, (local.load() + 1) as f64 / capacity_left.max(f64::EPSILON))
        });
        weighted.min_by(|(_, load), (_, other)| load.total_cmp(other)).map(|(local, _)| local)
    }

    /// Whether an instance has CPU time to spare, and uses only a small part of its limits on
    /// circuits being built and circuits open.
    ///
    /// A core keeps most of these limits for the clients that it already has, so it stops being
    /// preferred long before it is full.
    fn is_free(&self, local: &LocalInstance) -> bool {
        let building = local.rendezvous_waiting() + local.counters.rendezvous_building() as usize;
        takes_clients(local)
            && !(self.is_busy)(local.entry.core)
            && building * limits::HOME_SHARE_DIVISOR < self.building_max
            && local.load() * (limits::HOME_SHARE_DIVISOR as u64) < local.circuits.circuits_max()
    }
}

fn takes_clients(local: &LocalInstance) -> bool {
    local.has_room() && !local.is_last_resort()
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use super::{CoreFacts, on_core};
    use crate::limits::{HOME_SHARE_DIVISOR, RENDEZVOUS_OPEN_MAX};
    use crate::service::tests::service;

    /// Instances whose clients all have their link on core 2.
    #[derive(Clone, Copy, Default)]
    struct Case {
        /// Each instance's ready stems; their number is that of the instances.
        stems: &'static [usize],
        is_building: bool,
        is_busy: bool,
        /// Whether cores 2 and 3 own the links to the guards. Otherwise no core does.
        has_guard_links: bool,
    }

    const FOUR: Case =
        Case { stems: &[0; 4], is_building: false, is_busy: false, has_guard_links: false };

    impl Case {
        /// Returns how many of `clients` each instance gets.
        fn shares(self, clients: u64) -> Vec<u64> {
            let locals = service(self.stems.len()).table.local_instances();
            for (local, stems) in locals.iter().zip(self.stems) {
                local.entry.ready_stems.store(*stems, Ordering::Relaxed);
            }
            let has_link = |core| self.has_guard_links && matches!(core, 2 | 3);
            let facts = CoreFacts {
                building_max: 400,
                has_guards: true,
                stacks: 1,
                is_busy: |_| self.is_busy,
                guard_link_share: |core| if has_link(core) { 0.5 } else { 0.0 },
            };
            let serve = |_| {
                let chosen = facts.choose(&locals, on_core(&locals, 2), None);
                let counters = &chosen.expect("all instances have room").counters;
                (
                    counters.open_rendezvous(),
                    self.is_building.then(|| counters.building_rendezvous()),
                )
            };
            let _open: Vec<_> = (0..clients).map(serve).collect();
            locals.iter().map(|local| local.load()).collect()
        }
    }

    #[test]
    fn an_instance_without_guards_gets_a_client_only_if_no_other_has_guards() {
        let service = service(4);
        let mut clients = crate::service::tests::Clients::new();
        let locals = service.table.local_instances();
        locals[..3].iter().for_each(|local| local.set_lacks_guards(true));
        locals[0].entry.ready_stems.store(20, Ordering::Relaxed);
        let mut dispatch = || service.dispatcher.dispatch(0, clients.next()).ok();
        assert!((0..20).all(|_| dispatch() == Some(3)));
        locals[3].set_lacks_guards(true);
        assert!(dispatch().is_some());
    }

    #[test]
    fn the_core_of_the_link_serves_until_it_lacks_time_or_room_and_then_all_share() {
        assert_eq!(FOUR.shares(800), [0, 0, 800, 0]);
        for case in [Case { is_busy: true, ..FOUR }, Case { is_building: true, ..FOUR }] {
            let shared = case.shares(800);
            assert!(shared.iter().all(|share| (180..=220).contains(share)), "{shared:?}");
        }
        let kept = RENDEZVOUS_OPEN_MAX / HOME_SHARE_DIVISOR as u64;
        assert_eq!(FOUR.shares(2 * kept)[2], kept);
    }

    #[test]
    fn a_burst_takes_the_stems_of_its_home_then_all_others_and_then_stays_home() {
        let case = Case { stems: &[2, 0, 3, 5], ..FOUR };
        assert_eq!(case.shares(3), [0, 0, 3, 0]);
        assert_eq!(case.shares(10), [2, 0, 3, 5]);
        assert_eq!(case.shares(24), [2, 0, 17, 5]);
    }

    /// Returns the clients of each of 16 instances in four stacks, whose links are on the first
    /// eight cores. The last instance has so many `stems` ready. `draw` returns a client's home,
    /// and its stack if the relays are weighted.
    fn shares_of_four_stacks(stems: usize, draw: impl Fn(u16) -> (u16, Option<u16>)) -> Vec<u64> {
        let locals = service(16).table.local_instances();
        locals[15].entry.ready_stems.store(stems, Ordering::Relaxed);
        let facts = CoreFacts {
            building_max: 400,
            has_guards: true,
            stacks: 4,
            is_busy: |_| false,
            guard_link_share: |core| if core < 8 { 0.125 } else { 0.0 },
        };
        let serve = |client| {
            let (home, stack) = draw(client);
            let chosen = facts.choose(&locals, on_core(&locals, home), stack);
            chosen.expect("all instances have room").counters.open_rendezvous()
        };
        let _open = Vec::from_iter((0..1600).map(serve));
        locals.iter().map(|local| local.load()).collect()
    }

    #[test]
    fn with_several_stacks_clients_that_come_at_rest_reach_every_core() {
        let shares = shares_of_four_stacks(0, |client| (client % 8, None));
        assert!(shares[..8].iter().all(|share| (60..100).contains(share)), "{shares:?}");
        assert!(shares[8..].iter().all(|share| (100..140).contains(share)), "{shares:?}");
    }

    #[test]
    fn a_client_stays_in_the_stack_that_was_drawn_although_another_has_stems_ready() {
        let shares = shares_of_four_stacks(1600, |client| (client % 2, Some(client % 2)));
        let of_stack = |stack: usize| shares.iter().skip(stack).step_by(4).sum::<u64>();
        assert_eq!([0, 1, 2, 3].map(of_stack), [800, 800, 0, 0]);
    }

    #[test]
    fn the_more_cores_a_link_works_for_the_fewer_clients_its_core_takes() {
        let case = Case { is_busy: true, has_guard_links: true, ..FOUR };
        let four = case.shares(1000);
        assert!((190..=210).contains(&four[2]) && four[0] > 280, "{four:?}");
        let sixteen = Case { stems: &[0; 16], ..case }.shares(2800);
        assert!(sixteen[2] + sixteen[3] < 60 && sixteen[0] > 170, "{sixteen:?}");
    }
}
