//! `rustbalance run`: serves until a signal stops the process. Also handles reloads and upgrades.
//! In an upgrade, this process starts a successor with `--take-over`, hands its services over to
//! that child, and exits once its open streams have ended.
//!
//! The configuration, key files, state directory and arti's settings are checked before anything is
//! written. Standard output carries only the lines `onion ADDRESS` and `ready`. Unless it is a
//! terminal, the address is redacted. All other output goes to standard error.

use std::io::{IsTerminal as _, Write as _};
use std::process::{ExitCode, ExitStatus};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustbalance_config::{FullConfig, trust_group};
use rustbalance_node::{BinaryOptions, ErrorKind, PassedSockets, Progress, Running};
use rustbalance_types::clock;
use rustbalance_types::redact::REDACTED;

use crate::args::{EXIT_CONFIG, EXIT_FAILED, RunArgs};
use crate::errors::Context as _;
use crate::logging::{self, inform, warn};
use crate::package::PACKAGE_FILE;
use crate::process::start_successor;
use crate::procfs::ProcessId;
use crate::reload::Reloader;
use crate::signals::{BlockedSignals, SignalCommand, Signals};
use crate::systemd::{Notifier, feed_watchdog, hang_timeout, is_supervised};
use crate::upgrade::{ReportSender, is_reloading, wait_for_reload};
use crate::{allocator, configuration, log_writer, passed, passphrase, target};

/// Follows a refusal that may name a line of a configuration, if the process has none.
const NO_FILE_ADVICE: &str =
    "this command names no configuration: give one with --config, or choose another --state-dir";

enum Failure {
    /// The configuration is wrong: one sentence for each mistake.
    Config(Vec<String>),
    /// Any other failure, with its message.
    Failed(String),
}

/// Runs the command. `blocked_signals` are unblocked once the signal handlers are installed.
pub(crate) fn run(args: &RunArgs, blocked_signals: Option<BlockedSignals>) -> ExitCode {
    // Take the inherited descriptors before any thread starts or any file is opened.
    let passed = passed::take(args.take_over).map_err(Failure::Failed);
    // A successor reports its progress to the `rustbalance upgrade` command, if one listens.
    let mut reports = if args.take_over { ReportSender::connect() } else { Default::default() };
    let end = passed.and_then(|passed| serve(args, blocked_signals, passed, &mut reports));
    log_writer::flush();
    let (errors, code) = match end {
        Ok(()) => return ExitCode::SUCCESS,
        Err(Failure::Config(errors)) => (errors, EXIT_CONFIG),
        Err(Failure::Failed(error)) => (vec![error], EXIT_FAILED),
    };
    errors.iter().for_each(|error| logging::print_stderr(error));
    reports.failed(&errors.join("\n"));
    ExitCode::from(code)
}

/// Checks the configuration, starts the service, and waits until it ends.
fn serve(
    args: &RunArgs,
    blocked_signals: Option<BlockedSignals>,
    passed: passed::PassedDescriptors,
    reports: &mut ReportSender,
) -> Result<(), Failure> {
    let passed::PassedDescriptors { sockets, keys, warnings: socket_warnings } = passed;
    let signal_failure =
        |error: std::io::Error| Failure::Failed(format!("cannot listen for signals: {error}"));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(signal_failure)?;
    let (reload_sender, reload_requests) = tokio::sync::mpsc::channel(1);
    let mut signals = {
        let _context = runtime.enter();
        Signals::new(reload_requests).map_err(signal_failure)?
    };
    drop(blocked_signals);
    let Some(config) = runtime.block_on(read_config(args, &mut signals, reports))? else {
        return Ok(());
    };
    trust_group(&config);
    // Only with its own file: a trial must not publish with the keys of the package's service.
    if args.config.as_ref().is_some_and(|file| target::is_same_file(PACKAGE_FILE.as_ref(), file)) {
        let warning = configuration::enter_service_user(&config).map_err(Failure::Failed)?;
        warning.iter().for_each(|text| warn(text));
    }
    logging::check(&config.log).map_err(|error| Failure::Config(vec![error]))?;
    check_predecessor(args, &config).map_err(|error| Failure::Config(vec![error]))?;
    logging::init(&config.log).map_err(Failure::Failed)?;
    for warning in config.warnings.iter().chain(&socket_warnings) {
        warn(warning);
    }
    crate::process::prepare();
    let drain_time = config.drain;
    let unlocker = passphrase::unlocker(&config.vault.unlock, args.passphrase_fd)
        .and_then(|unlocker| match keys {
            Some(keys) => unlocker.with_inherited(keys).context("cannot read the open keys"),
            None => Ok(unlocker),
        })
        .map_err(|error| Failure::Failed(error.to_string()))?;
    let reloader = Reloader { args, in_force: config.clone() };
    let options = BinaryOptions {
        io: args.io,
        sockets: sockets.clone(),
        unlocker,
        reloads: Some(reload_sender),
    };
    let launch = options
        .launch(config)
        .trim(allocator::trim)
        .log_book(Arc::new(logging::ProcessLogBook))
        .take_over(args.take_over);
    let running = launch.spawn(|notice| logging::notice("", &notice)).map_err(|error| {
        if error.is_transient() {
            Failure::Failed(error.to_string())
        } else {
            let lacks_file = args.config.is_none() && error.kind() == ErrorKind::Key;
            let advice = lacks_file.then(|| NO_FILE_ADVICE.to_owned());
            Failure::Config(error.problems().iter().cloned().chain(advice).collect())
        }
    })?;
    let serving = async {
        let signals = signals.with_interrupt().map_err(signal_failure)?;
        main_loop(&running, signals, drain_time, &sockets, reloader, reports)
            .await
            .map_err(Failure::Failed)
    };
    runtime.block_on(serving)
}

