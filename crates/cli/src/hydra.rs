//! `rustbalance hydra`: shows the state of Hydra, which detects floods of introductions, and swaps
//! an instance on the operator's command.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use rustbalance_admin::SwapRequest;
use rustbalance_admin::client::{self, AskError};
use rustbalance_status::view::{flood_label, instance_label};
use rustbalance_status::{
    FullStatus, HydraMode, HydraState, HydraStatus, InstanceRole, InstanceStatus, ServiceStatus,
};
use rustbalance_types::clock;

use crate::args::{EXIT_FAILED, EXIT_USAGE, Target};
use crate::limits;
use crate::output::{TextTable, fail, json, or_dash, print_stdout, show, with_socket};

/// Arguments of `hydra`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance hydra status\n  \
        rustbalance hydra swap 2                  a standby takes the place of instance 2\n  \
        rustbalance hydra swap 2 --service main   at this service alone\n\n\
        Some instances can stand by ([hydra] standby): they have introduction points that no \
        descriptor names. When another instance is flooded with introductions, a standby takes \
        its place: new clients do not find the flooded points any more, and these close. No \
        open stream is cut. With [hydra] mode = \"auto\" that happens by itself.\n\n\
        swap waits until the HSDirs have the new descriptors. Exit code 0 on success, 1 with \
        the reason when nothing was replaced, 64 where there is no such instance or service.")]
pub(crate) struct HydraArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub(crate) command: HydraSubcommand,
}

/// The subcommands of `hydra`.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum HydraSubcommand {
    /// Show which instances stand by, which are flooded, and which were replaced
    Status {
        /// Print JSON: for each service what the status document has below `hydra`
        #[arg(long)]
        json: bool,

        /// Which running service is meant.
        #[command(flatten)]
        target: Target,
    },
    /// Replace a published instance with a standby
    Swap(SwapArgs),
}

/// Arguments of `hydra swap`.
#[derive(Clone, Debug, Args)]
pub(crate) struct SwapArgs {
    /// The instance's number, as `rustbalance status` shows it
    #[arg(value_name = "INSTANCE")]
    pub(crate) instance: u16,

    /// Only for this service
    #[arg(long, value_name = "NAME")]
    pub(crate) service: Option<String>,

    /// Which running service is meant.
    #[command(flatten)]
    pub(crate) target: Target,
}

/// Runs `rustbalance hydra`.
pub(crate) fn run(args: &HydraArgs) -> ExitCode {
    match &args.command {
        HydraSubcommand::Status { json, target } => show_status(target, *json),
        HydraSubcommand::Swap(args) => with_socket(&args.target, |socket| {
            swap_and_wait(socket, args).unwrap_or_else(|error| fail(EXIT_FAILED, error))
        }),
    }
}

fn show_status(target: &Target, as_json: bool) -> ExitCode {
    show(target, client::status, |status| {
        if as_json {
            json(&hydra_by_service(status))
        } else {
            status.services.iter().map(format_service).collect::<Vec<_>>().join("\n")
        }
    })
}

/// Returns each service's Hydra status, by service name.
fn hydra_by_service(status: &FullStatus) -> BTreeMap<&str, &HydraStatus> {
    status.services.iter().map(|service| (service.name.as_str(), &service.hydra)).collect()
}

/// Formats a service's Hydra state, and a table of the instances that run in this process.
fn format_service(service: &ServiceStatus) -> String {
    let hydra = &service.hydra;
    let is_off = hydra.mode == HydraMode::Off;
    let state = if is_off { "flood detection is off" } else { flood_label(hydra).word };
    let swaps = format_swaps(hydra.swaps_total, hydra.last_swap_at.as_deref());
    // Only an instance of this process that keeps introduction points has a role.
    let local = service.instances.iter().filter(|instance| instance.role.is_some());
    let table = TextTable::new(local)
        .column("instance", |instance| instance.id)
        .column("state", |instance| instance_label(instance.state, instance.role).word)
        .column("points", |instance| instance.intro_points)
        .column("introductions", |instance| instance.introductions_total.unwrap_or(0))
        .column("baseline/s", |instance| {
            or_dash(instance.baseline_per_second.map(|rate| format!("{rate:.1}")))
        })
        .column(
            "flooded",
            |instance| if hydra.flooded.contains(&instance.id) { "yes" } else { "no" },
        );
    format!("{}: {state}; {swaps}\n{}", service.name, table.render())
}

