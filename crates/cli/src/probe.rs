//! `rustbalance probe`: visits an onion service as a client, and prints the steps. The module
//! `route` decides whether a running process makes the visit, or this command with its own Tor
//! stack.

mod route;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use rustbalance_admin::client::{self, AskError};
use rustbalance_node::standalone_probe;
use rustbalance_onion::probe::{ProbeAddress, ProbePath, ProbeReport, ProbeTarget};
use rustbalance_types::secret::SecretBytes;
use rustbalance_vault::client_keys::read_private;

use self::route::ProbeRoute;
use crate::args::{EXIT_CONFIG, EXIT_FAILED, EXIT_USAGE, Target};
use crate::output::{TextTable, fail, json, print_stdout};
use crate::service_user::ServiceUser;
use crate::{limits, process};

/// The description at the top of `probe --help`.
pub(crate) const LONG: &str = "Visit an onion service as a client does, and print each step with \
    its time and the cause of a failure: each HSDir, each introduction point, the rendezvous, the \
    first byte.\n\n\
    On another machine the probe connects to Tor by itself, and keeps its guards for the next run. \
    With the --config or --socket of a running process, that process makes the visit over its own \
    links. On a service's machine the probe opens links of its own only if you ask for that.";

/// Arguments of `probe`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance probe ADDRESS.onion\n  \
        rustbalance probe ADDRESS.onion:8080 --path /health --json\n  \
        rustbalance probe ADDRESS.onion --config rustbalance.toml\n\n\
        Exit codes: 0 served, 1 not served, 64 wrong command line, 78 wrong configuration.")]
pub(crate) struct ProbeArgs {
    /// The service; the port is 80 unless given
    #[arg(value_name = "ADDRESS.onion[:PORT]")]
    pub(crate) address: ProbeAddress,

    /// The path of the HTTP request; any answer counts as served
    #[arg(long, value_name = "PATH", default_value = "/")]
    pub(crate) path: ProbePath,

    /// Send no request: an open stream counts as served
    #[arg(long, conflicts_with = "path")]
    pub(crate) connect_only: bool,

    /// The .auth_private file of a client that a private service has authorized
    #[arg(long, value_name = "FILE")]
    pub(crate) client_key: Option<PathBuf>,

    /// The time limit of the whole probe
    #[arg(
        long,
        value_name = "SECONDS",
        default_value_t = limits::CLIENT_PROBE_SECONDS_DEFAULT,
        value_parser = clap::value_parser!(u64).range(1..=limits::CLIENT_PROBE_SECONDS_MAX)
    )]
    pub(crate) timeout: u64,

    /// Print a JSON object instead of a table
    #[arg(long)]
    pub(crate) json: bool,

    /// Connect to Tor with the probe's own guards, even on a service's machine
    #[arg(long, conflicts_with = "socket")]
    pub(crate) standalone: bool,

    /// With --standalone: keep the guards below this directory
    #[arg(long, value_name = "DIR", requires = "standalone")]
    pub(crate) state_dir: Option<PathBuf>,

    /// Which running process is meant.
    #[command(flatten)]
    pub(crate) process: Target,
}

/// The advice for a probe that has no process to ask, on a machine that has a service.
const STANDALONE_ADVICE: &str =
    "--standalone probes without the process, but shows this machine to further guards";

/// Runs `rustbalance probe`.
pub(crate) fn run(args: &ProbeArgs) -> ExitCode {
    let report = match visit(args) {
        Ok(report) => report,
        Err(code) => return code,
    };
    let text = if args.json { json(&report) } else { format_report(&report) };
    print_stdout(&text);
    if report.served { ExitCode::SUCCESS } else { ExitCode::from(EXIT_FAILED) }
}

/// Makes the probe. If none can be made, prints the reason and returns the exit code.
fn visit(args: &ProbeArgs) -> Result<ProbeReport, ExitCode> {
    let path = (!args.connect_only).then(|| args.path.clone());
    let target = ProbeTarget { address: args.address, path, seconds: args.timeout };
    // The route comes first, because its configuration may name a group that shares the key.
    let route = route::choose(args).map_err(|error| error.report())?;
    let client_key = args.client_key.as_deref().map(read_client_key).transpose()?;
    match route {
        ProbeRoute::Process(socket) => {
            let time_limit = target.time_limit();
            let report = client::probe(&socket, &target, time_limit, client_key.as_ref());
            report.map_err(|error| match &error {
                AskError::NotListening { .. } => {
                    fail(EXIT_FAILED, format!("{error}; {STANDALONE_ADVICE}"))
                }
                _ => fail(EXIT_FAILED, &error),
            })
        }
        ProbeRoute::Standalone(config) => {
            let entered = ServiceUser::needed_for(&config.state_dir).enter();
            entered.map_err(|error| fail(EXIT_FAILED, error))?;
            process::prepare();
            let report = standalone_probe::run(&config, &target, client_key);
            report.map_err(|error| {
                let status = if error.is_transient() { EXIT_FAILED } else { EXIT_CONFIG };
                fail(status, &error)
            })
        }
        ProbeRoute::Undecided => {
            let text = "a service runs on this machine, or has run here: give the --config or \
                        --socket of its process";
            Err(fail(EXIT_USAGE, format!("{text}; {STANDALONE_ADVICE}")))
        }
    }
}

fn read_client_key(file: &Path) -> Result<SecretBytes<32>, ExitCode> {
    match read_private(file) {
        Ok(key) => Ok(SecretBytes::<32>::copied_from(&key)),
        Err(error) => Err(fail(EXIT_CONFIG, format!("--client-key: {error}"))),
    }
}

/// Formats a table of the steps, and a last line with the result.
fn format_report(report: &ProbeReport) -> String {
    let table = TextTable::new(&report.steps)
        .column("step", |step| match step.number {
            Some(number) => format!("{} {number}", step.step),
            None => step.step.to_string(),
        })
        .column("time", |step| format!("{} ms", step.time_ms))
        .column("result", |step| if step.ok { "ok" } else { "FAILED" })
        .column("detail", |step| &step.detail);
    let ProbeReport { address, time_ms, .. } = report;
    let result = match (&report.failed_step, &report.cause) {
        (Some(step), Some(cause)) => format!("not served after {time_ms} ms; {step}: {cause}"),
        _ => format!("served in {time_ms} ms"),
    };
    format!("{}\n{address}: {result}\n", table.render())
}

#[cfg(test)]
mod tests {
    use rustbalance_onion::probe::ProbeReport;

    use super::format_report;

    /// A report with the fields that `docs/reference/probe.md` lists.
    const REPORT: &str = r#"{ "address": "x.onion:81", "served": false, "time_ms": 950,
      "failed_step": "stream", "cause": "refused", "http_status": null, "steps": [
        { "step": "hsdir", "number": 2, "ok": true, "time_ms": 310, "detail": "revision 7" },
        { "step": "stream", "number": null, "ok": false, "time_ms": 40, "detail": "refused" } ] }"#;

    #[test]
    fn each_step_has_a_line_and_the_last_line_has_the_result() {
        let mut report: ProbeReport = serde_json::from_str(REPORT).expect("the contract");
        let expected = [
            "step     time    result  detail",
            "HSDir 2  310 ms  ok      revision 7",
            "stream   40 ms   FAILED  refused",
            "",
            "x.onion:81: not served after 950 ms; stream: refused",
        ];
        assert_eq!(format_report(&report).lines().collect::<Vec<_>>(), expected);
        report.failed_step = None;
        report.cause = None;
        assert!(format_report(&report).ends_with("\nx.onion:81: served in 950 ms\n"));
    }
}
