//! `rustbalance turbo`: turns Turbo on or off in the running process, or sets its number of
//! instances, and waits until the change has taken effect. With Turbo, a service runs as several
//! instances in one process, so that it can use several CPU cores.

use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use rustbalance_admin::TurboCommand;
use rustbalance_admin::client::{self, AskError};
use rustbalance_status::{ChosenBy, TurboStatus};
use rustbalance_types::clock;

use crate::args::Target;
use crate::limits;
use crate::output::{finish, json, print_stdout, show, with_socket};

/// Arguments of `turbo`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance turbo status\n  \
        rustbalance turbo set 4         four instances serve the same onion address\n  \
        rustbalance turbo off           one instance, on one core\n  \
        rustbalance turbo on            as many as were chosen last\n  \
        rustbalance turbo reset         as the configuration says\n\n\
        With Turbo, several Tor instances carry one onion address, each on a core of its own. No \
        client is cut off by a change: new instances have introduction points before the \
        descriptor names them, and an instance that leaves goes on with its open streams. The \
        choice survives a restart and an upgrade. It holds until `turbo reset`, or until [turbo] \
        in the configuration changes and is read again.\n\n\
        on, off, set and reset wait at most 60 s until the wanted number of instances serve, and \
        print progress on standard error. Exit code 0 on success, else 1 with the reason.")]
pub(crate) struct TurboArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub(crate) command: TurboSubcommand,
}

/// The subcommands of `turbo`.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum TurboSubcommand {
    /// Turn Turbo on: as many instances as were chosen last
    On(TurboChange),
    /// Turn Turbo off: one instance serves
    Off(TurboChange),
    /// Turn Turbo on with this number of instances
    Set {
        /// The number of instances; beyond the number of cores, instances share cores
        #[arg(
            value_name = "N",
            value_parser = clap::value_parser!(u16).range(1..=i64::from(limits::INSTANCES_MAX))
        )]
        instances: u16,

        /// How to answer.
        #[command(flatten)]
        change: TurboChange,
    },
    /// Return to the number of instances in the configuration file
    Reset(TurboChange),
    /// Show the wanted and the running instances, and where the wanted number was set
    Status {
        /// Print JSON
        #[arg(long)]
        json: bool,

        /// Which running service is meant.
        #[command(flatten)]
        target: Target,
    },
}

/// How a change is answered.
#[derive(Clone, Debug, Args)]
pub(crate) struct TurboChange {
    /// Do not wait for the change to complete
    #[arg(long)]
    pub(crate) no_wait: bool,

    /// Print JSON, as `turbo status --json` does
    #[arg(long)]
    pub(crate) json: bool,

    /// Which running service is meant.
    #[command(flatten)]
    pub(crate) target: Target,
}

/// Runs `rustbalance turbo`.
pub(crate) fn run(args: &TurboArgs) -> ExitCode {
    match &args.command {
        TurboSubcommand::On(change) => send_and_wait(TurboCommand::On, change),
        TurboSubcommand::Off(change) => send_and_wait(TurboCommand::Off, change),
        TurboSubcommand::Set { instances, change } => {
            send_and_wait(TurboCommand::Set(*instances), change)
        }
        TurboSubcommand::Reset(change) => send_and_wait(TurboCommand::Reset, change),
        TurboSubcommand::Status { json: as_json, target } => status(target, *as_json),
    }
}

fn status(target: &Target, as_json: bool) -> ExitCode {
    let ask = |socket: &Path| client::status(socket).map(|status| status.turbo_status);
    show(target, ask, |turbo| if as_json { json(turbo) } else { format_status(turbo) })
}

/// Returns the number of instances that should serve.
pub(crate) fn wanted_instances(turbo: &TurboStatus) -> u16 {
    if turbo.enabled { turbo.instances } else { 1 }
}

