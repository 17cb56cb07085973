//! `rustbalance client`: adds, removes and lists a service's authorized clients.

use std::path::Path;
use std::process::ExitCode;

use rustbalance_admin::{ClientsAnswer, ClientsCommand, client};
use rustbalance_vault::client_keys::generate;

use crate::args::{ClientArgs, ClientSubcommand, ClientTarget};
use crate::status::{json, row, show, table};

pub(crate) fn run(args: ClientArgs) -> ExitCode {
    match args.command {
        ClientSubcommand::Add { name, key, target } => {
            let (key, private) = match key {
                Some(key) => (key, None),
                None => {
                    let (key, private) = generate();
                    (key.into(), Some(private))
                }
            };
            let service = target.service.clone();
            let client_name = name.clone();
            send(&target, &ClientsCommand::Add { service, name, key }, |answer| match private {
                None => Ok(format!("{client_name} is authorized\n")),
                Some(private) => {
                    eprintln!(
                        "{client_name} is authorized. This private key is printed once: save it on \
                         the client as {client_name}.auth_private in tor's ClientOnionAuthDir."
                    );
                    Ok(format!("{}:{}\n", answer.onion.trim_end_matches(".onion"), *private))
                }
            })
        }
        ClientSubcommand::Remove { name, disconnect, target } => {
            let service = target.service.clone();
            let done = format!("{name:?} is removed\n");
            send(&target, &ClientsCommand::Remove { service, name, disconnect }, |_| Ok(done))
        }
        ClientSubcommand::List { json: as_json, target } => {
            send(&target, &ClientsCommand::List { service: target.service.clone() }, |answer| {
                let clients = answer.clients.iter().map(|client| row([&client.name, &client.key]));
                let rows = [row(["NAME", "KEY"])].into_iter().chain(clients).collect();
                if as_json { json(&answer.clients) } else { Ok(table(&rows)) }
            })
        }
    }
}

/// Sends a command, and prints the warnings of its answer and the text from `render`.
fn send(
    target: &ClientTarget,
    command: &ClientsCommand,
    render: impl FnOnce(&ClientsAnswer) -> serde_json::Result<String>,
) -> ExitCode {
    let ask = |socket: &Path| client::command_clients(socket, command);
    show(&target.process, ask, |answer| {
        answer.warnings.iter().for_each(|text| eprintln!("rustbalance: warning: {text}"));
        render(answer)
    })
}
