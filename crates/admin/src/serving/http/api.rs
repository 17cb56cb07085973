//! The handlers of the HTTP API, with which programs can do what the dashboard and the
//! `rustbalance` subcommands do. Errors are problem documents (RFC 9457). Requests that change
//! state are idempotent, except for cluster commands.
//!
//! A handler's first argument checks the authorization. [`Operator`] accepts the admin token, a
//! browser's login and the admin socket. [`LocalRequest`] accepts only the admin socket.
//!
//! In names, *order* means command.
//!
//! The OpenAPI document is generated from the handlers and their doc comments; [`document`] adds
//! the parts that cannot be derived.

mod document;
mod hydra;
mod keys;
mod schemas;
mod traffic;

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::body::Bytes;
use axum::extract::rejection::QueryRejection;
use axum::extract::{FromRequest, Query, Request, State};
use axum::http::StatusCode;
use serde::Deserialize;
use serde::de::DeserializeOwned;

pub(super) use self::document::routes;
use self::schemas::{PublishedDocument, Refusals, StatusDocument, VerifiedDocument};
use super::access::{LocalRequest, Operator};
use super::refusal::Refusal;
use super::site::Site;
use crate::revocations::{self, Unreached};
use crate::status::{EventStatus, FullStatus, PublishedStatus, TurboStatus, VerifiedStatus};
use crate::{
    BackendRequest, CircuitId, LevelRefused, TurboCommand, TurboRefused, Verdict, VerdictRequest,
    limits,
};

/// Extracts the state that all handlers share. Its field `source` is the running process.
type SiteState = State<Arc<Site>>;

/// The result of most handlers: JSON, or a refusal.
type JsonResult<T> = Result<Json<T>, Refusal>;

/// The body of a request, as JSON. An empty body counts as `{}`.
struct JsonBody<T>(T);

impl<T: DeserializeOwned> FromRequest<Arc<Site>> for JsonBody<T> {
    type Rejection = Refusal;

    async fn from_request(request: Request, site: &Arc<Site>) -> Result<Self, Refusal> {
        let bytes = Bytes::from_request(request, site).await;
        let bytes = bytes.map_err(|error| Refusal::new(error.status(), error.body_text()))?;
        let text = bytes.trim_ascii();
        let text = if text.is_empty() { b"{}" } else { text };
        // serde would accept an array as the values of the fields, in order.
        if !text.starts_with(b"{") {
            return Err(bad_request("the body is not a JSON object"));
        }
        serde_json::from_slice(text).map(JsonBody).map_err(|error| bad_request(error.to_string()))
    }
}

fn bad_request(detail: impl Into<String>) -> Refusal {
    Refusal::new(StatusCode::BAD_REQUEST, detail)
}

fn not_found(detail: impl Into<String>) -> Refusal {
    Refusal::new(StatusCode::NOT_FOUND, detail)
}

/// The status of everything: what `rustbalance status --json` prints.
#[utoipa::path(get, path = "/api/v1/status", tag = "status",
    responses((status = 200, description = "The status", body = StatusDocument), Refusals))]
async fn status(_: Operator, State(site): SiteState) -> Json<FullStatus> {
    Json(site.source.status())
}

/// The published descriptors, with the receipt of each HSDir.
#[utoipa::path(get, path = "/api/v1/descriptors", tag = "descriptors",
    responses((status = 200, description = "One for each service", body = Vec<PublishedDocument>),
        Refusals))]
async fn descriptors(_: Operator, State(site): SiteState) -> Json<Vec<PublishedStatus>> {
    Json(site.source.descriptors())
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
    let results = site.source.verify(service.clone()).await;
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
    Ok(Json(site.source.events(after)))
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
    current_level(&site)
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
    site.source.set_log_level(&body.level).map_err(|error| level_refusal(&error))?;
    current_level(&site)
}

fn current_level(site: &Site) -> JsonResult<LogLevel> {
    let level = site.source.log_level().ok_or(LevelRefused::NoLogBook);
    level.map(|level| Json(LogLevel { level })).map_err(|error| level_refusal(&error))
}

fn level_refusal(error: &LevelRefused) -> Refusal {
    let status = match error {
        // The program that embeds RustBalance gives no access to its log.
        LevelRefused::NoLogBook => StatusCode::CONFLICT,
        LevelRefused::Directives { .. } => StatusCode::BAD_REQUEST,
    };
    Refusal::new(status, error.to_string())
}

/// How many instances serve, and whose choice that is.
#[utoipa::path(get, path = "/api/v1/turbo", tag = "turbo",
    responses((status = 200, description = "The choice", body = TurboStatus), Refusals))]
async fn turbo(_: Operator, State(site): SiteState) -> Json<TurboStatus> {
    Json(site.source.status().turbo_status)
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
    order_turbo(&site, command)
}

/// Go back to the configured number of instances.
#[utoipa::path(post, path = "/api/v1/turbo/reset", tag = "turbo",
    responses((status = 200, description = "The new target", body = TurboStatus),
        (status = 409, description = "The number cannot change now", body = Refusal,
            content_type = "application/problem+json"),
        Refusals))]
