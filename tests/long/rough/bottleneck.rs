//! The blind test of "What limits it?". Each of three networks meets six faults and a healthy
//! control in random order, with random rates and sizes, while visitors keep coming. The service
//! has its defaults, and the test reads only its status.

mod faults;
mod visitors;

use std::time::Duration;

use kit::{Config, clock, pause};
use rand::seq::SliceRandom as _;
use rustbalance_lab::rough::RoughOptions;
use support::rough::{RoughService, delayed};

use self::faults::Fault;
use self::visitors::{Backend, PORT};
use crate::common::{at_once, secs};

/// The diagnosis counts as it stands so long after the fault has begun.
const TRIAL_SECONDS: u64 = 60;
/// A trial begins when nothing has been the limit for so long.
const CALM: Duration = Duration::from_secs(10);

/// What the status has said in one trial.
struct Trial {
    fault: Fault,
    /// The diagnosis of each second.
    causes: Vec<String>,
}

impl Trial {
    fn is_right(&self) -> bool {
        self.causes.last().is_some_and(|cause| cause == self.fault.cause())
    }

    fn blames_something(&self) -> bool {
        self.causes.iter().any(|cause| cause != "nothing" && cause != "undecided")
    }
}

/// Returns the cause and its evidence.
fn diagnosis(site: &RoughService) -> (String, String) {
    let status = site.service.status();
    let text = |field: &str| status["bottleneck"][field].as_str().unwrap_or_default().to_owned();
    (text("cause"), text("evidence"))
}

fn wait_for_calm(site: &RoughService) {
    let mut troubled_at = clock::now();
    site.service.wait_until("the end of the last fault", 300, || {
        if diagnosis(site).0 != "nothing" {
            troubled_at = clock::now();
        }
        clock::since(troubled_at) >= CALM
    });
}

fn run_trial(site: &RoughService, backend: &Backend, fault: Fault) -> Trial {
    let (page_bytes, rate) = (rand::random_range(250_000..400_000), fault.visitors_per_second());
    let visitors = visitors::start(site, page_bytes, rate);
    pause(secs(10));
    wait_for_calm(site);
    let logged = site.service.err().len();
    let (text, active) = fault.begin(site, backend, page_bytes * rate);
    let begun = clock::now();
    let mut report = format!("{fault:?}: {text}\n");
    let mut causes: Vec<String> = Vec::new();
    while clock::since(begun).as_secs() < TRIAL_SECONDS {
        let (cause, evidence) = diagnosis(site);
        if causes.last() != Some(&cause) {
            report += &format!("  {:>2} s {cause}: {evidence}\n", clock::since(begun).as_secs());
        }
        causes.push(cause);
        pause(secs(1));
    }
    let trial = Trial { fault, causes };
    if !trial.is_right() {
        report += &site.service.err()[logged..];
    }
    println!("{report}  pages of {} kB: {}", page_bytes / 1000, visitors.finish().within(begun..));
    drop(active);
    trial
}

fn run_network(number: usize) -> Vec<Trial> {
    let backend = Backend::start();
    let config = Config::new()
        .add_port(PORT, backend.address())
        .set("log.level", "warn,rustbalance_node::health::bottleneck=debug");
    let options = RoughOptions { machine_mtu: Some(1500), ..delayed() };
    let site = RoughService::start_with(options, config);
    let is_odd = number % 2 == 1;
    let uplink = if is_odd { Fault::Uploads } else { Fault::Uplink };
    let mut faults = [
        Fault::None,
        Fault::Backend,
        uplink,
        Fault::Guards,
        Fault::Relays,
        Fault::Core,
        Fault::Flood,
    ];
    faults.shuffle(&mut rand::rng());
    faults.into_iter().map(|fault| run_trial(&site, &backend, fault)).collect()
}

#[test]
fn the_diagnosis_names_a_hidden_fault_within_a_minute_and_blames_nothing_without_one() {
    let first = rand::random_range(0..2);
    let trials = Vec::from_iter(at_once(first..first + 3, run_network).into_iter().flatten());
    let right = trials.iter().filter(|trial| trial.is_right()).count();
    println!("{right} of {} diagnoses are right", trials.len());
    let mut controls = trials.iter().filter(|trial| trial.fault == Fault::None);
    assert!(!controls.any(Trial::blames_something), "a healthy service has found a limit");
    assert!(right >= 19, "{right} of {}", trials.len());
}
