//! `rustbalance admin`: prints the dashboard's access tokens. It reads them from their files, so
//! the service need not be running.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use rustbalance_admin::http::token::{ADMIN_TOKEN, METRICS_TOKEN, Token, local_url, login_url};
use rustbalance_config::{DASHBOARD_SERVICE, FullConfig, Overrides, from_backends, with_overrides};
use rustbalance_vault::MasterKey;

use crate::output::{finish, print_stdout};
use crate::target::{TargetError, locate};
use crate::{configuration, package};

/// Arguments of `admin`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance admin token --url        open this in a browser\n  \
        curl -H \"Authorization: Bearer $(rustbalance admin token)\" \\\n       \
        http://127.0.0.1:9180/api/v1/status\n  \
        rustbalance admin token --metrics    for Prometheus\n\n\
        The dashboard is off unless the configuration has `listen` under [admin].")]
pub(crate) struct AdminArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub(crate) command: AdminSubcommand,
}

/// The subcommands of `admin`.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum AdminSubcommand {
    /// Print the token that opens the dashboard and the API
    Token(TokenArgs),
}

/// Which token, and how.
#[derive(Clone, Debug, Args)]
pub(crate) struct TokenArgs {
    /// Print a URL that logs a browser in
    #[arg(long, conflicts_with = "metrics")]
    pub(crate) url: bool,

    /// Print the URL for Tor Browser, where the dashboard is an onion service
    #[arg(long, conflicts_with_all = ["metrics", "url"])]
    pub(crate) onion: bool,

    /// Print the token that opens only /metrics
    #[arg(long)]
    pub(crate) metrics: bool,

    /// The configuration file of the running service
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,

    /// The config.yaml of OnionBalance or GoBalance of the running service, alone or with --config
    #[arg(long, value_name = "CONFIG.yaml")]
    pub(crate) onionbalance: Option<PathBuf>,

    /// The state directory of the running service, if it was started with this option
    #[arg(long, value_name = "DIR")]
    pub(crate) state_dir: Option<PathBuf>,
}

/// Runs `rustbalance admin`.
pub(crate) fn run(args: &AdminArgs) -> ExitCode {
    let AdminSubcommand::Token(args) = &args.command;
    let config = match load_config(args) {
        Ok(config) => config,
        Err(error) => return error.report(),
    };
    finish(token_or_url(args, &config).map(|text| print_stdout(&format!("{text}\n"))))
}

/// Loads the configuration, or the default one if no file is given. `--state-dir` overrides the
/// state directory. Without that flag, if a process runs this configuration, the result has the
/// state directory of that process.
fn load_config(args: &TokenArgs) -> Result<FullConfig, TargetError> {
    let config = configuration::from_files(args.config.as_deref(), args.onionbalance.as_deref());
    // A link needs the dashboard's settings, and the default configuration has none.
    let needs_file = (args.url || args.onion) && args.state_dir.is_none();
    let default_file = package::file().filter(|_| needs_file);
    let config = config.or_else(|| configuration::from_files(default_file, None));
    let config = config.unwrap_or_else(|| Ok(from_backends(&[], true)));
    let overrides = Overrides { state_dir: args.state_dir.clone(), ..Overrides::default() };
    let config = config.and_then(|full| with_overrides(full, &overrides));
    let config = config.map_err(TargetError::of_configuration)?;
    match args.state_dir {
        Some(_) => Ok(config),
        None => {
            locate(config).map_err(|error| error.with_advice("give its directory with --state-dir"))
        }
    }
}

/// Returns the text to print: a token, or a login URL that contains the admin token.
fn token_or_url(args: &TokenArgs, config: &FullConfig) -> Result<String, String> {
    let load_token =
        |file| Token::load(&config.state_dir.join(file)).map_err(|error| error.to_string());
    if args.metrics {
        return Ok(load_token(METRICS_TOKEN)?.text().to_string());
    }
    if args.url {
        let address = config.admin.listen.ok_or(NO_ADDRESS_ERROR)?;
        return Ok(local_url(address, &load_token(ADMIN_TOKEN)?).to_string());
    }
    if args.onion {
        let service =
            config.services.iter().find(|service| service.settings.name == DASHBOARD_SERVICE);
        let service = service.filter(|_| config.admin.onion).ok_or(NO_ONION_ERROR)?;
        configuration::enter_service_user(config)?;
        let key = MasterKey::load(&config.key_file(service)).map_err(|error| error.to_string())?;
        let onion = key.onion_address().to_string();
        return Ok(login_url(&onion, &load_token(ADMIN_TOKEN)?).to_string());
    }
    Ok(load_token(ADMIN_TOKEN)?.text().to_string())
}

const NO_ADDRESS_ERROR: &str =
    "the dashboard has no address; set `listen` under [admin], and give that file with --config";

const NO_ONION_ERROR: &str = "the dashboard is not an onion service; set `onion = true` under \
    [admin], and give that file with --config";

#[cfg(test)]
mod tests {
    use rustbalance_admin::http::token::{ADMIN_TOKEN, METRICS_TOKEN, Token};
    use rustbalance_vault::MasterKey;

    use super::TokenArgs;
    use super::{load_config, token_or_url};

    #[test]
    fn the_token_is_printed_alone_or_behind_the_address_and_never_in_a_query() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let file = directory.path().join("a.toml");
        let text = "state_dir = \"state\"\n[[service]]\n[[service.port]]\nvirtual = 80\n\
                    hello = true\n[admin]\nlisten = \"127.0.0.1:9180\"\n\
                    onion = true\n";
        std::fs::write(&file, text).expect("the directory is writable");
        let args = |url, metrics| TokenArgs {
            url,
            onion: false,
            metrics,
            config: Some(file.clone()),
            onionbalance: None,
            state_dir: None,
        };
        let print =
            |args: TokenArgs| token_or_url(&args, &load_config(&args).expect("the file is valid"));
        let missing = print(args(false, false)).expect_err("nothing has started yet");
        assert!(missing.contains("it is made when RustBalance starts"), "{missing}");
        let state = directory.path().join("state");
        std::fs::create_dir(&state).expect("the directory is writable");
        let made = Token::load_or_make(&state.join(ADMIN_TOKEN)).expect("a new token");
        assert_eq!(print(args(false, false)), Ok(made.text().to_string()));
        let url = format!("http://rustbalance.localhost:9180/#token={}", *made.text());
        assert_eq!(print(args(true, false)), Ok(url));
        let metrics_token = Token::load_or_make(&state.join(METRICS_TOKEN)).expect("a new token");
        assert_eq!(print(args(false, true)), Ok(metrics_token.text().to_string()));
        let key = MasterKey::generate();
        key.create_new(&state.join("dashboard.key")).expect("the directory is writable");
        let url = format!("http://{}/#token={}", key.onion_address(), *made.text());
        assert_eq!(print(TokenArgs { onion: true, ..args(false, false) }), Ok(url));
        let nowhere = TokenArgs { config: None, state_dir: Some(state), ..args(true, false) };
        assert!(print(nowhere).expect_err("no address").contains("--config"));
    }
}
