//! `rustbalance service`: adds, removes and lists services of the running process.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand};
use rustbalance_admin::{AddRequest, ListedService, client};
use rustbalance_config::address::parse_backend_argument;
use rustbalance_proxy::config::BackendAddress;
use rustbalance_vault::control_port;
use serde_json::{Value, json};

use crate::args::Target;
use crate::errors::Context as _;
use crate::output::{StandardStream, TextTable, finish, json, show, with_socket};
use crate::{key, limits, secret_output};

/// Arguments of `service`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance service add mirror --port 80=127.0.0.1:8080 --wait\n  \
        rustbalance service add --key - --port 80=unix:/run/app.sock < mirror.txt\n  \
        rustbalance service remove mirror\n  \
        rustbalance service list\n\n\
        An added service survives a reload and an upgrade, and ends at a restart. The process \
        writes its key to no disk.")]
pub(crate) struct ServiceArgs {
    #[command(subcommand)]
    pub(crate) command: ServiceSubcommand,
}

/// The subcommands of `service`.
#[derive(Debug, Subcommand)]
pub(crate) enum ServiceSubcommand {
    /// Add a service and print its address; without --key, also print its new key, once
    Add(AddServiceArgs),
    /// Remove an added service; its open streams go on for drain_s
    Remove {
        /// The service's name or address
        #[arg(value_name = "SERVICE")]
        service: String,

        /// Which running process is meant.
        #[command(flatten)]
        target: Target,
    },
    /// Show the added services; standard error names the configured ones
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,

        /// Which running process is meant.
        #[command(flatten)]
        target: Target,
    },
}

/// The arguments of `service add`.
#[derive(Debug, Args)]
pub(crate) struct AddServiceArgs {
    /// A name for the log and the status; by default the process chooses one
    #[arg(value_name = "NAME")]
    pub(crate) name: Option<String>,

    /// A virtual port and a backend for it; repeat it for more of either
    #[arg(long, value_name = "PORT=BACKEND", required = true, value_parser = parse_port)]
    pub(crate) port: Vec<(u16, BackendAddress)>,

    /// A file with the master key, in any form that `key import` reads; - for standard input
    #[arg(long, value_name = "FILE")]
    pub(crate) key: Option<PathBuf>,

    /// Make the service private, and authorize this public key, as in a file NAME.auth
    #[arg(long, value_name = "PUBKEY")]
    pub(crate) client: Vec<String>,

    /// Ask clients for proof of work under a flood
    #[arg(long)]
    pub(crate) pow: bool,

    /// Wait until clients can reach the service
    #[arg(long)]
    pub(crate) wait: bool,

    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,

    /// Which running process is meant.
    #[command(flatten)]
    pub(crate) target: Target,
}

/// Parses `PORT=BACKEND` into a virtual port and the address of its backend.
fn parse_port(text: &str) -> Result<(u16, BackendAddress), String> {
    let syntax_error = || "write a port from 1 to 65535, = and a backend, as in 80=127.0.0.1:8080";
    let (port, backend) = text.split_once('=').ok_or_else(syntax_error)?;
    let port = port.parse().ok().filter(|port| *port != 0).ok_or_else(syntax_error)?;
    Ok((port, parse_backend_argument(backend).map_err(|error| error.to_string())?))
}

pub(crate) fn run(args: ServiceArgs) -> ExitCode {
    match args.command {
        ServiceSubcommand::Add(args) => {
            with_socket(&args.target, |socket| finish(add(socket, &args)))
        }
        ServiceSubcommand::Remove { service, target } => {
            let remove = |socket: &Path| client::remove_service(socket, &service);
            show(&target, remove, |()| format!("{service:?} is removed\n"))
        }
        ServiceSubcommand::List { json: as_json, target } => {
            show(&target, list, |list| if as_json { json(list) } else { table(list) })
        }
    }
}

/// Returns the added services, and names the configured ones on standard error.
fn list(socket: &Path) -> Result<Vec<ListedService>, client::AskError> {
    let added = client::list_services(socket)?;
    // The list is right without this note, so a status that cannot be read is no error.
    let services = client::status(socket).map(|status| status.services).unwrap_or_default();
    let configured = services.iter().filter(|service| !service.added);
    let names = Vec::from_iter(configured.map(|service| service.name.as_str()));
    if !names.is_empty() {
        eprintln!(
            "note: this lists only added services; `rustbalance status` shows the configured \
             ones: {}",
            names.join(", ")
        );
    }
    Ok(added)
}

fn table(services: &[ListedService]) -> String {
    TextTable::new(services)
        .column("NAME", |service| &service.name)
        .column("ADDRESS", |service| &service.onion)
        .column("STATE", |service| if service.reachable { "reachable" } else { "starting" })
        .render()
}

fn add(socket: &Path, args: &AddServiceArgs) -> Result<()> {
    let key = args.key.as_deref().map(|file| key::read_key(file, None)).transpose()?;
    let key = key.map(|(key, _)| control_port::print(&key));
    let request = AddRequest { service: service_table(args), key, clients: args.client.clone() };
    let added = client::add_service(socket, request)?;
    if let Err(error) = print_added(&added, args.json) {
        // A newly generated key is printed only here. If printing fails, the operator can never
        // learn the key, so the service is removed again.
        client::remove_service(socket, &added.name)?;
        anyhow::bail!("cannot print the address, so the service is removed: {error}");
    }
    if args.wait { wait_until_reachable(socket, &added.onion) } else { Ok(()) }
}

/// Converts the arguments into the JSON form of a `[[service]]` table of the configuration.
fn service_table(args: &AddServiceArgs) -> Value {
    let mut backends = BTreeMap::<u16, Vec<String>>::new();
    for (port, backend) in &args.port {
        backends.entry(*port).or_default().push(backend.to_string());
    }
    let ports =
        backends.iter().map(|(port, addresses)| json!({ "virtual": port, "backends": addresses }));
    let mut service = json!({ "port": ports.collect::<Value>(), "pow": { "enabled": args.pow } });
    if let Some(name) = &args.name {
        service["name"] = name.as_str().into();
    }
    service
}

/// Prints the onion address of the added service, and its key if the answer contains one.
fn print_added(added: &ListedService, as_json: bool) -> Result<()> {
    if added.key.is_some() {
        secret_output::make_private();
    }
    // Not `Stdout`, which would hide the loss of a key that is printed only once.
    let mut out = std::io::stdout().lock();
    if as_json {
        out.write_all(&StandardStream::Output.filter(json(added).as_bytes()))?;
    } else {
        out.write_all(&StandardStream::Output.filter(format!("{}\n", added.onion).as_bytes()))?;
        if let Some(key) = &added.key {
            writeln!(out, "{}", key.expose())?;
            eprintln!("{} is added. Its key is printed once; --key reads this output.", added.name);
        }
    }
    Ok(out.flush()?)
}

fn wait_until_reachable(socket: &Path, onion: &str) -> Result<()> {
    loop {
        let listed =
            client::list_services(socket)?.into_iter().find(|service| service.onion == onion);
        if listed.context("the service was removed before it was published")?.reachable {
            return Ok(());
        }
        std::thread::sleep(Duration::from_millis(limits::SERVICE_POLL_MS));
    }
}
