//! `rustbalance client`: adds, removes and lists a service's authorized clients.

use std::path::Path;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use rustbalance_admin::{ClientsAnswer, ClientsCommand};
use rustbalance_vault::client_keys::generate;

use crate::args::Target;
use crate::output::{TextTable, json, show};
use crate::secret_output;

/// Arguments of `client`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
        rustbalance client add alice > alice.auth_private    makes a key for the client\n  \
        rustbalance client add bob descriptor:x25519:N2NU...\n  \
        rustbalance client remove alice\n  \
        rustbalance client list\n\n\
        The service needs `directory` in [service.clients]. In a cluster a change reaches all \
        nodes.")]
pub(crate) struct ClientArgs {
    #[command(subcommand)]
    pub(crate) command: ClientSubcommand,
}

/// Which service is meant.
#[derive(Debug, Args)]
pub(crate) struct ClientTarget {
    /// The service, where several have authorized clients
    #[arg(long, value_name = "NAME")]
    pub(crate) service: Option<String>,

    /// Which running process is meant.
    #[command(flatten)]
    pub(crate) process: Target,
}

/// The subcommands of `client`.
#[derive(Debug, Subcommand)]
pub(crate) enum ClientSubcommand {
    /// Authorize a client; without a key, make one and print its private line once
    Add {
        /// A name for the client
        #[arg(value_name = "NAME")]
        name: String,

        /// The client's public key, as in a file NAME.auth
        #[arg(value_name = "PUBKEY")]
        key: Option<String>,

        /// Which service is meant.
        #[command(flatten)]
        target: ClientTarget,
    },
    /// Shut a client out within 20 seconds; the other clients have to reconnect once
    Remove {
        /// The client's name
        #[arg(value_name = "NAME")]
        name: String,

        /// Close the open circuits of all clients, which cannot be told apart (the default)
        #[arg(long)]
        disconnect: bool,

        /// Keep all open circuits, also the removed client's, for up to 24 hours
        #[arg(long, conflicts_with = "disconnect")]
        keep_circuits: bool,

        /// Which service is meant.
        #[command(flatten)]
        target: ClientTarget,
    },
    /// Show the authorized clients
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,

        /// Which service is meant.
        #[command(flatten)]
        target: ClientTarget,
    },
}

pub(crate) fn run(args: ClientArgs) -> ExitCode {
    match args.command {
        ClientSubcommand::Add { name, key, target } => {
            let (key, private_key) = match key {
                Some(key) => (key, None),
                None => {
                    let (key, private_key) = generate();
                    (key.into(), Some(private_key))
                }
            };
            let service = target.service.clone();
            let client_name = name.clone();
            send(&target, &ClientsCommand::Add { service, name, key }, |answer| match private_key {
                None => format!("{client_name} is authorized\n"),
                Some(private_key) => {
                    secret_output::make_private();
                    eprintln!(
                        "{client_name} is authorized. This private key is printed once: save it on \
                         the client as {client_name}.auth_private in tor's ClientOnionAuthDir."
                    );
                    format!("{}:{}\n", answer.onion.trim_end_matches(".onion"), *private_key)
                }
            })
        }
        ClientSubcommand::Remove { name, disconnect: _, keep_circuits, target } => {
            let service = target.service.clone();
            let confirmation = format!("{name:?} is removed\n");
            let command = ClientsCommand::Remove { service, name, disconnect: !keep_circuits };
            send(&target, &command, |_| confirmation)
        }
        ClientSubcommand::List { json: as_json, target } => {
            send(&target, &ClientsCommand::List { service: target.service.clone() }, |answer| {
                let table = TextTable::new(&answer.clients)
                    .column("NAME", |client| &client.name)
                    .column("KEY", |client| &client.key);
                if as_json { json(&answer.clients) } else { table.render() }
            })
        }
    }
}

/// Sends `command` to the running process. Prints the answer's warnings, and then the answer as
/// `render` formats it.
fn send(
    target: &ClientTarget,
    command: &ClientsCommand,
    render: impl FnOnce(&ClientsAnswer) -> String,
) -> ExitCode {
    let ask = |socket: &Path| command.send(socket);
    show(&target.process, ask, |answer| {
        answer.warnings.iter().for_each(|text| eprintln!("rustbalance: warning: {text}"));
        render(answer)
    })
}
