//! API handlers for sealed (encrypted) keys, authorized clients and cluster membership. Only the
//! admin socket accepts these requests: the argument [`LocalRequest`] refuses all others.

use std::path::Path;
use std::sync::Arc;

use axum::extract::State;
use axum::routing::post;
use axum::{Json, Router};

use super::extract::{JsonBody, JsonResult, SiteState};
use super::schemas::Refusals;
use crate::client::{self, AskError};
use crate::http::access::LocalRequest;
use crate::http::refusal::Refusal;
use crate::http::site::Site;
use crate::limits::{CLUSTER_COMMAND_SECONDS_MAX, UNLOCK_SECONDS_MAX};
use crate::{
    AdminCommand, ClientsAnswer, ClientsCommand, ClusterAnswer, ClusterCommand, ClusterVaultAnswer,
    ClusterVaultCommand, VaultAnswer, VaultCommand,
};

#[derive(utoipa::OpenApi)]
#[openapi(paths(vault, cluster, cluster_vault, clients))]
pub(super) struct KeyPaths;

pub(super) fn routes() -> Router<Arc<Site>> {
    Router::new()
        .route("/api/v1/vault/order", post(vault))
        .route("/api/v1/cluster/order", post(cluster))
        .route("/api/v1/cluster/vault", post(cluster_vault))
        .route("/api/v1/clients/order", post(clients))
}

/// Lock, open or remove sealed keys.
///
/// On the admin socket alone. Keys are opened as the configuration says; a passphrase never goes
/// through HTTP: `rustbalance vault unlock` asks for it.
#[utoipa::path(post, path = "/api/v1/vault/order", tag = "keys",
    operation_id = "order_vault", request_body = VaultCommand,
    responses((status = 200, description = "What has changed", body = VaultAnswer),
        (status = 409, description = "Not every key was reached", body = Refusal,
            content_type = "application/problem+json"),
        Refusals))]
async fn vault(
    _: LocalRequest,
    State(site): SiteState,
    JsonBody(command): JsonBody<VaultCommand>,
) -> JsonResult<VaultAnswer> {
    Ok(Json(site.process.ask(AdminCommand::Vault, command).await?))
}

impl VaultCommand {
    /// Sends the command to the admin socket at `path`, and waits for its result.
    pub fn send(&self, path: &Path) -> Result<VaultAnswer, AskError> {
        match self {
            VaultCommand::Unlock { passphrase: Some(text) } => client::unlock(path, text),
            _ => client::send_json(path, "POST /api/v1/vault/order", self, UNLOCK_SECONDS_MAX),
        }
    }
}

/// Create, join or leave a cluster, or admit or evict a node.
///
/// On the admin socket alone. The answer comes when it is done, after up to a minute.
#[utoipa::path(post, path = "/api/v1/cluster/order", tag = "keys",
    operation_id = "order_cluster", request_body = ClusterCommand,
    responses((status = 200, description = "What was asked for", body = ClusterAnswer),
        (status = 409, description = "Nothing has changed", body = Refusal,
            content_type = "application/problem+json"),
        Refusals))]
async fn cluster(
    _: LocalRequest,
    State(site): SiteState,
    JsonBody(command): JsonBody<ClusterCommand>,
) -> JsonResult<ClusterAnswer> {
    Ok(Json(site.process.ask(AdminCommand::Cluster, command).await?))
}

impl ClusterCommand {
    /// Sends the command to the admin socket at `path`, and waits for its result.
    pub fn send(&self, path: &Path) -> Result<ClusterAnswer, AskError> {
        client::send_json(path, "POST /api/v1/cluster/order", self, CLUSTER_COMMAND_SECONDS_MAX)
    }
}

/// Lock or wipe the sealed keys of all nodes, or approve a node's request for keys.
///
/// On the admin socket alone. The answer comes when it is done, after up to 20 s.
#[utoipa::path(post, path = "/api/v1/cluster/vault", tag = "keys",
    operation_id = "order_cluster_vault", request_body = ClusterVaultCommand,
    responses((status = 200, description = "The nodes reached", body = ClusterVaultAnswer),
        (status = 409, description = "Nothing has changed", body = Refusal,
            content_type = "application/problem+json"),
        Refusals))]
async fn cluster_vault(
    _: LocalRequest,
    State(site): SiteState,
    JsonBody(command): JsonBody<ClusterVaultCommand>,
) -> JsonResult<ClusterVaultAnswer> {
    Ok(Json(site.process.ask(AdminCommand::ClusterVault, command).await?))
}

impl ClusterVaultCommand {
    /// Sends the command to the admin socket at `path`, and waits for its result.
    pub fn send(&self, path: &Path) -> Result<ClusterVaultAnswer, AskError> {
        client::send_json(path, "POST /api/v1/cluster/vault", self, CLUSTER_COMMAND_SECONDS_MAX)
    }
}

/// List, add or remove the authorized clients of a service.
///
/// On the admin socket alone.
#[utoipa::path(post, path = "/api/v1/clients/order", tag = "keys",
    operation_id = "order_clients", request_body = ClientsCommand,
    responses((status = 200, description = "The clients afterwards", body = ClientsAnswer),
        (status = 409,
            description = "Nothing has changed, or a removal has not reached an old process",
            body = Refusal, content_type = "application/problem+json"),
        Refusals))]
async fn clients(
    _: LocalRequest,
    State(site): SiteState,
    JsonBody(command): JsonBody<ClientsCommand>,
) -> JsonResult<ClientsAnswer> {
    Ok(Json(site.process.ask(AdminCommand::Clients, command).await?))
}

impl ClientsCommand {
    /// Sends the command to the admin socket at `path`, and waits for its result.
    pub fn send(&self, path: &Path) -> Result<ClientsAnswer, AskError> {
        client::post(path, "/api/v1/clients/order", self)
    }
}
