//! The API's routes for the status, the descriptors and the log.

use std::sync::Arc;

use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use rustbalance_status::hsdirs::{PublishedStatus, VerifiedStatus};
use rustbalance_status::{EventStatus, FullStatus};
use serde::Deserialize;

use super::extract::{JsonBody, JsonResult, SiteState, bad_request, not_found};
use super::schemas::{PublishedDocument, Refusals, StatusDocument, VerifiedDocument};
use crate::AdminCommand;
use crate::http::access::{LocalRequest, Operator};
use crate::http::refusal::Refusal;
use crate::http::site::Site;

#[derive(utoipa::OpenApi)]
#[openapi(paths(status, descriptors, verify, events, log_level, set_log_level))]
pub(super) struct StatusPaths;

pub(super) fn routes() -> Router<Arc<Site>> {
    Router::new()
        .route("/api/v1/status", get(status))
        .route("/api/v1/descriptors", get(descriptors))
        .route("/api/v1/descriptors/verify", post(verify))
        .route("/api/v1/events", get(events))
        .route("/api/v1/log", get(log_level).put(set_log_level))
}

/// The status of everything: what `rustbalance status --json` prints.
#[utoipa::path(get, path = "/api/v1/status", tag = "status",
    responses((status = 200, description = "The status", body = StatusDocument), Refusals))]
async fn status(_: Operator, State(site): SiteState) -> Json<FullStatus> {
    Json(site.process.status())
}

/// The published descriptors, with the receipt of each HSDir.
#[utoipa::path(get, path = "/api/v1/descriptors", tag = "descriptors",
    responses((status = 200, description = "One for each service", body = Vec<PublishedDocument>),
        Refusals))]
async fn descriptors(_: Operator, State(site): SiteState) -> Json<Vec<PublishedStatus>> {
    Json(site.process.descriptors())
}

/// The service whose descriptors are verified.
#[derive(Deserialize, utoipa::ToSchema)]
struct VerifyRequest {
    /// The name of a service; without, all of them.
    #[serde(default)]
    service: Option<String>,
}

/// Ask the HSDirs which descriptors they hold. Takes up to three minutes.
#[utoipa::path(post, path = "/api/v1/descriptors/verify", tag = "descriptors",
    request_body = Option<VerifyRequest>,
    responses((status = 200, description = "One for each service", body = Vec<VerifiedDocument>),
        (status = 404, description = "There is no such service", body = Refusal,
            content_type = "application/problem+json"),
        Refusals))]
async fn verify(
    _: Operator,
    State(site): SiteState,
    JsonBody(VerifyRequest { service }): JsonBody<VerifyRequest>,
) -> JsonResult<Vec<VerifiedStatus>> {
    let results = site.process.ask(AdminCommand::Verify, service.clone()).await?;
    match service {
        Some(name) if results.is_empty() => Err(not_found(format!("there is no service {name}"))),
        _ => Ok(Json(results)),
    }
}

#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
struct EventsQuery {
    /// Only events with a greater number.
    #[serde(default)]
    #[param(format = "uint64")]
    after: u64,
}

/// The newest events of the log, the oldest first.
#[utoipa::path(get, path = "/api/v1/events", tag = "status", params(EventsQuery),
    responses((status = 200, description = "The events", body = Vec<EventStatus>), Refusals))]
async fn events(
    _: Operator,
    State(site): SiteState,
    query: Result<Query<EventsQuery>, QueryRejection>,
) -> JsonResult<Vec<EventStatus>> {
    let Query(EventsQuery { after }) = query.map_err(|error| bad_request(error.body_text()))?;
    Ok(Json(site.process.events(after)))
}

/// The directives that choose the log's lines, as in `tracing`'s filters.
#[derive(Deserialize, serde::Serialize, utoipa::ToSchema)]
struct LogLevel {
    /// `info`, or several with their modules.
    #[schema(example = "info")]
    level: String,
}

/// The log's filter directives.
#[utoipa::path(get, path = "/api/v1/log", tag = "status",
    responses((status = 200, description = "The level", body = LogLevel),
        (status = 409, description = "The program has no log that can be asked", body = Refusal,
            content_type = "application/problem+json"),
        Refusals))]
async fn log_level(_: Operator, State(site): SiteState) -> JsonResult<LogLevel> {
    Ok(Json(LogLevel { level: site.process.ask(AdminCommand::LogLevel, None).await? }))
}

/// Set the log's filter directives, until the configuration is read again or the process ends.
///
/// On the admin socket alone: at `debug`, the log has onion addresses and relays.
#[utoipa::path(put, path = "/api/v1/log", tag = "status", request_body = LogLevel,
    responses((status = 200, description = "The level now", body = LogLevel),
        (status = 409, description = "The program has no log that can be changed", body = Refusal,
            content_type = "application/problem+json"),
        Refusals))]
async fn set_log_level(
    _: LocalRequest,
    State(site): SiteState,
    JsonBody(body): JsonBody<LogLevel>,
) -> JsonResult<LogLevel> {
    Ok(Json(LogLevel { level: site.process.ask(AdminCommand::LogLevel, Some(body.level)).await? }))
}
