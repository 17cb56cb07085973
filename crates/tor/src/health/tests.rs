//! Seeded schedules of trouble, played against the record: two guards, four and six vanguards, and
//! clients at a fixed rate. Paths are chosen by the record's ranks, as the planner chooses them.

mod steering;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rustbalance_link::first_hop::FirstHop;
use rustbalance_link::half_open::SecondLink;
use rustbalance_types::clock;
use tor_llcrypto::pk::ed25519::Ed25519Identity;

use super::guards::GuardLink;
use super::queues::{FirstWaits, GuardQueues};
use super::record::RelayHealth;
use super::verdict::{HopPosition, RelayVerdict};
use crate::create_limit;
use crate::limits::{self, health};

/// The relays of each layer, by number.
const LAYERS: [&[u8]; 3] = [&[0, 1], &[10, 11, 12, 13], &[20, 21, 22, 23, 24, 25]];
const STEP_MS: u64 = 125;
/// With the public network's `nf_ito_high`.
const QUIET_MAX: Duration = Duration::from_millis(9_500 * health::QUIET_PADDING_TIMEOUTS as u64);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Trouble {
    /// A guard refuses this share of CREATEs.
    Refuses(f64),
    Slow,
    CannotExtend,
    Frozen,
}

/// An outcome that the record learns when its time has come.
enum Outcome {
    Built(Duration, bool),
    Failed(usize),
}

struct World {
    rng: StdRng,
    now: Instant,
    health: RelayHealth,
    links: [GuardLink; 2],
    troubles: BTreeMap<u8, Trouble>,
    pending: Vec<(Instant, [Ed25519Identity; 3], Outcome)>,
    /// The CREATEs that have gone to each guard.
    creates: [u64; 2],
    next_turn_at: Instant,
}

/// What became of the clients of some seconds.
#[derive(Debug, Default)]
struct Tally {
    clients: u64,
    /// Clients that got no turn, or no stem in five attempts.
    lost: u64,
    /// The clients that got no turn.
    throttled: u64,
    /// Clients whose first stem led through a relay that is slow or builds nothing.
    harmed: u64,
}

fn id(relay: u8) -> Ed25519Identity {
    [relay; 32].into()
}

/// Runs `test` in a world that has seen a quiet minute, for each of some seeds.
fn each_seed(test: impl Fn(&mut World)) {
    let first: u64 =
        std::env::var("RUSTBALANCE_TEST_SEED").map_or(0, |seed| seed.parse().unwrap_or(0));
    for seed in first..first + 12 {
        println!("seed {seed}");
        let now = clock::now();
        let hop =
            |guard| FirstHop { relay: Some([guard; 32]), is_guard: true, ..FirstHop::default() };
        let mut world = World {
            rng: StdRng::seed_from_u64(seed),
            now,
            health: RelayHealth::new(2, [seed as u8; 32]),
            links: [0, 1].map(|guard| GuardLink {
                hop: hop(guard),
                second_link: None,
                is_congested: false,
                sent_bytes: 0,
            }),
            troubles: BTreeMap::new(),
            pending: Vec::new(),
            creates: [0; 2],
            next_turn_at: now,
        };
        world.run(60, true);
        test(&mut world);
    }
}

impl World {
    /// Lets time pass, with eight clients a second or with none.
    fn run(&mut self, seconds: u64, has_clients: bool) -> Tally {
        let mut tally = Tally::default();
        self.creates = [0; 2];
        for step in 0..seconds * 1000 / STEP_MS {
            self.now += Duration::from_millis(STEP_MS);
            let now = self.now;
            for (_, path, outcome) in self.pending.extract_if(.., |(at, ..)| *at <= now) {
                match outcome {
                    Outcome::Built(time, is_trial) => {
                        self.health.hops.note_built(&path, time, is_trial, now);
                    }
                    Outcome::Failed(hop) => self.health.note_failed(&path, hop, now),
                }
            }
            if step % (health::POLL_MS / STEP_MS) == 0 {
                self.poll(has_clients);
            }
            if has_clients {
                self.serve_client(&mut tally);
            }
        }
        tally
    }

