//! Adds the running configuration's [`NodeSettings`] to the tickets that an operator or a program
//! asks for, so that `cluster join --listen` can configure the new node.
//!
//! Only a ticket that grants keys gets them: it is for one known machine, which needs no file of
//! its own to serve.

use std::error::Error;

use rustbalance_admin::{AdminError, AdminErrorKind, ClusterAnswer, ClusterCommand, ClusterGrant};
use rustbalance_cluster::{files, ticket};
use rustbalance_config::FullConfig;
use rustbalance_config::node_settings::NodeSettings;

use crate::wiring::Components;

/// Carries out a cluster command. If the answer is a ticket that grants keys, adds the settings.
pub(super) async fn command(
    components: &Components,
    command: ClusterCommand,
) -> Result<ClusterAnswer, AdminError> {
    let grants_keys =
        matches!(command, ClusterCommand::Ticket { grant, .. } if grant != ClusterGrant::None);
    let answer = components.cluster.command(command).await?;
    if !grants_keys {
        return Ok(answer);
    }
    let config = components.config.borrow().clone();
    let complete = move |ticket: String| {
        with_settings(&ticket, &config).unwrap_or_else(|error| {
            tracing::warn!("this ticket cannot configure a node: {error}");
            ticket
        })
    };
    let text = tokio::task::spawn_blocking(move || answer.text.map(complete)).await;
    Ok(ClusterAnswer { text: text.map_err(|error| AdminError::new(AdminErrorKind::Other, error))? })
}

fn with_settings(text: &str, config: &FullConfig) -> Result<String, Box<dyn Error>> {
    let identity = files::identity(&config.state_dir)?;
    Ok(ticket::add_settings(text, &NodeSettings::of(config)?, &identity)?)
}