fn format_status(turbo: &TurboStatus) -> String {
    if turbo.instances_max == 0 {
        return "this process runs no instance that Turbo controls\n".to_owned();
    }
    let mut text = format!("{}\n{}\n", setting_text(turbo), progress_text(turbo));
    text.push_str(if turbo.chosen_by == ChosenBy::Operator {
        "chosen at run time; `rustbalance turbo reset` returns to the configuration\n"
    } else {
        "chosen by the configuration\n"
    });
    text
}

/// Formats the Turbo setting, and the resulting instances and cores.
fn setting_text(turbo: &TurboStatus) -> String {
    let TurboStatus { enabled, instances, cores, .. } = *turbo;
    match instances {
        _ if !enabled => "Turbo is off: one instance on one core".to_owned(),
        1 => "Turbo is on: 1 instance".to_owned(),
        _ if instances > cores && cores > 0 => {
            format!("Turbo is on: {instances} instances, which share {cores} cores")
        }
        _ => format!("Turbo is on: {instances} instances, each on a core of its own"),
    }
}

/// Says that further instances bring no further Tor stack; empty if each instance has a stack.
fn stacks_note(turbo: &TurboStatus, stacks: usize) -> String {
    let instances = wanted_instances(turbo);
    let shared = match stacks {
        _ if stacks == 0 || usize::from(instances) <= stacks => return String::new(),
        1 => "1 Tor stack and its guards".to_owned(),
        _ => format!("{stacks} Tor stacks and their guards"),
    };
    format!("{instances} instances share {shared}; the number of stacks changes only at a start\n")
}

/// Formats the progress of a change.
fn progress_text(turbo: &TurboStatus) -> String {
    let serving = turbo.serving;
    let wanted = wanted_instances(turbo);
    let mut text = match serving {
        _ if serving != wanted => format!("{serving} serving, {wanted} wanted"),
        1 => "1 serves".to_owned(),
        _ => format!("{serving} serve"),
    };
    if turbo.leaving > 0 {
        text.push_str(&format!("; {} leave as soon as their streams end", turbo.leaving));
    }
    if !turbo.settled {
        text.push_str("; the descriptors are not updated yet");
    }
    text
}

/// Send a command, and wait until it has taken effect.
fn send_and_wait(command: TurboCommand, change: &TurboChange) -> ExitCode {
    with_socket(&change.target, |socket| finish(send_and_print(socket, command, change)))
}

/// Sends the command, waits unless `--no-wait` is given, and prints the last status.
fn send_and_print(
    socket: &Path,
    command: TurboCommand,
    change: &TurboChange,
) -> Result<(), String> {
    let initial_status = client::turbo(socket, command).map_err(|error| error.to_string())?;
    let timeout = if change.no_wait {
        Duration::ZERO
    } else {
        Duration::from_secs(limits::TURBO_SECONDS_WAIT_MAX)
    };
    let mut wait = TurboWait::new(&initial_status, clock::now() + timeout);
    let outcome = poll_until_done(socket, &mut wait);
    let text = if change.json { json(&wait.last_status) } else { format_status(&wait.last_status) };
    print_stdout(&text);
    if let Ok(status) = client::status(socket) {
        eprint!("{}", stacks_note(&wait.last_status, status.stacks.len()));
    }
    if change.no_wait { Ok(()) } else { outcome }
}

/// Polls the service until `wait` has an outcome. Prints the progress whenever it changes.
fn poll_until_done(socket: &Path, wait: &mut TurboWait) -> Result<(), String> {
    let mut polled = Ok(wait.last_status.clone());
    loop {
        let previous_progress = wait.progress.clone();
        if let Some(outcome) = wait.apply(polled, clock::now()) {
            return outcome;
        }
        if wait.progress != previous_progress {
            eprintln!("{}", wait.progress);
        }
        std::thread::sleep(Duration::from_millis(limits::WATCH_MS));
        polled = client::status(socket).map(|status| status.turbo_status);
    }
}

/// The state of waiting for a command to take effect.
struct TurboWait {
    /// The number of instances that the command has asked for.
    wanted: u16,
    deadline: Instant,
    /// The result of the last poll.
    last_status: TurboStatus,
    /// The last line of progress.
    progress: String,
}