    fn poll(&mut self, has_clients: bool) {
        for (link, guard) in self.links.iter_mut().zip(0..) {
            if self.troubles.get(&guard) != Some(&Trouble::Frozen) {
                link.hop.heard_at = Some(self.now);
                link.hop.silent_since = None;
            }
        }
        self.health.note_links(&self.links, self.now);
        while let Some(trial @ (hop, relay)) =
            self.health.take_trial(QUIET_MAX, has_clients, self.now)
        {
            assert!(LAYERS[hop].contains(&relay.as_bytes()[0]), "no relay is added");
            if self.take_turn() {
                let path = self.choose(Some(trial));
                self.build(path, true);
            }
        }
    }

    fn take_turn(&mut self) -> bool {
        let Some(pace) = self.health.guards.pace(true, self.now) else { return true };
        let is_due = self.next_turn_at <= self.now;
        if is_due {
            self.next_turn_at = self.now + pace.interval;
        }
        is_due
    }

    fn serve_client(&mut self, tally: &mut Tally) {
        tally.clients += 1;
        for attempt in 0..5 {
            if !self.take_turn() {
                tally.throttled += 1;
                break;
            }
            let path = self.choose(None);
            let is_harmful =
                |relay| !matches!(self.troubles.get(relay), None | Some(Trouble::Refuses(_)));
            tally.harmed += u64::from(attempt == 0 && path.iter().any(is_harmful));
            if self.build(path, false) {
                return;
            }
        }
        tally.lost += 1;
    }

    fn choose(&mut self, trial: Option<HopPosition>) -> [u8; 3] {
        self.health.guards.note_drawn_from(vec![id(0), id(1)]);
        let verdicts = self.health.verdicts(self.now);
        [0, 1, 2].map(|hop| {
            let mut layer = LAYERS[hop].to_vec();
            layer.shuffle(&mut self.rng);
            let rank =
                |relay: &u8| (trial != Some((hop, id(*relay))), verdicts.rank((hop, id(*relay))));
            layer.into_iter().min_by_key(rank).expect("no layer is empty")
        })
    }

    /// Starts a build, and returns whether it will succeed. Every extension fails in 2 % of builds.
    fn build(&mut self, relays: [u8; 3], is_trial: bool) -> bool {
        let mut time = Duration::from_millis(self.rng.random_range(700..1300));
        let path = relays.map(id);
        let troubles = relays.map(|relay| self.troubles.get(&relay).copied());
        if !self.health.guards.take_circuit(&path[0], self.now) {
            return false;
        }
        self.creates[usize::from(relays[0])] += 1;
        let link = &mut self.links[usize::from(relays[0])].hop;
        match troubles[0] {
            Some(Trouble::Frozen) => link.silent_since = link.silent_since.or(Some(self.now)),
            Some(Trouble::Refuses(share)) if self.rng.random_bool(share) => {
                link.refused_in_a_row += 1;
                link.refused_at = Some(self.now);
                self.health.note_links(&self.links, self.now);
                return false;
            }
            _ => {
                link.refused_in_a_row = 0;
                link.created_at = Some(self.now);
                self.health.note_links(&self.links, self.now);
            }
        }
        time *= 1 + 2 * u32::from(troubles.contains(&Some(Trouble::Slow)));
        let is_silent = |hop: usize| {
            troubles.get(hop) == Some(&Some(Trouble::Frozen))
                || hop > 0 && troubles[hop - 1] == Some(Trouble::CannotExtend)
        };
        let failed = (0..4).find(|hop| is_silent(*hop) || *hop > 0 && self.rng.random_bool(0.02));
        if failed.is_some_and(is_silent) {
            time = Duration::from_millis(health::HOP_MS_MAX);
        }
        let outcome = failed.map_or(Outcome::Built(time, is_trial), Outcome::Failed);
        self.pending.push((self.now + time, path, outcome));
        failed.is_none()
    }

    fn verdict(&self, hop: usize, relay: u8) -> RelayVerdict {
        self.health.verdicts(self.now).of((hop, id(relay)))
    }

