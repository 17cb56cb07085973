//! The commands that take several steps, for both the admin socket and `Running`. Their futures
//! run on the control core.

#[cfg(feature = "cluster")]
mod tickets;

use std::sync::Arc;

use crate::clients;
use crate::command::ChangeKind;
use crate::keys::vault::on_own_thread;
use futures::future::BoxFuture;
use rustbalance_admin::{
    ClientsAnswer, ClientsCommand, ClientsRefused, ClusterAnswer, ClusterCommand, ClusterRefused,
};

use crate::lifecycle::upgrade::{OldProcess, send_clients};
use crate::wiring::Components;

/// Carries out a command about the cluster.
pub(crate) fn cluster(
    components: &Components,
    command: ClusterCommand,
) -> BoxFuture<'static, Result<ClusterAnswer, ClusterRefused>> {
    #[cfg(feature = "cluster")]
    return tickets::command(components, command);
    #[cfg(not(feature = "cluster"))]
    components.cluster.command(command)
}

/// Lists, adds or removes authorized clients. A removal succeeds once it has reached the
/// `old_process` of an upgrade, and the disks of all nodes that answer.
pub(crate) async fn clients(
    components: Components,
    old_process: Option<Arc<OldProcess>>,
    command: ClientsCommand,
) -> Result<ClientsAnswer, ClientsRefused> {
    let Components { registry, change_lock, cluster, .. } = components;
    let refused = |error: &dyn std::error::Error| ClientsRefused(error.to_string());
    let removed = match &command {
        ClientsCommand::Remove { name, .. } => Some(name.clone()),
        _ => None,
    };
    let work = on_own_thread({
        let registry = Arc::clone(&registry);
        move || {
            let _one_at_a_time =
                change_lock.begin_change(ChangeKind::Clients).map_err(|error| refused(&error))?;
            clients::command(&registry, &command)
        }
    });
    let mut answer = work.await.map_err(|error| refused(&error))??;
    let Some(name) = removed else { return Ok(answer) };
    if let Some(old_process) = old_process {
        send_clients(old_process, &registry, &answer.onion).await.map_err(|error| {
            ClientsRefused(format!(
                "the client is removed in this process, but {error}; it can serve the client \
                 until it ends, which two SIGTERMs make it do at once"
            ))
        })?;
    }
    let confirmed = cluster.confirm_removal(answer.onion.clone(), name);
    answer.warnings.extend(confirmed.await.map_err(|error| refused(&error))?);
    let generations = registry.generations(&answer.onion);
    if generations.iter().any(|shared| !shared.service.are_clients_stored()) {
        return Err(ClientsRefused(format!(
            "the client is removed, but that is NOT STORED on this machine, which keeps trying: {}",
            answer.warnings.join("; ")
        )));
    }
    Ok(answer)
}
