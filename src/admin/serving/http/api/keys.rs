//! Orders about keys, and about the nodes that get them: taken on the admin socket alone.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;

use super::document::Refusals;
use super::{Asked, JsonBody, JsonResult};
use crate::admin::http::local::LocalRequest;
use crate::admin::http::refusal::Refusal;
use crate::admin::{
    ClientsAnswer, ClientsOrder, ClusterAnswer, ClusterOrder, ClusterVaultAnswer,
    ClusterVaultOrder, VaultAnswer, VaultOrder,
};

/// Where sealed keys are opened, which takes seconds for each.
pub(in super::super) const VAULT: &str = "/api/v1/vault/order";

/// Where a node enters a cluster, which waits for the others.
pub(in super::super) const CLUSTER: &str = "/api/v1/cluster/order";

/// Where the keys of all nodes are locked, which waits for them.
pub(in super::super) const CLUSTER_VAULT: &str = "/api/v1/cluster/vault";

/// Lock, open or remove sealed keys.
///
/// On the admin socket alone. Keys are opened as the configuration says; a passphrase never goes
/// through HTTP: `rustbalance vault unlock` asks for it.
#[utoipa::path(post, path = "/api/v1/vault/order", tag = "keys", request_body = VaultOrder,
    responses((status = 200, description = "What it has changed", body = VaultAnswer),
        (status = 409, description = "Nothing has changed", body = Refusal,
            content_type = "application/problem+json"),
        Refusals))]
pub(super) async fn order_vault(
    _: LocalRequest,
    State(site): Asked,
    JsonBody(order): JsonBody<VaultOrder>,
) -> JsonResult<VaultAnswer> {
    let done = site.source.order_vault(order).await;
    done.map(Json).map_err(|refused| Refusal::new(StatusCode::CONFLICT, refused.to_string()))
}

/// Found a cluster, enter or leave one, let a node in or take it out.
///
/// On the admin socket alone. The answer comes when it is done, after up to a minute.
#[utoipa::path(post, path = "/api/v1/cluster/order", tag = "keys", request_body = ClusterOrder,
    responses((status = 200, description = "What was asked for", body = ClusterAnswer),
        (status = 409, description = "Nothing has changed", body = Refusal,
            content_type = "application/problem+json"),
        Refusals))]
pub(super) async fn order_cluster(
    _: LocalRequest,
    State(site): Asked,
    JsonBody(order): JsonBody<ClusterOrder>,
) -> JsonResult<ClusterAnswer> {
    let done = site.source.order_cluster(order).await;
    done.map(Json).map_err(|refused| Refusal::new(StatusCode::CONFLICT, refused.to_string()))
}

/// Lock or wipe the sealed keys of all nodes, or approve a node's request for keys.
///
/// On the admin socket alone. The answer comes when it is done, after up to 20 s.
#[utoipa::path(post, path = "/api/v1/cluster/vault", tag = "keys", request_body = ClusterVaultOrder,
    responses((status = 200, description = "Which nodes it has reached", body = ClusterVaultAnswer),
        (status = 409, description = "Nothing has changed", body = Refusal,
            content_type = "application/problem+json"),
        Refusals))]
pub(super) async fn order_cluster_vault(
    _: LocalRequest,
    State(site): Asked,
    JsonBody(order): JsonBody<ClusterVaultOrder>,
) -> JsonResult<ClusterVaultAnswer> {
    let done = site.source.order_cluster_vault(order).await;
    done.map(Json).map_err(|refused| Refusal::new(StatusCode::CONFLICT, refused.to_string()))
}

/// List, add or remove the authorized clients of a service.
///
/// On the admin socket alone.
#[utoipa::path(post, path = "/api/v1/clients/order", tag = "keys", request_body = ClientsOrder,
    responses((status = 200, description = "The clients afterwards", body = ClientsAnswer),
        (status = 409, description = "Nothing has changed", body = Refusal,
            content_type = "application/problem+json"),
        Refusals))]
pub(super) async fn order_clients(
    _: LocalRequest,
    State(site): Asked,
    JsonBody(order): JsonBody<ClientsOrder>,
) -> JsonResult<ClientsAnswer> {
    let done = site.source.order_clients(order).await;
    done.map(Json).map_err(|refused| Refusal::new(StatusCode::CONFLICT, refused.to_string()))
}