    fn queues(&mut self, guard: u8) -> &mut GuardQueues {
        self.health.guards.queues_mut(&id(guard)).expect("the guard has a link")
    }

    fn should_point_leave(&self, relays: [u8; 3]) -> bool {
        self.health.verdicts(self.now).has_lasting_harm(&relays.map(id))
    }
}

#[test]
fn guards_that_refuse_a_share_cost_no_client() {
    for shares in [[0.05, 0.05], [0.5, 0.05]] {
        each_seed(|world| {
            world.troubles.extend([0, 1].into_iter().zip(shares.map(Trouble::Refuses)));
            let tally = world.run(300, true);
            assert!(100 * tally.lost <= tally.clients, "{shares:?}: {tally:?}");
            assert!(!world.health.guards.are_refusing(world.now));
        });
    }
}

#[test]
fn guards_that_refuse_at_random_hold_no_client_back() {
    for share in [0.3, 0.5, 0.6] {
        each_seed(|world| {
            world.troubles.extend([0, 1].map(|guard| (guard, Trouble::Refuses(share))));
            let tally = world.run(600, true);
            assert_eq!(tally.throttled, 0, "{share}: {tally:?}");
        });
    }
}

#[test]
fn guards_that_begin_to_refuse_all_get_few_circuits_and_soon_fewer_than_any_consensus_allows() {
    for has_clients in [true, false] {
        each_seed(|world| {
            world.troubles.extend([0, 1].map(|guard| (guard, Trouble::Refuses(1.0))));
            world.run(1, true);
            let first = world.creates;
            world.run(15, has_clients);
            for (first, later) in first.into_iter().zip(world.creates) {
                assert!(first + later < limits::GUARD_CREATES_BURST, "{first}, {later}");
            }
            assert!(world.health.guards.are_refusing(world.now));
            world.run(60, true);
            assert!(world.creates[0] + world.creates[1] <= 30, "{:?}", world.creates);
        });
    }
}

#[test]
fn a_guard_that_refuses_all_is_spared_and_returns_with_its_first_circuit() {
    each_seed(|world| {
        world.troubles.insert(0, Trouble::Refuses(1.0));
        let tally = world.run(120, true);
        assert!(world.creates[0] <= 60 && tally.lost <= 1, "{:?} {tally:?}", world.creates);
        assert!(!world.health.guards.are_refusing(world.now));
        world.troubles.insert(1, Trouble::Refuses(1.0));
        world.run(120, true);
        assert!(world.creates[0] + world.creates[1] <= 60, "{:?}", world.creates);
        assert!(world.health.guards.are_refusing(world.now));
        world.troubles.clear();
        world.run(2 + 2 * limits::REFUSED_PAUSE_MS_MAX / 1000, true);
        assert_eq!(world.run(60, true).lost, 0);
        assert!(world.creates.iter().all(|creates| *creates > 150), "{:?}", world.creates);
    });
}

#[test]
fn one_working_guard_is_enough_however_quiet_and_a_former_guard_is_not() {
    each_seed(|world| {
        world.troubles.insert(0, Trouble::Refuses(1.0));
        world.run(30, true);
        world.run(600, false);
        assert_eq!(world.verdict(0, 0), RelayVerdict::RefusingAll);
        let guards = &mut world.health.guards;
        assert!(!guards.are_refusing(world.now) && guards.pace(true, world.now).is_none());
        guards.note_drawn_from(vec![id(0), id(2)]);
        assert!(!guards.are_refusing(world.now), "guard 2 was not dialled yet");
        guards.note_drawn_from(vec![id(0)]);
        assert!(guards.are_refusing(world.now));
        guards.note_drawn_from(vec![id(0), id(1)]);
        assert_eq!(world.run(5, true).lost, 0);
    });
}