impl TurboWait {
    /// `initial_status` is the service's answer to the command.
    fn new(initial_status: &TurboStatus, deadline: Instant) -> TurboWait {
        TurboWait {
            wanted: wanted_instances(initial_status),
            deadline,
            last_status: initial_status.clone(),
            progress: String::new(),
        }
    }

    /// Applies the result of a poll. Returns the outcome of the wait, or `None` to keep waiting.
    fn apply(
        &mut self,
        polled: Result<TurboStatus, AskError>,
        now: Instant,
    ) -> Option<Result<(), String>> {
        match polled {
            Ok(turbo) => {
                self.progress = progress_text(&turbo);
                self.last_status = turbo;
            }
            // The service may be restarting; the new process keeps the setting.
            Err(error) => self.progress = error.to_string(),
        }
        let now_wanted = wanted_instances(&self.last_status);
        if now_wanted != self.wanted {
            return Some(Err(format!(
                "another command has set the number of instances to {now_wanted} meanwhile"
            )));
        }
        // `settled`: the wanted number of instances serve, and are in every published descriptor.
        if self.last_status.settled {
            return Some(Ok(()));
        }
        let seconds = limits::TURBO_SECONDS_WAIT_MAX;
        (now >= self.deadline).then(|| {
            Err(format!("the change is still running after {seconds} s: {}", self.progress))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustbalance_admin::client::AskError;
    use rustbalance_status::{ChosenBy, TurboStatus};
    use rustbalance_types::clock;

    use super::{TurboWait, format_status};

    /// Returns a status in which `serving` of `instances` instances serve, on two cores.
    fn turbo(instances: u16, serving: u16) -> TurboStatus {
        let mut status = TurboStatus::default();
        status.enabled = true;
        status.instances = instances;
        status.instances_max = 256;
        status.cores = 2;
        status.chosen_by = ChosenBy::Operator;
        status.serving = serving;
        status.settled = instances == serving;
        status
    }

    #[test]
    fn a_wait_ends_when_it_is_so_also_over_a_restart() {
        let begun = clock::now();
        let mut wait = TurboWait::new(&turbo(4, 1), begun + Duration::from_secs(60));
        assert_eq!(wait.apply(Ok(turbo(4, 1)), begun), None);
        assert_eq!(wait.progress, "1 serving, 4 wanted; the descriptors are not updated yet");
        let silent = AskError::Silent { path: "s".into(), seconds: 10 };
        assert_eq!(wait.apply(Err(silent), begun), None);
        assert!(wait.progress.contains("no answer"), "{}", wait.progress);
        assert_eq!(wait.apply(Ok(turbo(4, 4)), begun), Some(Ok(())));
    }

    #[test]
    fn a_wait_ends_with_the_reason_when_time_is_up_or_another_command_came() {
        let begun = clock::now();
        let mut wait = TurboWait::new(&turbo(4, 1), begun + Duration::from_secs(60));
        let late = wait.apply(Ok(turbo(4, 3)), begun + Duration::from_secs(60));
        let late = late.expect("the wait ends").expect_err("the deadline has passed");
        assert!(late.contains("3 serving, 4 wanted"), "{late}");
        let conflict =
            wait.apply(Ok(turbo(2, 2)), begun).expect("the wait ends").expect_err("a conflict");
        assert!(conflict.contains("another command"), "{conflict}");
    }

    #[test]
    fn people_read_what_was_chosen_how_far_it_is_and_who_said_so() {
        let text = format_status(&turbo(4, 3));
        let expected = "Turbo is on: 4 instances, which share 2 cores\n\
            3 serving, 4 wanted; the descriptors are not updated yet\n\
            chosen at run time; `rustbalance turbo reset` returns to the configuration\n";
        assert_eq!(text, expected);
        let mut off = turbo(4, 1);
        off.enabled = false;
        off.serving = 1;
        off.leaving = 2;
        off.settled = true;
        assert!(
            format_status(&off).starts_with("Turbo is off: one instance on one core\n1 serves; 2 ")
        );
        assert!(format_status(&TurboStatus::default()).contains("no instance"));
    }
}