async fn reset_turbo(_: Operator, State(site): SiteState) -> JsonResult<TurboStatus> {
    order_turbo(&site, TurboCommand::Reset)
}

fn order_turbo(site: &Site, command: TurboCommand) -> JsonResult<TurboStatus> {
    site.source.order_turbo(command).map(Json).map_err(|refused| {
        // `Fixed`: this process cannot change its number of instances. `Unsaved`: the new number
        // could not be written to disk.
        let status = match refused {
            TurboRefused::Fixed | TurboRefused::NotNow(_) => StatusCode::CONFLICT,
            TurboRefused::OutOfBounds { .. } => StatusCode::BAD_REQUEST,
            TurboRefused::Unsaved { .. } => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Refusal::new(status, refused.to_string())
    })
}

/// The result of a command to backends.
#[derive(serde::Serialize, utoipa::ToSchema)]
struct Ordered {
    /// Backends that matched, whether or not their state has changed.
    changed: usize,
}

/// Take a backend out, or put it back.
#[utoipa::path(post, path = "/api/v1/backends/order", tag = "backends",
    request_body = BackendRequest,
    responses((status = 200, description = "The command is applied", body = Ordered),
        (status = 404, description = "There is no such backend", body = Refusal,
            content_type = "application/problem+json"),
        (status = 409, description = "A new process is taking over", body = Refusal,
            content_type = "application/problem+json"),
        Refusals))]
async fn order_backend(
    _: Operator,
    State(site): SiteState,
    JsonBody(request): JsonBody<BackendRequest>,
) -> JsonResult<Ordered> {
    let changed = revocations::command_backend(&*site.source, request).await;
    Ok(Json(Ordered { changed: changed.map_err(traffic::refusal)? }))
}

/// A verdict on a client's circuit.
#[derive(Deserialize, utoipa::ToSchema)]
struct VerdictBody {
    /// The circuit's id, as backends see it.
    #[schema(example = "1/42")]
    circuit: String,
    /// The verdict.
    verdict: Verdict,
    /// How long the verdict holds.
    #[serde(default)]
    #[schema(maximum = 86400)]
    seconds: u64,
}

/// A client's circuit.
#[derive(Deserialize, utoipa::ToSchema)]
struct CircuitBody {
    /// The circuit's id, as backends see it.
    #[schema(example = "1/42")]
    circuit: String,
}

/// The request has succeeded.
#[derive(serde::Serialize, utoipa::ToSchema)]
struct Done {
    /// Always `true`.
    done: bool,
}

fn parse_circuit(id: &str) -> Result<CircuitId, Refusal> {
    id.parse::<CircuitId>().map_err(|error| bad_request(error.to_string()))
}

/// Returns the refusal for a command about a circuit that could not be forwarded to the old process
/// of an upgrade, which may still carry the circuit.
fn unreached_refusal(error: Unreached) -> Refusal {
    Refusal::new(StatusCode::CONFLICT, format!("{error}; it may have this circuit until it ends"))
}

/// Ban a client's circuit, prefer it, or take that back.
#[utoipa::path(post, path = "/api/v1/circuits/verdict", tag = "circuits",
    request_body = VerdictBody,
    responses((status = 200, description = "The verdict is set", body = Done),
        (status = 404, description = "No such circuit is open, or there is no room for a verdict",
            body = Refusal, content_type = "application/problem+json"),
        (status = 409, description = "The old process of an upgrade was not reached",
            body = Refusal, content_type = "application/problem+json"),
        Refusals))]
async fn judge_circuit(
    _: Operator,
    State(site): SiteState,
    JsonBody(body): JsonBody<VerdictBody>,
) -> JsonResult<Done> {
    let max = limits::VERDICT_SECONDS_MAX;
    if body.seconds > max {
        return Err(bad_request(format!("{} seconds are too long: at most {max}", body.seconds)));
    }
    let circuit = parse_circuit(&body.circuit)?;
    let lifetime = Duration::from_secs(body.seconds);
    let request = VerdictRequest { circuit, verdict: body.verdict, lifetime };
    if revocations::set_verdict(&*site.source, &request).await.map_err(unreached_refusal)? {
        Ok(Json(Done { done: true }))
    } else {
        Err(not_found("no such circuit is open, or the table of circuit verdicts is full"))
    }
}

/// Close a client's circuit.
#[utoipa::path(post, path = "/api/v1/circuits/close", tag = "circuits",
    request_body = CircuitBody,
    responses((status = 200, description = "The circuit is closed", body = Done),
        (status = 404, description = "No such circuit is open", body = Refusal,
            content_type = "application/problem+json"),
        (status = 409, description = "The old process of an upgrade was not reached",
            body = Refusal, content_type = "application/problem+json"),
        Refusals))]
async fn close_circuit(
    _: Operator,
    State(site): SiteState,
    JsonBody(body): JsonBody<CircuitBody>,
) -> JsonResult<Done> {
    let closed = revocations::close_circuit(&*site.source, parse_circuit(&body.circuit)?).await;
    if closed.map_err(unreached_refusal)? {
        Ok(Json(Done { done: true }))
    } else {
        Err(not_found(format!("there is no open circuit {}", body.circuit)))
    }
}
