//! `rustbalance doctor`: checks this machine and the configuration for problems before a start.
//!
//! Each finding is a line: `ok`, `warn` or `fail`, what was checked, what was found, and what to
//! do. The last line reports what `rustbalance tune apply` would change. The command starts and
//! writes nothing, and exits with 1 if any check fails.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use rustbalance_admin::client;
use rustbalance_config::{ConfigError, FullConfig, ServiceConfig, from_backends, workload};
use rustbalance_host::doctor::{Finding, Grade, capacity, finding, guards, machine};
use rustbalance_host::{sizing, tune};
use rustbalance_node::preflight::state_files::FileProblems;
use rustbalance_node::preflight::{self, Lasts, StartProblem};
use rustbalance_node::resources::capacity::configured_plan;
use rustbalance_proxy::config::{BackendAddress, ListenConfig};
use rustbalance_status::{FullStatus, NodeStatus, warnings};
use rustbalance_types::clock::{self, rfc3339};
use rustbalance_vault::Ending;
use rustbalance_vault::unlock::{Found, Unlocker};

use crate::args::EXIT_FAILED;
use crate::output::{print_stdout, variant_name};
use crate::{configuration, local_backends, package};

/// The description at the top of `doctor --help`.
pub(crate) const LONG: &str = "Look for what would go wrong on this machine: clock, cores, limits, \
    memory locking, directories.\n\nSays what to do about each, and changes nothing.";

/// Arguments of `doctor`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance doctor\n  \
        rustbalance doctor --config rustbalance.toml --rate 500")]
pub(crate) struct DoctorArgs {
    /// Check this configuration's directories, keys and local backends too; root has the package's
    /// by default
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// The config.yaml of OnionBalance or GoBalance, as `run --onionbalance` takes it
    #[arg(long, value_name = "CONFIG.yaml")]
    pub(crate) onionbalance: Option<PathBuf>,
    /// Print a JSON list of {"grade", "what", "text"} instead of lines
    #[arg(long)]
    pub(crate) json: bool,
    /// Say which configuration can carry this rate, in Mbit/s
    #[arg(long, value_name = "MBIT")]
    pub(crate) rate: Option<u32>,
}

/// Runs `rustbalance doctor`.
pub(crate) fn run(args: &DoctorArgs) -> ExitCode {
    let mut findings = machine::findings();
    let loaded = configuration::from_files(args.config.as_deref(), args.onionbalance.as_deref());
    let loaded = loaded.or_else(|| configuration::from_files(package::file_for_root(), None));
    let loaded = loaded.map(|loaded| loaded.and_then(package::as_its_unit));
    let valid_config = loaded.as_ref().and_then(|loaded| loaded.as_ref().ok());
    let workload = valid_config.map(workload);
    let tuning = machine::tuning(&tune::pending_changes(workload.as_ref()));
    let defaults = from_backends(&[], true);
    let config = if loaded.is_none() { Some(&defaults) } else { valid_config };
    let capacity = config.map(|config| {
        if config.single_onion.is_some() {
            return capacity::of_single_onion();
        }
        capacity::capacity(configured_plan(config), args.rate)
    });
    findings.extend(configuration_findings(loaded));
    findings.extend(capacity);
    findings.push(tuning);
    print_stdout(&render(&findings, args.json));
    exit_code(&findings)
}

/// Checks a configuration's directories, keys and settings for arti. Checks the default
/// configuration if `loaded` is `None`.
fn configuration_findings(loaded: Option<Result<FullConfig, ConfigError>>) -> Vec<Finding> {
    let config = match loaded {
        Some(Ok(config)) => config,
        Some(Err(error)) => return vec![finding(Grade::Fail, "configuration", error.to_string())],
        None => from_backends(&[], true),
    };
    let user_warning = match configuration::enter_service_user(&config) {
        Ok(warning) => warning,
        Err(error) => return vec![finding(Grade::Fail, "state_dir", error)],
    };
    let problems = preflight::problems(&config);
    let mut findings: Vec<Finding> = problems.iter().map(start_problem_finding).collect();
    let warnings = user_warning.into_iter().chain(preflight::metrics_token_warning(&config));
    findings.extend(warnings.map(|text| finding(Grade::Warn, "configuration", text)));
    let has_no_problem = |what: &str| problems.iter().all(|problem| problem.what != what);
    if has_no_problem("state_dir") {
        let usability = if config.state_dir.exists() { "can be used" } else { "can be made" };
        let text = format!("{} {usability}", config.state_dir.display());
        findings.push(finding(Grade::Ok, "state_dir", text));
        let warnings = FileProblems::find(&config).warnings.into_iter();
        findings.extend(warnings.map(|text| finding(Grade::Warn, "state_dir", text)));
    }
    if has_no_problem("admin socket") {
        let text = format!("{} can be made", config.admin_socket().display());
        findings.push(finding(Grade::Ok, "admin socket", text));
    }
    if has_no_problem("listener") {
        findings.extend(config.listens.iter().map(|listen| {
            finding(Grade::Ok, "listener", format!("no other process has {}", listen.address))
        }));
    }
    findings.extend(local_backends::try_each(&config).into_iter().map(|tried| match tried {
        Ok(text) => finding(Grade::Ok, "backend", text),
        Err(text) => finding(Grade::Warn, "backend", text),
    }));
    let is_running = problems.iter().any(|problem| problem.lasts == Lasts::Running);
    let status = is_running.then(|| client::status(&config.admin_socket()).ok()).flatten();
    findings.extend(network_findings(&config, status.as_ref()));
    let cluster = preflight::cluster_warning(&config, &problems);
    findings.extend(cluster.map(|text| finding(Grade::Fail, "cluster", text)));
    findings.extend(status.into_iter().flat_map(process_findings));
    findings.extend(key_findings(&config));
    let log = crate::logging::check(&config.log).err();
    findings.extend(log.map(|text| finding(Grade::Fail, "log", text)));
    // Check that each core that carries data can get an io_uring.
    findings.push(machine::rings(sizing::plan(&workload(&config)).data.len()));
    findings.push(guards(configured_plan(&config)));
    let over_tcp = |listen: &ListenConfig| matches!(listen.address, BackendAddress::Tcp(_));
    findings.extend(config.listens.iter().any(over_tcp).then(machine::listeners));
    findings
}