#[test]
fn a_frozen_guard_is_noticed_without_clients_and_keeps_its_link() {
    each_seed(|world| {
        world.run(30, false);
        world.troubles.insert(0, Trouble::Frozen);
        // That leaves the points eight of the 45 seconds in which service has to be back.
        world.run(37, false);
        assert!(world.should_point_leave([0, 10, 20]) && !world.should_point_leave([1, 10, 20]));
        assert!(!world.links[0].hop.is_silent(world.now + Duration::from_secs(50)));
        assert_eq!((world.run(30, true).harmed, world.creates[0]), (0, 0));
        world.troubles.clear();
        world.run(20, true);
        assert!(world.creates[0] > 40, "{:?}", world.creates);
    });
}

#[test]
fn few_clients_meet_a_troubled_vanguard_and_points_leave_it() {
    use Trouble::{CannotExtend, Frozen, Slow};
    for troubles in [[Slow, Slow], [CannotExtend, Slow], [Frozen, CannotExtend], [Slow, Frozen]] {
        each_seed(|world| {
            world.troubles.extend([10, 20].into_iter().zip(troubles));
            let tally = world.run(300, true);
            assert!(20 * tally.harmed < tally.clients, "{troubles:?}: {tally:?}");
            assert!(world.should_point_leave([0, 10, 21]) && world.should_point_leave([0, 11, 20]));
            world.troubles.clear();
            world.run(4 * health::TRIAL_MS_MAX / 1000, false);
            assert!(!world.should_point_leave([0, 10, 20]), "{troubles:?}");
        });
    }
}

#[test]
fn the_trials_of_a_slow_vanguard_have_no_period_and_end_while_there_is_no_client() {
    each_seed(|world| {
        world.troubles.insert(10, Trouble::Slow);
        world.run(120, true);
        let mut trials = Vec::new();
        for second in 0..3 * health::VERDICT_SECONDS_MAX {
            world.run(1, false);
            trials.extend((world.creates != [0; 2]).then_some(second));
        }
        let mut pauses = Vec::from_iter(trials.windows(2).map(|pair| pair[1] - pair[0]));
        pauses.sort_unstable();
        pauses.dedup();
        assert!(pauses.len() > 4, "{trials:?}");
        assert!(trials.last() < Some(&health::VERDICT_SECONDS_MAX), "{trials:?}");
    });
}

#[test]
fn on_a_healthy_network_no_point_moves_and_trials_are_few() {
    each_seed(|world| {
        let mut creates = 0;
        for _ in 0..300 {
            world.run(1, true);
            creates += world.creates[0] + world.creates[1];
            let verdicts = world.health.verdicts(world.now);
            assert!(verdicts.0.iter().all(|finding| !finding.is_lasting), "{verdicts:?}");
        }
        assert!(creates < 300 * 8 * 115 / 100, "{creates}");
    });
}

#[test]
fn an_attacker_who_slows_relays_excludes_one_of_a_layer_for_a_bounded_time() {
    each_seed(|world| {
        let mut passed_over_for = BTreeMap::new();
        let mut longest = 0;
        world.troubles.insert(10, Trouble::Slow);
        for second in 0..2 * health::VERDICT_SECONDS_MAX {
            if second > health::VERDICT_SECONDS_MAX + 60 && second % 30 == 0 {
                let relays = LAYERS.concat().into_iter().filter(|_| world.rng.random_bool(0.4));
                world.troubles = relays.map(|relay| (relay, Trouble::Slow)).collect();
            }
            world.run(1, true);
            for (hop, layer) in LAYERS.into_iter().enumerate() {
                let slow =
                    layer.iter().filter(|relay| world.verdict(hop, **relay) == RelayVerdict::Slow);
                assert!(slow.count() <= hop.min(1), "hop {hop}");
            }
            for relay in LAYERS[1] {
                let seconds = passed_over_for.entry(*relay).or_insert(0);
                *seconds =
                    (*seconds + 1) * u64::from(world.verdict(1, *relay) == RelayVerdict::Slow);
                longest = longest.max(*seconds);
            }
        }
        assert!((60..=health::VERDICT_SECONDS_MAX + 1).contains(&longest), "{longest}");
    });
}

