//! The blind test of "What limits it?". Each of three networks meets six faults and a healthy
//! control in random order, with random rates and sizes, while visitors keep coming. The service
//! has its defaults, and the test reads only its status.

mod faults;
mod visitors;

use std::time::Duration;

use rand::seq::SliceRandom as _;
use rustbalance_lab::rough::RoughOptions;
use rustbalance_lab::wait_until;
use rustbalance_types::clock;
use support::rough::{RoughService, last_for};
use support::service::Spec;

use self::faults::Fault;
use self::visitors::{Backend, Visitors};

/// The verdict counts as it stands so long after the fault has begun.
const TRIAL_SECONDS: u64 = 60;
/// A trial begins when nothing has been the limit for so long.
const CALM: Duration = Duration::from_secs(10);

/// What the status has said in one trial.
struct Trial {
    fault: Fault,
    /// The verdict of each second.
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
fn verdict(site: &RoughService) -> (String, String) {
    let status = site.service.status();
    let text = |field: &str| status["bottleneck"][field].as_str().unwrap_or_default().to_owned();
    (text("cause"), text("evidence"))
}

fn wait_for_calm(site: &RoughService) {
    let mut troubled_at = clock::now();
    let is_calm = || {
        if verdict(site).0 != "nothing" {
            troubled_at = clock::now();
        }
        (clock::since(troubled_at) >= CALM).then_some(())
    };
    wait_until("the end of the last fault", 300, is_calm)
        .unwrap_or_else(|error| panic!("{error}: {:?}", verdict(site)));
}

fn run_trial(site: &RoughService, backend: &Backend, fault: Fault) -> Trial {
    let visitors = Visitors::start(site, fault.visitors_per_second());
    last_for(10);
    wait_for_calm(site);
    let logged = site.service.log().len();
    let (text, active) = fault.begin(site, backend, visitors.bytes_per_second());
    let begun = clock::now();
    let mut report = format!("{fault:?}: {text}\n");
    let mut causes: Vec<String> = Vec::new();
    while clock::since(begun).as_secs() < TRIAL_SECONDS {
        let (cause, evidence) = verdict(site);
        if causes.last() != Some(&cause) {
            report += &format!("  {:>2} s {cause}: {evidence}\n", clock::since(begun).as_secs());
        }
        causes.push(cause);
        last_for(1);
    }
    let trial = Trial { fault, causes };
    if !trial.is_right() {
        report += &site.service.log()[logged..];
    }
    println!("{report}  {}", visitors.finish(begun));
    drop(active);
    trial
}

fn run_network(number: usize) -> Vec<Trial> {
    let backend = Backend::start();
    let options =
        RoughOptions { delay: true, quiet: true, machine_mtu: Some(1500), ..Default::default() };
    let spec = Spec {
        top_lines: "log.level = \"warn,rustbalance_node::health::bottleneck=debug\"\n".to_owned(),
        service_lines: backend.port_table(),
        ..Spec::default()
    };
    let site = RoughService::start_with(options, spec);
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
fn the_verdict_names_a_hidden_fault_within_a_minute_and_blames_nothing_without_one() {
    let first = rand::random_range(0..2);
    let networks = [0, 1, 2].map(|number| std::thread::spawn(move || run_network(first + number)));
    let trials = networks.into_iter().flat_map(|network| network.join().expect("no panic"));
    let trials = Vec::from_iter(trials);
    let right = trials.iter().filter(|trial| trial.is_right()).count();
    println!("{right} of {} verdicts are right", trials.len());
    let mut controls = trials.iter().filter(|trial| trial.fault == Fault::None);
    assert!(!controls.any(Trial::blames_something), "a healthy service has found a limit");
    assert!(right >= 19, "{right} of {}", trials.len());
}
