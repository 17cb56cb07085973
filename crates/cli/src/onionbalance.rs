//! `run --onionbalance`: loads OnionBalance's configuration file and environment variables.
//!
//! | variable | effect |
//! |---|---|
//! | `ONIONBALANCE_CONFIG` | the configuration file, if `--onionbalance` has no value |
//! | `ONIONBALANCE_STATUS_SOCKET_LOCATION` | the status socket; overrides the file's setting |
//! | `ONIONBALANCE_LOG_LEVEL` | the log's level, unless RustBalance's configuration sets it |
//! | any other `ONIONBALANCE_*` | a warning |

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use rustbalance_config::{FullConfig, LogConfig};

use crate::args::RunArgs;
use crate::importers::onionbalance::{InProcess, LocalPorts, OnionBalance};

/// The prefix of OnionBalance's environment variables.
const PREFIX: &str = "ONIONBALANCE_";
const CONFIG: &str = "ONIONBALANCE_CONFIG";
const CONFIG_DEFAULT: &str = "config.yaml";
const STATUS_SOCKET: &str = "ONIONBALANCE_STATUS_SOCKET_LOCATION";
const LOG_LEVEL: &str = "ONIONBALANCE_LOG_LEVEL";
/// Variables that RustBalance ignores, each with the reason.
const IGNORED: [(&str, &str); 2] = [
    (
        "ONIONBALANCE_TOR_CONTROL_SOCKET",
        "there is no tor beside RustBalance, so that no control port is asked",
    ),
    ("ONIONBALANCE_LOG_LOCATION", "the log goes to standard error, and from there to the journal"),
];

/// The names and values of the variables that begin with [`PREFIX`].
struct Environment(Vec<(String, OsString)>);

/// Loads the configuration of `run --onionbalance FILE`.
///
/// # Errors
/// One message for each mistake in the configuration or the arguments.
pub(crate) fn config(file: Option<&Path>, args: &RunArgs) -> Result<FullConfig, Vec<String>> {
    let with_prefix = |(name, value): (OsString, OsString)| {
        let name = name.into_string().ok().filter(|name| name.starts_with(PREFIX))?;
        Some((name, value))
    };
    let environment = Environment(std::env::vars_os().filter_map(with_prefix).collect());
    let in_process = in_process_instances(args)?;
    let config = OnionBalance::load(&environment.config_file(file))
        .and_then(|loaded| loaded.into_config(args.config.as_deref(), in_process.as_ref()))
        .map_err(|error| error.messages())?;
    Ok(environment.apply(config))
}

/// Returns the instances that this process runs itself, in addition to those that OnionBalance's
/// file lists. Returns `None` if the command line asks for none.
fn in_process_instances(args: &RunArgs) -> Result<Option<InProcess>, Vec<String>> {
    let target = if args.hello {
        // The instances serve the built-in test page.
        LocalPorts::Hello
    } else if !args.backend.is_empty() {
        LocalPorts::Backends(args.backend.clone())
    } else if args.instances.is_none() {
        return Ok(None);
    } else {
        let error = "--instances: OnionBalance's configuration does not say what instances in \
                     this process shall serve; give a --backend, or convert it with \
                     `rustbalance import onionbalance` and add [[service.port]]";
        return Err(vec![error.to_owned()]);
    };
    Ok(Some(InProcess { instances: args.instances, target }))
}

impl Environment {
    /// Returns a variable's value; an empty value counts as unset.
    fn value(&self, name: &str) -> Option<&OsStr> {
        let found = self.0.iter().find(|(variable, _)| variable == name);
        found.map(|(_, value)| value.as_os_str()).filter(|value| !value.is_empty())
    }

    /// Returns the path of OnionBalance's file: `argument`, else [`CONFIG`]'s value, else the
    /// default.
    fn config_file(&self, argument: Option<&Path>) -> PathBuf {
        match (argument, self.value(CONFIG)) {
            (Some(argument), _) => argument.to_owned(),
            (None, Some(path)) => PathBuf::from(path),
            (None, None) => PathBuf::from(CONFIG_DEFAULT),
        }
    }

