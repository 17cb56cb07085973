//! `rustbalance service`: adds, removes and lists services of the running process.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result};
use rustbalance_admin::{AddRequest, ListedService, client};
use rustbalance_vault::control_port;
use serde_json::{Value, json};

use crate::args::{AddServiceArgs, ServiceArgs, ServiceSubcommand};
use crate::output::{TextTable, finish, json, show, with_socket};
use crate::{key, limits, secret_output};

pub(crate) fn run(args: ServiceArgs) -> ExitCode {
    match args.command {
        ServiceSubcommand::Add(args) => {
            with_socket(&args.target, |socket| finish(add(socket, &args)))
        }
        ServiceSubcommand::Remove { service, target } => {
            let remove = |socket: &Path| client::remove_service(socket, &service);
            show(&target, remove, |()| format!("{service:?} is removed\n"))
        }
        ServiceSubcommand::List { json: as_json, target } => show(
            &target,
            client::list_services,
            |list| if as_json { json(list) } else { table(list) },
        ),
    }
}

fn table(services: &[ListedService]) -> String {
    TextTable::new(services)
        .column("NAME", |service| &service.name)
        .column("ADDRESS", |service| &service.onion)
        .column("STATE", |service| if service.reachable { "reachable" } else { "starting" })
        .render()
}

fn add(socket: &Path, args: &AddServiceArgs) -> Result<()> {
    let key = args.key.as_deref().map(key::read_key).transpose()?;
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
    let mut out = std::io::stdout().lock();
    if as_json {
        write!(out, "{}", json(added))?;
    } else {
        writeln!(out, "{}", added.onion)?;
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