/// Formats the number of swaps and the time of the last swap.
pub(crate) fn format_swaps(total: u64, last_at: Option<&str>) -> String {
    let last = last_at.map(|at| format!(", the last at {at}"));
    format!("{total} swaps{}", last.unwrap_or_default())
}

/// Replaces an instance, and waits until clients get descriptors without its introduction points.
/// Prints the outcome and returns the exit code, unless a request to the running process fails.
fn swap_and_wait(socket: &Path, args: &SwapArgs) -> Result<ExitCode, AskError> {
    let instance = args.instance;
    let mut selected = client::status(socket)?.services;
    if let Some(name) = &args.service {
        selected.retain(|service| service.name == *name);
        if selected.is_empty() {
            return Ok(fail(EXIT_USAGE, format!("there is no service {name}")));
        }
    }
    if !selected.iter().any(|service| local_instance(service, instance).is_some()) {
        return Ok(fail(EXIT_USAGE, format!("there is no instance {instance} here")));
    }
    let started_at = clock::now();
    let request = SwapRequest { instance, service: args.service.clone() };
    let swapped_services = request.send(socket)?.services;
    let timeout = Duration::from_secs(limits::HYDRA_SWAP_SECONDS_WAIT_MAX);
    loop {
        std::thread::sleep(Duration::from_millis(limits::HYDRA_SWAP_POLL_MS));
        let seconds = clock::since(started_at).as_secs_f64();
        let mut services = client::status(socket)?.services;
        services.retain(|service| swapped_services.contains(&service.name));
        match progress(&services, instance) {
            SwapProgress::Done => {
                print_stdout(&format!(
                    "instance {instance} has left the descriptors after {seconds:.1} s\n"
                ));
                return Ok(ExitCode::SUCCESS);
            }
            SwapProgress::Undone => {
                let text =
                    "the standby has lost its introduction points, so the instance stays published";
                return Ok(fail(EXIT_FAILED, text));
            }
            SwapProgress::Running if clock::since(started_at) < timeout => {}
            SwapProgress::Running => {
                let text = format!("the swap is still running after {seconds:.0} s; see the log");
                return Ok(fail(EXIT_FAILED, text));
            }
        }
    }
}

/// Returns the service's instance with this number, if the instance runs in this process.
fn local_instance(service: &ServiceStatus, number: u16) -> Option<&InstanceStatus> {
    service.instances.iter().find(|instance| instance.id == number && instance.core.is_some())
}

/// How far the replacement of an instance has come. The variants are ordered so that the minimum
/// over several services is the progress of the whole swap.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum SwapProgress {
    /// Clients may still get descriptors with the instance's introduction points.
    Running,
    /// The instance is published again, because its replacement has lost its introduction points.
    Undone,
    /// No descriptor has the instance's introduction points.
    Done,
}

/// Returns the progress of the swap of instance `number`. The swap is only done when it is done
/// for all `services`.
fn progress(services: &[ServiceStatus], number: u16) -> SwapProgress {
    let progress_of_service = |service: &ServiceStatus| {
        let role = local_instance(service, number).and_then(|instance| instance.role);
        // `Named`: the descriptors list the instance's introduction points. `Grace`: the points
        // were published, and still answer for a while. In both cases the instance is not replaced.
        match role {
            _ if service.hydra.state == HydraState::Swapping => SwapProgress::Running,
            Some(InstanceRole::Named | InstanceRole::Grace) => SwapProgress::Undone,
            _ => SwapProgress::Done,
        }
    };
    services.iter().map(progress_of_service).min().unwrap_or(SwapProgress::Done)
}