/// Reads the configuration. With `--take-over`, first lets the old process finish a reload, and
/// returns `None` if this process is told to end meanwhile.
async fn read_config(
    args: &RunArgs,
    signals: &mut Signals,
    reports: &mut ReportSender,
) -> Result<Option<FullConfig>, Failure> {
    let config = configuration::from_run_args(args).map_err(Failure::Config)?;
    let socket = config.admin_socket();
    if !args.take_over || !is_reloading(&socket) {
        return Ok(Some(config));
    }
    if wait_for_reload(&socket, signals, reports).await.is_break() {
        return Ok(None);
    }
    // The operator may have reloaded again, and this process must not undo that.
    configuration::from_run_args(args).map(Some).map_err(Failure::Config)
}

/// With `--take-over`, fails if the old process runs another configuration. The check is skipped if
/// the old process is the parent of this process, or if the operator has given `--state-dir`.
fn check_predecessor(args: &RunArgs, config: &FullConfig) -> Result<(), String> {
    let predecessor = || ProcessId::listening_on(&config.admin_socket()).ok();
    if !args.take_over || args.state_dir.is_some() || predecessor() == Some(ProcessId::own_parent())
    {
        return Ok(());
    }
    target::refuse_other_process(config)
        .map_err(|error| format!("{error}; name the process to replace with --state-dir"))
}

