//! Both sides of a reload: the command `rustbalance reload`, and the work of the running process,
//! which SIGHUP and the control port start too.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use rustbalance_admin::{ReloadAnswer, client};
use rustbalance_config::{AdminConfig, FullConfig, ServiceConfig, restart};
use rustbalance_node::{Changes, Notice, Running, binary};

use crate::args::{EXIT_CONFIG, EXIT_FAILED, RunArgs, Target};
use crate::logging::{self, inform, warn};
use crate::output::{fail, print_stdout, with_socket};
use crate::{configuration, target};

/// The description at the top of `reload --help`.
pub(crate) const LONG: &str = "Apply a changed configuration to the running service.\n\n\
    The process reads its file again, as at SIGHUP. The command prints what was applied, and what \
    needs a restart. If the file is wrong, the service stays as it is, and the command prints each \
    mistake and exits with 78. It exits with 1 if a service stays withheld.";

/// Arguments of `reload`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance reload\n  \
        rustbalance reload --config /etc/rustbalance/shop.toml")]
pub(crate) struct ReloadArgs {
    #[command(flatten)]
    pub(crate) target: Target,

    /// The state directory, if the process was started with --state-dir
    #[arg(long, value_name = "DIR", conflicts_with = "socket")]
    pub(crate) state_dir: Option<PathBuf>,
}

/// Runs `rustbalance reload`.
pub(crate) fn run(args: &ReloadArgs) -> ExitCode {
    let ask = |socket: &Path| match client::reload(socket) {
        Ok(answer) => print(&answer),
        Err(error) => fail(EXIT_FAILED, error),
    };
    match &args.state_dir {
        Some(state_dir) => ask(&socket_in(state_dir, &args.target)),
        None => with_socket(&args.target, ask),
    }
}

/// Returns the admin socket of a process that was started with `--state-dir`. A wrong configuration
/// is no error here: the process reports it, and still shuts removed clients out.
fn socket_in(state_dir: &Path, target: &Target) -> PathBuf {
    let config = target::load_config(target).ok().flatten();
    let configured = config.map(|config| state_dir.join(config.admin.socket));
    let configured = configured.filter(|socket| socket.exists());
    configured.unwrap_or_else(|| state_dir.join(AdminConfig::default().socket))
}

fn print(answer: &ReloadAnswer) -> ExitCode {
    answer.applied.iter().for_each(|change| print_stdout(&format!("applied: {change}\n")));
    answer.notices.iter().for_each(|notice| print_stdout(&format!("{notice}\n")));
    if !answer.problems.is_empty() {
        let code = if answer.is_transient { EXIT_FAILED } else { EXIT_CONFIG };
        return fail(code, format!("the reload has failed:\n{}", answer.problems.join("\n")));
    }
    if answer.applied.is_empty() {
        print_stdout("no setting was applied; keys and authorized clients were read again\n");
    }
    if !answer.withheld.is_empty() {
        let reasons = answer.withheld.join("\n");
        return fail(EXIT_FAILED, format!("not every service is served:\n{reasons}"));
    }
    ExitCode::SUCCESS
}

/// Reloads the running process from the files that its command line names.
pub(crate) struct Reloader<'a> {
    pub(crate) args: &'a RunArgs,
    /// The configuration of the start, or of the last reload that has succeeded.
    pub(crate) in_force: FullConfig,
}

impl Reloader<'_> {
    /// Reads the configuration again, applies it, and logs the result.
    pub(crate) fn reload(&mut self, running: &Running) -> ReloadAnswer {
        let mut answer = ReloadAnswer::default();
        if let Err(problems) = self.apply(running, &mut answer) {
            if answer.is_transient {
                warn(&"reload: the configuration cannot be applied now; reload again later");
            } else {
                warn(&"reload: the configuration is wrong, and nothing has changed");
            }
            problems.iter().for_each(|problem| warn(problem));
            answer.problems = problems;
        }
        answer
    }

    fn apply(&mut self, running: &Running, answer: &mut ReloadAnswer) -> Result<(), Vec<String>> {
        let mut notify = |notice: Notice| {
            answer.notices.push(notice.to_string());
            logging::notice("reload: ", &notice);
        };
        let config = self
            .load()
            .inspect_err(|problems| binary::refuse_reload(running, problems, &mut notify))?;
        let changes = running.reconfigure(&config, notify).map_err(|error| {
            answer.is_transient = error.is_transient();
            error.problems().to_vec()
        })?;
        logging::set_level(&config.log);
        answer.applied = service_changes(&changes, &self.in_force, &config);
        answer.applied.iter().for_each(|change| inform(&format_args!("reload: {change}")));
        inform(
            &"reload: services, listeners and the log's level are as the configuration says now",
        );
        let keys = restart::applied(&self.in_force, &config).into_iter();
        answer.applied.extend(keys.filter(|key| !changes.deferred.contains(key)));
        answer.notices.extend(config.warnings.iter().map(|text| format!("warning: {text}")));
        answer.withheld = running.full_status().withheld.iter().map(ToString::to_string).collect();
        self.in_force = config;
        Ok(())
    }

    fn load(&self) -> Result<FullConfig, Vec<String>> {
        let config = configuration::from_run_args(self.args)?;
        logging::check(&config.log).map_err(|error| vec![error])?;
        Ok(config)
    }
}

/// Returns a line for each change of the services and the listeners.
fn service_changes(changes: &Changes, old: &FullConfig, new: &FullConfig) -> Vec<String> {
    let Changes { added, changed, removed, listeners, .. } = changes;
    let mut lines = Vec::new();
    for (names, change) in
        [(added, "is added"), (changed, "has new settings"), (removed, "is removed")]
    {
        lines.extend(names.iter().map(|name| format!("service {name:?} {change}")));
    }
    for service in &new.services {
        // Every field is named, so none can change without a line. `changes` covers `settings`.
        let ServiceConfig {
            settings,
            key_path,
            credentials_path,
            has_clusters_key,
            is_declared_public,
            circuit_limits,
            ports,
            hostname_file,
            intro_instances,
            // These follow from keys of the process.
            link_route: _,
            has_direct_links: _,
        } = service;
        let name = &settings.name;
        let before = old.services.iter().find(|before| before.settings.name == *name);
        let Some(before) = before else { continue };
        if before.ports != *ports {
            lines.push(format!("service {name:?} has new ports or backends"));
        }
        let differs = before.circuit_limits != *circuit_limits
            || before.key_path != *key_path
            || before.credentials_path != *credentials_path
            || before.has_clusters_key != *has_clusters_key
            || before.is_declared_public != *is_declared_public
            || before.hostname_file != *hostname_file
            || before.intro_instances != *intro_instances;
        if differs && !changed.contains(name) && !added.contains(name) {
            lines.push(format!("service {name:?} has new settings"));
        }
    }
    lines.extend(listeners.then(|| "listeners are opened or closed".to_owned()));
    lines
}
