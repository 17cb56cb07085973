//! The arguments and help text of `rustbalance run`.

use std::path::PathBuf;

use clap::{ArgGroup, Args};
use rustbalance_config::Overrides;
use rustbalance_config::address::parse_backend_argument;
use rustbalance_proxy::config::BackendAddress;
use rustbalance_runtime::IoChoice;

use crate::limits::INSTANCES_MAX;

/// The description at the top of `run --help`.
pub(crate) const RUN_LONG: &str = "Run the onion service until SIGTERM or SIGINT.\n\n\
    Prints `ready` when clients can connect. The onion address is printed only at a terminal; \
    `rustbalance status` shows it too. The first SIGTERM lets open connections end and exits with \
    0; a second one exits at once.";

/// Arguments of `run`.
#[derive(Clone, Debug, Args)]
#[command(
    group(
        ArgGroup::new("what")
            .args(["config", "backend", "hello", "onionbalance"])
            .required(true)
            .multiple(true)
    ),
    after_help = "Examples:\n  \
        rustbalance run --backend 127.0.0.1:8080\n  \
        rustbalance run --backend 127.0.0.1:8080 --backend unix:/run/app.sock --instances 4\n  \
        rustbalance run --config /etc/rustbalance/rustbalance.toml\n  \
        rustbalance run --onionbalance /etc/onionbalance/config.yaml\n\n\
        Signals: SIGTERM drains and ends, SIGHUP reads the services again, SIGUSR2 starts the\n\
        program anew to take over from this process without a gap.\n\n\
        Without --config, the service has virtual port 80 and a key of its own in the state\n\
        directory: /var/lib/rustbalance if this user may write there, else rustbalance in the\n\
        user's XDG state directory (~/.local/state)."
)]
pub(crate) struct RunArgs {
    /// The configuration file
    #[arg(long, value_name = "FILE", conflicts_with_all = ["backend", "hello"])]
    pub config: Option<PathBuf>,

    /// Take the services from this config.yaml of OnionBalance or GoBalance; without a value
    /// $ONIONBALANCE_CONFIG or config.yaml. --config may add the other settings
    #[arg(long, value_name = "CONFIG.yaml", num_args = 0..=1)]
    pub onionbalance: Option<Option<PathBuf>>,

    /// A server: IP:PORT, [IPV6]:PORT, localhost:PORT, unix:/PATH, unix:@ABSTRACT or
    /// ADDRESS.onion:PORT; may be given several times
    #[arg(
        long,
        value_name = "ADDR",
        value_parser = parse_backend_address,
        conflicts_with = "hello"
    )]
    pub backend: Vec<BackendAddress>,

    /// Serve a built-in page that names the instance that carried it
    #[arg(long)]
    pub(crate) hello: bool,

    /// Tor instances in this process [default: one for each core, less some for backends]
    #[arg(long, value_name = "N", value_parser = instance_count_parser())]
    pub instances: Option<u16>,

    /// How sockets are driven: auto (io_uring if the kernel has it), uring or epoll
    #[arg(long, value_name = "IO", default_value = "auto", value_parser = parse_io_choice)]
    pub io: IoChoice,

    /// The directory for keys, sockets and Tor's state
    #[arg(long, value_name = "DIR")]
    pub state_dir: Option<PathBuf>,

    /// Read the passphrase of sealed keys from this file descriptor
    #[arg(long, value_name = "N")]
    pub(crate) passphrase_fd: Option<std::os::fd::RawFd>,

    /// Replace the running process without a gap: publish first, then stop the old process
    #[arg(long)]
    pub(crate) take_over: bool,
}

impl RunArgs {
    /// Returns the settings that these arguments override in a configuration.
    pub(crate) fn overrides(&self) -> Overrides {
        Overrides { state_dir: self.state_dir.clone(), instances: self.instances }
    }
}

fn instance_count_parser() -> clap::builder::RangedI64ValueParser<u16> {
    clap::value_parser!(u16).range(1..=i64::from(INSTANCES_MAX))
}

fn parse_io_choice(text: &str) -> Result<IoChoice, String> {
    match text {
        "auto" => Ok(IoChoice::Auto),
        "epoll" => Ok(IoChoice::Epoll),
        "uring" => Ok(IoChoice::Uring),
        _ => Err("unknown I/O driver; write auto, uring or epoll".to_owned()),
    }
}

/// Parses the value of `--backend` in `run` and `ctor generate`. The error lists the valid forms.
pub(crate) fn parse_backend_address(text: &str) -> Result<BackendAddress, String> {
    parse_backend_argument(text).map_err(|error| error.to_string())
}