/// Report progress and handle signals until the service ends.
async fn main_loop(
    running: &Running,
    mut signals: Signals,
    drain_time: Duration,
    sockets: &PassedSockets,
    mut reloader: Reloader<'_>,
    reports: &mut ReportSender,
) -> Result<(), String> {
    let mut progress = running.progress();
    let mut printer = ProgressPrinter::new();
    let mut systemd = Notifier::new(reloader.args.take_over);
    let (exit_sender, mut successor_exits) = tokio::sync::mpsc::channel::<ExitStatus>(1);
    let mut watchdog = std::pin::pin!(feed_watchdog(running));
    let mut hung = std::pin::pin!(running.hung_cores(hang_timeout()));
    let mut purging = std::pin::pin!(allocator::purge_regularly());
    let mut is_stopping = false;
    let mut live_successors = 0_usize;
    loop {
        let current = progress.borrow_and_update().clone();
        printer.print(&current);
        systemd.notify(&current, running);
        reports.progress(&current);
        // `ended` is an error message, or empty after an orderly end.
        if let Some(ended) = current.ended {
            return if ended.is_empty() { Ok(()) } else { Err(ended) };
        }
        let needs_poll = printer.has_unprinted(&current) || systemd.is_starting();
        tokio::select! {
            () = tokio::time::sleep(PROGRESS_INTERVAL), if needs_poll => {}
            changed = progress.changed() => {
                changed.map_err(|_| "the control core died".to_owned())?;
            }
            () = &mut watchdog, if !current.handed_over => {}
            () = &mut purging => {}
            hung = &mut hung => exit_on_hang(&hung),
            Some(status) = successor_exits.recv() => {
                systemd.forget_status();
                live_successors -= 1;
                // After the hand-over, the successor is the main process of the systemd unit. But
                // systemd notices the successor's exit only when this process exits too, so end
                // this process. Do not end it while another successor runs: the successor that has
                // exited was then a duplicate, which never took over.
                if live_successors == 0 && current.handed_over && is_supervised() {
                    if status.success() { running.drain() } else { running.stop() }
                }
            }
            command = signals.next() => match command {
                // The second signal ends the process at once, without waiting for the drain.
                SignalCommand::End if is_stopping => {
                    inform(&"ending at once; open streams are cut");
                    log_writer::flush();
                    std::process::exit(0);
                }
                SignalCommand::End => {
                    is_stopping = true;
                    inform(&"draining; a second signal ends the process at once");
                    systemd.stopping(drain_time);
                    running.drain();
                }
                SignalCommand::Reload(request) => {
                    systemd.reloading();
                    let answer = reloader.reload(running);
                    systemd.reloaded();
                    // The client may have disconnected.
                    let _ = request.map(|request| request.send(answer));
                }
                // After the hand-over, only the successor handles upgrades.
                SignalCommand::Upgrade if current.handed_over => {}
                SignalCommand::Upgrade => {
                    let sender = exit_sender.clone();
                    live_successors += usize::from(start_successor(running, sockets, sender));
                }
            },
        }
    }
}

/// Exits because the threads named in `cores` hang, so that the supervisor restarts the process. A
/// hung thread cannot be killed on its own.
fn exit_on_hang(cores: &[String]) -> ! {
    let cores = cores.join(", ");
    let seconds = hang_timeout().as_secs();
    tracing::error!(
        "not alive for {seconds} s: {cores}; the process exits, so that its supervisor restarts it"
    );
    log_writer::flush();
    std::process::exit(EXIT_FAILED.into());
}

/// Prints the onion addresses, `ready` and the progress texts, each only once.
struct ProgressPrinter {
    /// Whether standard output is a terminal. Anything else may be a log, which is stored and which
    /// others read, so onion addresses are redacted there.
    is_terminal: bool,
    started: Instant,
    printed_onions: Vec<String>,
    printed_ready: bool,
    /// The last progress text that was printed.
    last_text: String,
    last_text_at: Instant,
}

/// What follows a redacted address.
const ADDRESS_ADVICE: &str =
    "`rustbalance status` shows the address, and the setting `hostname_file` writes it to a file";

/// The shortest time between two progress lines.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

impl ProgressPrinter {
    fn new() -> ProgressPrinter {
        let now = clock::now();
        ProgressPrinter {
            is_terminal: std::io::stdout().is_terminal(),
            started: now,
            printed_onions: Vec::new(),
            printed_ready: false,
            last_text: String::new(),
            last_text_at: now,
        }
    }

    /// Whether the current progress text has not been printed yet.
    fn has_unprinted(&self, progress: &Progress) -> bool {
        !progress.text.is_empty() && self.last_text != progress.text
    }

    fn print(&mut self, progress: &Progress) {
        let mut stdout = std::io::stdout().lock();
        for onion in &progress.onions {
            if self.printed_onions.contains(onion) {
                continue;
            }
            let _ = if self.is_terminal {
                writeln!(stdout, "onion {onion}")
            } else {
                writeln!(stdout, "onion {REDACTED} ({ADDRESS_ADVICE})")
            };
        }
        self.printed_onions.clone_from(&progress.onions);
        if progress.ready && !self.printed_ready {
            self.printed_ready = true;
            let _ = writeln!(stdout, "ready");
            let seconds = clock::since(self.started).as_secs_f32();
            inform(&format_args!("ready after {seconds:.1} s"));
        }
        // Standard output may be closed; that is no reason to stop serving.
        let _ = stdout.flush();
        if self.has_unprinted(progress) && clock::since(self.last_text_at) >= PROGRESS_INTERVAL {
            inform(&format_args!("{:?}: {}", progress.state, progress.text));
            self.last_text.clone_from(&progress.text);
            self.last_text_at = clock::now();
        }
    }
}