#[test]
fn a_vanguard_that_answers_late_is_slow_and_fails_only_if_it_then_does_not_answer_at_all() {
    let mut health = RelayHealth::new(2, [0; 32]);
    let now = clock::now();
    // A good build before each time-out clears the guard.
    let time_out = |health: &mut RelayHealth, second| {
        for _ in 0..health::SLOW_BUILDS_MAX {
            health.hops.note_extended(&[id(0)]);
            health.note_timed_out(&[0, second, 20].map(id), 1, now);
        }
        health.verdicts(now).of((1, id(second)))
    };
    for (second, verdict) in [(10, RelayVerdict::Slow), (11, RelayVerdict::Suspected)] {
        assert_eq!(time_out(&mut health, second), RelayVerdict::Failing);
        health.hops.note_late_answer(&[0, second, 20].map(id), 1, now);
        assert_eq!(time_out(&mut health, second), verdict);
    }
    let path = [0, 11, 20].map(id);
    for _ in 0..health::FAILED_BUILDS_MAX {
        assert!(!health.note_timed_out(&path, 1, now), "the outcome is still open");
        health.note_failed(&path, 1, now);
    }
    assert_eq!(health.verdicts(now).of((1, id(11))), RelayVerdict::Failing);
    // One late answer of a relay without a verdict changes nothing.
    health.hops.note_late_answer(&[0, 12, 20].map(id), 1, now);
    assert_eq!(time_out(&mut health, 12), RelayVerdict::Failing);
}

#[test]
fn a_hop_that_a_client_has_named_counts_against_no_relay() {
    for (layers, stem) in [(0, &[0, 30, 31][..]), (1, &[0, 10, 30]), (2, &[0, 10, 20, 30])] {
        let stem: Vec<_> = stem.iter().copied().map(id).collect();
        let mut health = RelayHealth::new(layers, [0; 32]);
        let now = clock::now();
        assert!(health.hops.last_judged_hop() < stem.len());
        for _ in 0..100 {
            health.hops.note_overdue(&stem, stem.len(), now);
            health.note_failed(&stem, stem.len(), now);
        }
        assert_eq!(health.verdicts(now).0, []);
    }
}

#[test]
fn a_guard_that_may_count_two_links_never_has_an_empty_bucket() {
    let with_guards = |limit| [(limit, &[0][..]), (limit, &[0, 1])];
    for (limit, rationed) in create_limit::tests::examples().into_iter().flat_map(with_guards) {
        each_seed(|world| {
            let unused_since = world.now - Duration::from_secs(60);
            let until = world.now + Duration::from_secs(125);
            for guard in rationed {
                world.links[*guard].second_link = Some(SecondLink { unused_since, until });
            }
            // The ration begins before the consensus is known.
            world.health.note_links(&world.links, world.now);
            world.health.guards.create_limit = limit;
            world.health.note_links(&world.links, world.now);
            let mut bucket = limit.burst();
            let mut lost = 0;
            for _ in 0..124 {
                lost += world.run(1, true).lost;
                assert!(world.creates[0] < bucket, "the address is marked");
                bucket += limit.per_second();
                bucket = (bucket - world.creates[0]).min(limit.burst());
            }
            assert!(rationed.len() == 2 || lost <= 1, "{lost} beside a free guard");
            world.run(2, true);
            assert_eq!(world.health.guards.pace(false, world.now), None);
        });
    }
}

#[test]
fn a_congested_guard_is_passed_over_only_for_a_guard_in_use_that_works_and_has_room() {
    each_seed(|world| {
        let passed_over = |world: &mut World, congested: [bool; 2]| {
            for (link, is_congested) in world.links.iter_mut().zip(congested) {
                link.is_congested = is_congested;
            }
            world.health.note_links(&world.links, world.now);
            world.health.passed_over(world.now)
        };
        assert_eq!(passed_over(world, [false, false]), []);
        assert_eq!(passed_over(world, [true, true]), []);
        assert_eq!(world.health.late_after(world.now).as_secs(), 10);
        assert_eq!(passed_over(world, [true, false]), [id(0)]);
        assert!(world.health.late_after(world.now).as_secs() < 3);
        assert!(!world.should_point_leave([0, 10, 20]));
        world.health.guards.note_drawn_from(vec![id(0)]);
        assert_eq!(passed_over(world, [true, false]), [], "the other is a former guard");
        world.troubles.insert(1, Trouble::Frozen);
        world.run(10, true);
        assert_eq!(passed_over(world, [true, false]), []);
    });
}

