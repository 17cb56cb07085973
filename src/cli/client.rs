//! `rustbalance client`: the clients that may read a service's descriptor.

use std::path::Path;
use std::process::ExitCode;

use super::args::{ClientCommand, ClientTarget};
use super::status::{json, row, show, table};
use crate::admin::{ClientsAnswer, ClientsOrder, client};
use crate::vault::client_keys::generate;

/// Run it.
pub(super) fn run(command: ClientCommand) -> ExitCode {
    match command {
        ClientCommand::Add { name, key, target } => {
            let (key, private) = match key {
                Some(key) => (key, None),
                None => {
                    let (key, private) = generate();
                    (key.into(), Some(private))
                }
            };
            let (service, shown) = (target.service.clone(), name.clone());
            order(&target, &ClientsOrder::Add { service, name, key }, |answer| match private {
                None => Ok(format!("{shown} is authorized\n")),
                Some(private) => {
                    eprintln!(
                        "{shown} is authorized. This private key is printed once: save it on the \
                         client as {shown}.auth_private in tor's ClientOnionAuthDir."
                    );
                    Ok(format!("{}:{}\n", answer.onion.trim_end_matches(".onion"), *private))
                }
            })
        }
        ClientCommand::Remove { name, disconnect, target } => {
            let (service, done) = (target.service.clone(), format!("{name:?} is removed\n"));
            order(&target, &ClientsOrder::Remove { service, name, disconnect }, |_| Ok(done))
        }
        ClientCommand::List { json: as_json, target } => {
            order(&target, &ClientsOrder::List { service: target.service.clone() }, |answer| {
                let clients = answer.clients.iter().map(|one| row([&one.name, &one.key]));
                let rows = [row(["NAME", "KEY"])].into_iter().chain(clients).collect();
                if as_json { json(&answer.clients) } else { Ok(table(&rows)) }
            })
        }
    }
}

/// Give an order, and print its warnings and what `render` makes of the answer.
fn order(
    target: &ClientTarget,
    order: &ClientsOrder,
    render: impl FnOnce(&ClientsAnswer) -> serde_json::Result<String>,
) -> ExitCode {
    let ask = |socket: &Path| client::order_clients(socket, order);
    show(&target.process, ask, |answer| {
        answer.warnings.iter().for_each(|text| eprintln!("rustbalance: warning: {text}"));
        render(answer)
    })
}
