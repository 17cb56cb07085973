//! `rustbalance hydra`: shows which instances stand by, and replaces one.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use rustbalance_admin::SwapRequest;
use rustbalance_admin::client::{self, AskError};
use rustbalance_admin::status::{
    HydraMode, HydraState, HydraStatus, InstanceRole, InstanceStatus, ProcessStatus, ServiceStatus,
};

use crate::args::{EXIT_FAILED, EXIT_USAGE, HydraArgs, HydraSubcommand, SwapArgs, Target};
use crate::limits;
use crate::status::{json, row, show, table};
use crate::target::socket;

/// Run the command.
pub(crate) fn run(args: &HydraArgs) -> ExitCode {
    match &args.command {
        HydraSubcommand::Status { json, target } => status(target, *json),
        HydraSubcommand::Swap(args) => swap(args),
    }
}

fn status(target: &Target, as_json: bool) -> ExitCode {
    show(target, client::status, |status| match as_json {
        true => json(&by_name(status)),
        false => Ok(status.services.iter().map(human).collect::<Vec<_>>().join("\n")),
    })
}

/// What the status has of each service, by the services' names.
fn by_name(status: &ProcessStatus) -> BTreeMap<&str, &HydraStatus> {
    status.services.iter().map(|one| (one.name.as_str(), &one.hydra)).collect()
}

fn human(service: &ServiceStatus) -> String {
    let hydra = &service.hydra;
    let state = match hydra.state {
        _ if hydra.mode == HydraMode::Off => "flood detection is off",
        HydraState::Calm => "calm",
        HydraState::Attack => "an instance is flooded: `rustbalance hydra swap` replaces it",
        HydraState::Swapping => "an instance is being replaced",
        HydraState::NoStandby => "an instance is flooded, and no standby is ready",
        HydraState::All => "all instances are flooded",
        HydraState::Exhausted => "an instance is flooded, and there were too many swaps already",
    };
    let swaps = swaps(hydra.swaps_total, hydra.last_swap_at.as_deref());
    let mut rows =
        vec![row(["instance", "role", "points", "introductions", "baseline/s", "flooded"])];
    let here = service.instances.iter().filter(|one| one.role.is_some());
    rows.extend(here.map(|one| {
        vec![
            one.id.to_string(),
            one.role.map_or("-", role).to_owned(),
            one.intro_points.to_string(),
            one.introductions_total.unwrap_or(0).to_string(),
            one.baseline_per_second.map_or_else(|| "-".to_owned(), |usual| format!("{usual:.1}")),
            if hydra.flooded.contains(&one.id) { "yes" } else { "no" }.to_owned(),
        ]
    }));
    format!("{}: {state}; {swaps}\n{}", service.name, table(&rows))
}

/// How many swaps there were, and when the last one was.
pub(crate) fn swaps(total: u64, last_at: Option<&str>) -> String {
    let last = last_at.map(|at| format!(", the last at {at}"));
    format!("{total} swaps{}", last.unwrap_or_default())
}

fn role(role: InstanceRole) -> &'static str {
    match role {
        InstanceRole::Named => "named",
        InstanceRole::Standby => "standby",
        InstanceRole::Out => "out",
        InstanceRole::Grace => "grace",
    }
}

/// Replace an instance, and wait until clients get descriptors without it.
fn swap(args: &SwapArgs) -> ExitCode {
    let socket = match socket(&args.target) {
        Ok(socket) => socket,
        Err(error) => return error.report(),
    };
    let (code, text) = match replace(&socket, args) {
        Ok(text) => {
            println!("{text}");
            return ExitCode::SUCCESS;
        }
        Err(Failed::Unknown(text)) => (EXIT_USAGE, text),
        Err(Failed::Asking(error)) => (EXIT_FAILED, error.to_string()),
        Err(Failed::Not(text)) => (EXIT_FAILED, text),
    };
    eprintln!("rustbalance: {text}");
    ExitCode::from(code)
}

/// Why an instance was not replaced.
#[derive(Debug)]
enum Failed {
    /// There is no such instance or service.
    Unknown(String),
    /// The running process refused, or did not answer.
    Asking(AskError),
    /// The swap was undone, or took too long.
    Not(String),
}

impl From<AskError> for Failed {
    fn from(error: AskError) -> Failed {
        Failed::Asking(error)
    }
}

/// Send the swap and poll until it is done; returns the line to print.
fn replace(socket: &Path, args: &SwapArgs) -> Result<String, Failed> {
    let meant = |status: &ProcessStatus| {
        let named =
            |one: &&ServiceStatus| args.service.as_ref().is_none_or(|name| one.name == *name);
        status.services.iter().filter(named).cloned().collect::<Vec<_>>()
    };
    let before = meant(&client::status(socket)?.process);
    if let (Some(name), true) = (&args.service, before.is_empty()) {
        return Err(Failed::Unknown(format!("there is no service {name}")));
    }
    if !before.iter().any(|one| instance(one, args.instance).is_some()) {
        return Err(Failed::Unknown(format!("there is no instance {} here", args.instance)));
    }
    let begun = Instant::now();
    let request = SwapRequest { instance: args.instance, service: args.service.clone() };
    let swapped = client::swap(socket, &request)?.services;
    let longest = Duration::from_secs(limits::HYDRA_SWAP_SECONDS_WAIT_MAX);
    loop {
        std::thread::sleep(Duration::from_millis(limits::HYDRA_SWAP_POLL_MS));
        let seconds = begun.elapsed().as_secs_f64();
        let mut now = client::status(socket)?.process.services;
        now.retain(|service| swapped.contains(&service.name));
        match (progress(&now, args.instance), begun.elapsed() < longest) {
            (SwapProgress::Done, _) => {
                return Ok(format!(
                    "instance {} has left the descriptors after {seconds:.1} s",
                    args.instance
                ));
            }
            (SwapProgress::Back, _) => {
                let text =
                    "the standby has lost its introduction points, so the instance stays published";
                return Err(Failed::Not(text.to_owned()));
            }
            (SwapProgress::Runs, true) => {}
            (SwapProgress::Runs, false) => {
                let text = format!("the swap is still running after {seconds:.0} s; see the log");
                return Err(Failed::Not(text));
            }
        }
    }
}

fn instance(service: &ServiceStatus, number: u16) -> Option<&InstanceStatus> {
    service.instances.iter().find(|one| one.id == number && one.role.is_some())
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SwapProgress {
    /// Clients may still get descriptors that name the instance.
    Runs,
    /// No descriptor names the instance.
    Done,
    /// The instance is published again.
    Back,
}

/// How far the swap of an instance is at all of these services.
fn progress(services: &[ServiceStatus], number: u16) -> SwapProgress {
    let of = |one: &ServiceStatus| match instance(one, number).and_then(|one| one.role) {
        _ if one.hydra.state == HydraState::Swapping => SwapProgress::Runs,
        Some(InstanceRole::Named | InstanceRole::Grace) => SwapProgress::Back,
        _ => SwapProgress::Done,
    };
    let all: Vec<SwapProgress> = services.iter().map(of).collect();
    let worst = [SwapProgress::Runs, SwapProgress::Back].into_iter().find(|one| all.contains(one));
    worst.unwrap_or(SwapProgress::Done)
}