#[test]
fn a_congested_link_ends_the_verdict_that_its_first_seconds_have_caused_and_no_older_one() {
    each_seed(|world| {
        let mut verdict_after = |seconds| {
            world.links[0].is_congested = false;
            world.troubles.insert(10, Trouble::Slow);
            while world.verdict(1, 10) != RelayVerdict::Slow {
                world.run(1, true);
            }
            world.run(seconds, true);
            world.links[0].is_congested = true;
            world.health.note_links(&world.links, world.now);
            world.verdict(1, 10)
        };
        assert!(verdict_after(2) <= RelayVerdict::Suspected);
        assert_eq!(verdict_after(20), RelayVerdict::Slow);
    });
}

#[test]
fn a_create_that_waits_passes_a_busy_guard_over_for_some_seconds_and_an_idle_one_not_at_all() {
    each_seed(|world| {
        let mut passed_over_for = |sent_bytes| {
            world.links[0].sent_bytes += sent_bytes;
            world.links[0].hop.asked_at = Some(world.now);
            world.now += Duration::from_secs(2);
            world.health.note_links(&world.links, world.now);
            world.links[0].hop.asked_at = None;
            let is_passed_over = |_: &u64| {
                world.now += Duration::from_secs(1);
                world.health.note_links(&world.links, world.now);
                world.health.passed_over(world.now) == [id(0)]
            };
            (0..60).take_while(is_passed_over).count()
        };
        assert_eq!([10_000, 100_000, 0].map(&mut passed_over_for), [0, 5, 0]);
    });
}

#[test]
fn a_late_created_excuses_the_delay_of_its_build_only_on_a_busy_link() {
    each_seed(|world| {
        let mut is_excused = |sent_bytes| {
            let started_at = world.now;
            world.links[0].sent_bytes += sent_bytes;
            world.health.note_links(&world.links, started_at);
            world.now += Duration::from_millis(1200);
            let now = world.now;
            world.queues(0).note_created(started_at, now);
            world.queues(0).was_congested(started_at)
        };
        assert_eq!([0, 100_000].map(&mut is_excused), [false, true]);
    });
}

#[test]
fn a_prompt_extension_shows_that_only_the_handshake_has_waited() {
    each_seed(|world| {
        let mut is_passed_over = |[create, extend]: [u64; 2]| {
            let [create, extend] = [create, extend].map(Duration::from_millis);
            let started_at = world.now + Duration::from_secs(20);
            world.links[0].sent_bytes += 100_000;
            world.health.note_links(&world.links, started_at);
            world.queues(0).note_created(started_at, started_at + create);
            let now = started_at + create + extend;
            world.queues(0).note_first_waits(FirstWaits { create, extend });
            world.now = now;
            world.health.note_links(&world.links, now);
            world.health.passed_over(now) == [id(0)]
        };
        assert!(is_passed_over([1700, 1900]));
        assert!(is_passed_over([4000, 1500]), "the queue drains, and is still long");
        assert!(!is_passed_over([1700, 400]));
        assert!(!is_passed_over([1700, 1900]), "a vanguard is slow");
        assert!(is_passed_over([3000, 1900]), "the link has a queue too");
        assert!((0..5).any(|_| is_passed_over([1700, 1900])), "no extension is prompt any more");
    });
}

#[test]
fn a_guard_is_not_silent_for_the_wait_of_its_handshakes() {
    each_seed(|world| {
        let now = world.now;
        let [create, extend] = [2300, 400].map(Duration::from_millis);
        world.queues(0).note_first_waits(FirstWaits { create, extend });
        world.links[0].hop.silent_since = Some(now);
        let verdicts = [2200, 4000].map(|ms| {
            world.health.note_links(&world.links, now + Duration::from_millis(ms));
            world.verdict(0, 0) == RelayVerdict::Silent
        });
        assert_eq!(verdicts, [false, true]);
    });
}
