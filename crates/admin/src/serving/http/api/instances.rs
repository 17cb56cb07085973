//! The API's routes for Turbo and Hydra, and the requests that the subcommands send to them.

use std::path::Path;
use std::sync::Arc;

use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use rustbalance_status::TurboStatus;
use serde::Deserialize;

use super::extract::{JsonBody, JsonResult, SiteState, bad_request};
use super::schemas::Refusals;
use crate::client::{self, AskError};
use crate::http::access::Operator;
use crate::http::refusal::Refusal;
use crate::http::site::Site;
use crate::{AdminCommand, SwapAnswer, SwapRequest, TurboCommand};

#[derive(utoipa::OpenApi)]
#[openapi(paths(turbo, set_turbo, reset_turbo, swap))]
pub(super) struct InstancePaths;

pub(super) fn routes() -> Router<Arc<Site>> {
    Router::new()
        .route("/api/v1/turbo", get(turbo).put(set_turbo))
        .route("/api/v1/turbo/reset", post(reset_turbo))
        .route("/api/v1/hydra/swap", post(swap))
}

/// How many instances serve, and whose choice that is.
#[utoipa::path(get, path = "/api/v1/turbo", tag = "turbo",
    responses((status = 200, description = "The choice", body = TurboStatus), Refusals))]
async fn turbo(_: Operator, State(site): SiteState) -> Json<TurboStatus> {
    Json(site.process.status().turbo_status)
}

/// How many instances shall serve. The answer to a GET can be sent back with other values: other
/// fields are ignored.
#[derive(Deserialize, utoipa::ToSchema)]
struct TurboRequest {
    /// `false`: one instance.
    #[serde(default)]
    enabled: Option<bool>,
    /// This many, with Turbo on; by default the number that was chosen last.
    #[serde(default)]
    #[schema(minimum = 1)]
    instances: Option<u16>,
}

/// Choose how many instances serve.
///
/// The answer does not wait for the change; `settled` says when the target is reached.
#[utoipa::path(put, path = "/api/v1/turbo", tag = "turbo", request_body = TurboRequest,
    responses((status = 200, description = "The new target", body = TurboStatus),
        (status = 409, description = "The number cannot change now", body = Refusal,
            content_type = "application/problem+json"),
        Refusals))]
async fn set_turbo(
    _: Operator,
    State(site): SiteState,
    JsonBody(body): JsonBody<TurboRequest>,
) -> JsonResult<TurboStatus> {
    let command = match body {
        // Zero is refused as out of bounds, whatever the value of `enabled`.
        TurboRequest { instances: Some(0), .. } => TurboCommand::Set(0),
        TurboRequest { enabled: Some(false), .. } => TurboCommand::Off,
        TurboRequest { instances: Some(instances), .. } => TurboCommand::Set(instances),
        TurboRequest { enabled: Some(true), .. } => TurboCommand::On,
        _ => return Err(bad_request("the body needs `enabled` or `instances`")),
    };
    Ok(Json(site.process.ask(AdminCommand::Turbo, command).await?))
}

/// Go back to the configured number of instances.
#[utoipa::path(post, path = "/api/v1/turbo/reset", tag = "turbo",
    responses((status = 200, description = "The new target", body = TurboStatus),
        (status = 409, description = "The number cannot change now", body = Refusal,
            content_type = "application/problem+json"),
        Refusals))]
async fn reset_turbo(_: Operator, State(site): SiteState) -> JsonResult<TurboStatus> {
    Ok(Json(site.process.ask(AdminCommand::Turbo, TurboCommand::Reset).await?))
}

/// Replace a published instance with a standby.
///
/// The answer does not wait for new descriptors; `hydra` in the status shows the progress. The
/// instance's streams go on.
#[utoipa::path(post, path = "/api/v1/hydra/swap", tag = "hydra", request_body = SwapRequest,
    responses((status = 200, description = "A standby takes its place", body = SwapAnswer),
        (status = 404, description = "There is no such instance", body = Refusal,
            content_type = "application/problem+json"),
        (status = 409, description = "Nothing has changed", body = Refusal,
            content_type = "application/problem+json"),
        Refusals))]
async fn swap(
    _: Operator,
    State(site): SiteState,
    JsonBody(request): JsonBody<SwapRequest>,
) -> JsonResult<SwapAnswer> {
    Ok(Json(site.process.ask(AdminCommand::Swap, request).await?))
}

impl SwapRequest {
    /// Sends the request to the admin socket at `path`. Does not wait for new descriptors.
    pub fn send(&self, path: &Path) -> Result<SwapAnswer, AskError> {
        client::post(path, "/api/v1/hydra/swap", self)
    }
}
