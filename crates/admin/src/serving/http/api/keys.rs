//! API handlers for sealed (encrypted) keys, authorized clients and cluster membership. Only the
//! admin socket accepts these requests: the argument [`LocalRequest`] refuses all others.
//!
//! In names and paths, *order* means command.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;

use super::schemas::Refusals;
use super::{JsonBody, JsonResult, SiteState};
use crate::http::refusal::Refusal;
use crate::serving::http::access::LocalRequest;
use crate::{
    ClientsAnswer, ClientsCommand, ClusterAnswer, ClusterCommand, ClusterVaultAnswer,
    ClusterVaultCommand, VaultAnswer, VaultCommand,
};

/// Lock, open or remove sealed keys.
///
/// On the admin socket alone. Keys are opened as the configuration says; a passphrase never goes
/// through HTTP: `rustbalance vault unlock` asks for it.
#[utoipa::path(post, path = "/api/v1/vault/order", tag = "keys", request_body = VaultCommand,
    responses((status = 200, description = "What has changed", body = VaultAnswer),
        (status = 409, description = "Nothing has changed", body = Refusal,
            content_type = "application/problem+json"),
        Refusals))]
pub(super) async fn order_vault(
    _: LocalRequest,
    State(site): SiteState,
    JsonBody(command): JsonBody<VaultCommand>,
) -> JsonResult<VaultAnswer> {
    site.source.order_vault(command).await.map(Json).map_err(conflict)
}

/// Create, join or leave a cluster, or admit or evict a node.
///
/// On the admin socket alone. The answer comes when it is done, after up to a minute.
#[utoipa::path(post, path = "/api/v1/cluster/order", tag = "keys", request_body = ClusterCommand,
    responses((status = 200, description = "What was asked for", body = ClusterAnswer),
        (status = 409, description = "Nothing has changed", body = Refusal,
            content_type = "application/problem+json"),
        Refusals))]
pub(super) async fn order_cluster(
    _: LocalRequest,
    State(site): SiteState,
    JsonBody(command): JsonBody<ClusterCommand>,
) -> JsonResult<ClusterAnswer> {
    site.source.order_cluster(command).await.map(Json).map_err(conflict)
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
pub(super) async fn command_cluster_vault(
    _: LocalRequest,
    State(site): SiteState,
    JsonBody(command): JsonBody<ClusterVaultCommand>,
) -> JsonResult<ClusterVaultAnswer> {
    site.source.command_cluster_vault(command).await.map(Json).map_err(conflict)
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
pub(super) async fn command_clients(
    _: LocalRequest,
    State(site): SiteState,
    JsonBody(command): JsonBody<ClientsCommand>,
) -> JsonResult<ClientsAnswer> {
    site.source.command_clients(command).await.map(Json).map_err(conflict)
}

/// Returns the 409 answer for a refused command.
fn conflict(refused: impl std::error::Error) -> Refusal {
    Refusal::new(StatusCode::CONFLICT, refused.to_string())
}