/// Checks the way to the Tor network, and the addresses to listen at. A running process knows
/// more, and has the `status`. Without one, the proxy and the cached consensus are asked.
fn network_findings(config: &FullConfig, status: Option<&FullStatus>) -> Vec<Finding> {
    let trouble = status.and_then(|status| status.network.trouble.clone());
    let texts = trouble.or_else(|| preflight::route_warning(config)).into_iter();
    let texts = texts.chain(preflight::address_warnings(config));
    let mut findings = Vec::from_iter(texts.map(|text| finding(Grade::Warn, "network", text)));
    if status.is_none() {
        findings.extend(preflight::proxy_result(config).map(|tried| match tried {
            Ok(text) => finding(Grade::Ok, "network", text),
            Err(text) => finding(Grade::Warn, "network", text),
        }));
        findings.extend(preflight::missing_protocols(config).map(|missing| {
            let grade = if missing.required_at.is_some() { Grade::Fail } else { Grade::Warn };
            finding(grade, "network", missing.to_string())
        }));
    }
    findings
}

/// Repeats the warnings of the running process. Also warns of each node of its cluster that has a
/// problem, such as a port that the node lacks.
fn process_findings(status: FullStatus) -> Vec<Finding> {
    let own = warnings::of_process(&status).into_iter().map(|text| ("process", text));
    let members = status.cluster.into_iter().flat_map(|cluster| cluster.members);
    let text = |member: NodeStatus| Some(format!("node {:?}: {}", member.node, member.reason?));
    let of_nodes = members.filter_map(text).map(|text| ("cluster", text));
    own.chain(of_nodes).map(|(what, text)| finding(Grade::Warn, what, text)).collect()
}

/// Reports when each service's credentials (keys derived for some time periods) expire. On a
/// cluster node, also warns of each master key that is not sealed (encrypted on disk). Skips the
/// check if a key file is unreadable, because [`preflight`] reports that.
fn key_findings(config: &FullConfig) -> Vec<Finding> {
    // A closed `Unlocker` decrypts nothing, so `Found::Keys` comes only from an unsealed file.
    let keys = preflight::existing_keys(config, &Unlocker::closed()).unwrap_or_default();
    let check_keys = |(service, keys): (&ServiceConfig, Option<Found>)| {
        let Some(Found::Keys(keys)) = keys else { return None };
        let Some(until) = keys.until() else {
            // Only a master key has no expiry.
            return config.cluster.enabled.then(|| unsealed_key_warning(config, service));
        };
        let (grade, text) = match keys.ending(clock::wall()) {
            None => (Grade::Ok, format!("they last until {}", rfc3339(until))),
            Some((Ending::Over, text)) => (Grade::Fail, text),
            Some((_, text)) => (Grade::Warn, text),
        };
        Some(finding(grade, "credentials", format!("service {:?}: {text}", service.settings.name)))
    };
    config.services.iter().zip(keys).filter_map(check_keys).collect()
}

/// Returns the warning about a node's unsealed master key, with the command that seals it.
fn unsealed_key_warning(config: &FullConfig, service: &ServiceConfig) -> Finding {
    let name = &service.settings.name;
    let file = config.key_file(service);
    let text = format!(
        "service {name:?}: the master key is on this node's disk unsealed, in {file}; run \
         `rustbalance vault seal`",
        file = file.display()
    );
    finding(Grade::Warn, "key", text)
}

