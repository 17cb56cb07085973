//! Drives [`ServingState`] with lists of faults, checked once a second.

use std::time::{Duration, Instant, SystemTime};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rustbalance_status::ServingLevel::{self, Degraded, Down, Up};
use rustbalance_status::ServingStep::{self, Backend, Descriptor, Guards, Memory, Points};
use rustbalance_types::clock;

use super::FaultScope::{self, All, Local, Partial, Port};
use super::{ServingFault, ServingState};

/// A service with the ports 80 and 443.
struct CheckedService {
    state: ServingState,
    now: Instant,
}

impl CheckedService {
    fn serving() -> CheckedService {
        let mut service = CheckedService { state: ServingState::default(), now: clock::now() };
        assert_eq!(service.check(&[]), Up);
        service
    }

    fn check(&mut self, faults: &[(ServingStep, FaultScope)]) -> ServingLevel {
        let fault = |&(step, scope)| ServingFault { step, scope, cause: format!("{step} fails") };
        self.now += Duration::from_secs(1);
        let faults = faults.iter().map(fault).collect();
        self.state.note(faults, vec![80, 443], self.now, SystemTime::UNIX_EPOCH);
        self.state.level()
    }

    /// Returns the seconds until the service is down, if that happens within a minute.
    fn seconds_until_down(&mut self, faults: &[(ServingStep, FaultScope)]) -> Option<usize> {
        (0..60).position(|_| self.check(faults) == Down)
    }
}

#[test]
fn each_step_takes_the_service_down_after_its_delay_and_one_good_check_brings_it_back() {
    let seconds = ServingStep::ALL.iter().map(|step| {
        let mut service = CheckedService::serving();
        let seconds = service.seconds_until_down(&[(*step, All)]);
        assert_eq!(service.state.status().step, Some(*step));
        assert_eq!(service.check(&[]), Up);
        seconds
    });
    assert_eq!(Vec::from_iter(seconds), [0, 0, 0, 5, 15, 15, 10, 20].map(Some));
}

#[test]
fn a_start_and_a_recovery_wait_for_every_step() {
    let mut service = CheckedService { state: ServingState::default(), now: clock::now() };
    for step in [Guards, Points, Descriptor] {
        assert_eq!(service.check(&[(Memory, All), (step, All)]), Down);
        assert_eq!(service.state.status().cause, Some(format!("{step} fails")));
        assert!(!service.state.has_lasted(step), "no publisher changes for a moment's fault");
    }
    assert_eq!(service.check(&[]), Up);
}

#[test]
fn a_dead_port_degrades_the_service_and_only_all_ports_take_it_down() {
    let mut service = CheckedService::serving();
    assert_eq!(service.check(&[(Backend, Port(443))]), Degraded);
    assert!(service.state.has_fault(Backend) && !service.state.has_lasted(Backend));
    assert_eq!(service.seconds_until_down(&[(Backend, Port(443))]), None);
    assert!(service.state.has_lasted(Backend) && !service.state.stops_all(Backend));
    let steps = Vec::from_iter(service.state.status().ports.iter().map(|port| port.step));
    assert_eq!(steps, [None, Some(Backend)]);
    assert_eq!(service.seconds_until_down(&[(Backend, Port(80)), (Backend, Port(443))]), Some(10));
    assert!(service.state.stops_all(Backend));
}

#[test]
fn a_partial_fault_is_shown_and_changes_no_decision() {
    for step in [Guards, Backend] {
        let mut service = CheckedService::serving();
        assert_eq!(service.seconds_until_down(&[(step, Partial)]), None);
        let status = service.state.status();
        assert_eq!((status.level, status.step), (Degraded, Some(step)));
        assert!(!service.state.has_fault(step) && !service.state.has_lasted(step));
    }
}

#[test]
fn a_dead_backend_beside_a_remote_instance_moves_the_work_and_leaves_the_service_ready() {
    let mut service = CheckedService::serving();
    assert_eq!(service.seconds_until_down(&[(Backend, Local)]), None);
    assert_eq!(service.state.level(), Degraded);
    assert!(service.state.has_fault(Backend) && service.state.has_lasted(Backend));
}

/// Proves for random faults that a service is never down without a fault, and never serves through
/// one fault of more than 20 s.
#[test]
fn the_answer_is_never_wrong_for_long() {
    for seed in 0..200 {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut service = CheckedService::serving();
        for _ in 0..50 {
            let steps = ServingStep::ALL.iter().filter(|_| rng.random_ratio(1, 8));
            let faults = Vec::from_iter(steps.map(|step| (*step, All)));
            for second in 0..rng.random_range(1..40) {
                let is_down = service.check(&faults) == Down;
                assert!(is_down || faults.is_empty() || second < 20, "seed {seed}");
                assert!(!is_down || !faults.is_empty(), "seed {seed}");
            }
        }
    }
}
