//! `rustbalance client`: adds, removes and lists a service's authorized clients.

use std::path::Path;
use std::process::ExitCode;

use rustbalance_admin::{ClientsAnswer, ClientsCommand};
use rustbalance_vault::client_keys::generate;

use crate::args::{ClientArgs, ClientSubcommand, ClientTarget};
use crate::output::{TextTable, json, show};
use crate::secret_output;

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