    /// Returns `config` with the environment's overrides applied.
    fn apply(&self, mut config: FullConfig) -> FullConfig {
        if let Some(socket) = self.value(STATUS_SOCKET) {
            let socket = PathBuf::from(socket);
            let socket = std::path::absolute(&socket).unwrap_or(socket);
            config.admin.onionbalance_socket = Some(socket);
        }
        if let Some(level) = self.value(LOG_LEVEL)
            && config.log.level == LogConfig::default().level
        {
            match directives(&level.to_string_lossy()) {
                Some(directives) => config.log.level = directives,
                None => config.warnings.push(format!(
                    "{LOG_LEVEL}: there is no level {level:?}; write debug, info, warning, error \
                     or critical"
                )),
            }
        }
        let known = [CONFIG, STATUS_SOCKET, LOG_LEVEL];
        for (name, _) in self.0.iter().filter(|(name, _)| !known.contains(&name.as_str())) {
            let reason =
                IGNORED.iter().find(|(ignored, _)| ignored == name).map(|(_, reason)| *reason);
            let reason = reason.unwrap_or("neither OnionBalance nor RustBalance reads it");
            config.warnings.push(format!("{name}: it has no effect: {reason}"));
        }
        config
    }
}

/// Translates an OnionBalance log level into tracing directives.
fn directives(level: &str) -> Option<String> {
    Some(match level.to_lowercase().as_str() {
        "debug" => "warn,rustbalance=debug,tor_netdir=error".to_owned(),
        "info" => LogConfig::default().level,
        "warning" | "warn" => "warn,tor_netdir=error".to_owned(),
        "error" | "critical" | "fatal" => "error".to_owned(),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use rustbalance_config::from_backends;

    use super::{CONFIG, Environment, LOG_LEVEL, STATUS_SOCKET};

    fn environment(variables: &[(&str, &str)]) -> Environment {
        let own = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).into());
        Environment(variables.iter().map(own).collect())
    }

    #[test]
    fn the_file_is_the_typed_one_then_the_environments_then_the_default() {
        let named = environment(&[(CONFIG, "/etc/ob.yaml")]);
        assert_eq!(named.config_file(Some(Path::new("a.yaml"))), Path::new("a.yaml"));
        assert_eq!(named.config_file(None), Path::new("/etc/ob.yaml"));
        assert_eq!(environment(&[(CONFIG, "")]).config_file(None), Path::new("config.yaml"));
    }

    #[test]
    fn what_makes_sense_is_done_and_the_rest_is_told() {
        let plain = || from_backends(&[], true);
        let config = environment(&[
            (STATUS_SOCKET, "/run/ob/control"),
            (LOG_LEVEL, "WARNING"),
            ("ONIONBALANCE_TOR_CONTROL_SOCKET", "/run/tor/control"),
            ("ONIONBALANCE_RUN_DIRECTORY", "/run/ob"),
        ])
        .apply(plain());
        assert_eq!(config.onionbalance_socket(), Some(PathBuf::from("/run/ob/control")));
        assert_eq!(config.log.level, "warn,tor_netdir=error");
        let [control, run] = &config.warnings[..] else { panic!("{:?}", config.warnings) };
        assert!(control.starts_with("ONIONBALANCE_TOR_CONTROL_SOCKET: "), "{control}");
        assert!(run.starts_with("ONIONBALANCE_RUN_DIRECTORY: "), "{run}");

        let mut with_level = plain();
        with_level.log.level = "info".to_owned();
        let kept = environment(&[(LOG_LEVEL, "debug")]).apply(with_level);
        assert_eq!(kept.log.level, "info");
        let wrong = environment(&[(LOG_LEVEL, "loud")]).apply(plain());
        assert!(wrong.warnings[0].contains("loud"), "{:?}", wrong.warnings);
        assert_eq!(environment(&[]).apply(plain()).warnings, [""; 0]);
    }
}