/// Converts a problem that would keep `rustbalance run` from starting into a failed finding. If the
/// problem is only that the service already runs, the finding is a warning.
fn start_problem_finding(problem: &StartProblem) -> Finding {
    match problem.lasts {
        Lasts::Running => {
            let text = "the service is running; `rustbalance status` shows its state";
            finding(Grade::Warn, problem.what, text)
        }
        _ => finding(Grade::Fail, problem.what, problem.text.clone()),
    }
}

/// Formats the findings as lines, or as a JSON list of `{"grade", "what", "text"}`.
fn render(findings: &[Finding], json: bool) -> String {
    if json {
        return format!("{}\n", serde_json::json!(findings));
    }
    let line = |finding: &Finding| {
        let grade = variant_name(finding.grade);
        format!("{grade:<5} {:<14} {}\n", finding.what, finding.text)
    };
    findings.iter().map(line).collect()
}

/// Returns 1 if a check has failed.
fn exit_code(findings: &[Finding]) -> ExitCode {
    match findings.iter().map(|finding| finding.grade).max() {
        Some(Grade::Fail) => ExitCode::from(EXIT_FAILED),
        _ => ExitCode::SUCCESS,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;
    use std::process::ExitCode;

    use rustbalance_config::FullConfig;

    use super::{Grade, configuration_findings, exit_code, finding, render};

    #[test]
    fn only_a_failure_is_a_failure() {
        let warned = [finding(Grade::Ok, "a", "fine"), finding(Grade::Warn, "b", "slow")];
        assert_eq!(exit_code(&warned), ExitCode::SUCCESS);
        let failed = [finding(Grade::Fail, "a", "broken"), finding(Grade::Ok, "b", "fine")];
        assert_eq!(exit_code(&failed), ExitCode::from(1));
    }

    #[test]
    fn findings_are_lines_or_json() {
        let findings = [finding(Grade::Warn, "clock", "is it right?")];
        assert_eq!(render(&findings, false), "warn  clock          is it right?\n");
        let json = "[{\"grade\":\"warn\",\"what\":\"clock\",\"text\":\"is it right?\"}]";
        let read = |text: &str| serde_json::from_str::<serde_json::Value>(text).expect("JSON");
        assert_eq!(read(&render(&findings, true)), read(json));
    }

    #[test]
    fn a_state_directory_that_others_can_read_fails() {
        let state_dir = |path: &std::path::Path| {
            let file = path.with_extension("toml");
            let text = format!(
                "state_dir = {path:?}\n[[service]]\n[[service.port]]\nvirtual = 80\nhello = true\n"
            );
            std::fs::write(&file, text).expect("the directory is writable");
            let findings = configuration_findings(Some(FullConfig::load(&file)));
            let found = findings.iter().find(|finding| finding.what == "state_dir");
            found.unwrap_or_else(|| panic!("{findings:?}")).grade
        };
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("state");
        assert_eq!(state_dir(&path), Grade::Ok);
        assert!(!path.exists(), "nothing is made");
        std::fs::create_dir(&path).expect("a new directory");
        let chmod = |mode| {
            let permissions = std::fs::Permissions::from_mode(mode);
            std::fs::set_permissions(&path, permissions).expect("the directory is writable");
        };
        chmod(0o755);
        assert_eq!(state_dir(&path), Grade::Fail);
        chmod(0o700);
        assert_eq!(state_dir(&path), Grade::Ok);
    }

    #[test]
    fn listeners_over_tcp_are_checked_and_no_others() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let checked = |address: &str| {
            let file = directory.path().join("rustbalance.toml");
            let text = format!(
                "state_dir = \"state\"\n[[service]]\n[[service.port]]\nvirtual = 80\n\
                 hello = true\n[[listen]]\naddress = \"{address}\"\nvirtual = 80\n"
            );
            std::fs::write(&file, text).expect("the directory is writable");
            let findings = configuration_findings(Some(FullConfig::load(&file)));
            assert!(findings.iter().all(|finding| finding.what != "configuration"), "{findings:?}");
            findings.iter().any(|finding| finding.what == "listeners")
        };
        assert!(checked("127.0.0.1:8090"));
        assert!(!checked("unix:front.sock"));
    }

    #[test]
    fn a_control_port_that_cannot_be_opened_fails() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("loopback is up");
        let address = taken.local_addr().expect("it is bound");
        let text =
            format!("state_dir = 'state'\n[control]\nlisten = '{address}'\ncookie_file = 'cookie'");
        let config = FullConfig::from_text(&text, &directory.path().join("rustbalance.toml"));
        let findings = configuration_findings(Some(config));
        let found = findings.iter().find(|finding| finding.what == "control port");
        assert_eq!(found.map(|finding| finding.grade), Some(Grade::Fail), "{findings:?}");
    }

    #[test]
    fn a_configuration_that_cannot_be_read_is_a_finding() {
        let findings = configuration_findings(Some(FullConfig::load(
            "/nonexistent/rustbalance.toml".as_ref(),
        )));
        assert_eq!(findings.len(), 1);
        assert_eq!((findings[0].grade, findings[0].what), (Grade::Fail, "configuration"));
    }
}
