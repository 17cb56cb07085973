//! The API's routes for backends, circuits and the admission of new clients, and the requests that
//! the subcommands send to them.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use rustbalance_status::AdmissionLimits;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::extract::{JsonBody, JsonResult, SiteState, bad_request, not_found};
use super::schemas::Refusals;
use crate::client::{self, AskError};
use crate::http::access::Operator;
use crate::http::refusal::Refusal;
use crate::http::site::Site;
use crate::limits::{self, LISTED_CIRCUITS_DEFAULT, LISTED_CIRCUITS_MAX};
use crate::traffic::{AdmissionRequest, BusyCircuit, ServiceAdmission};
use crate::{AdminCommand, BackendRequest, CircuitId, Verdict, VerdictRequest};

#[derive(utoipa::OpenApi)]
#[openapi(paths(
    command_backend,
    list_circuits,
    judge_circuit,
    close_circuit,
    tighten_admission,
    reset_admission
))]
pub(super) struct TrafficPaths;

pub(super) fn routes() -> Router<Arc<Site>> {
    Router::new()
        .route("/api/v1/backends/order", post(command_backend))
        .route("/api/v1/circuits", get(list_circuits))
        .route("/api/v1/circuits/verdict", post(judge_circuit))
        .route("/api/v1/circuits/close", post(close_circuit))
        .route("/api/v1/admission/tighten", post(tighten_admission))
        .route("/api/v1/admission/reset", post(reset_admission))
}

/// The result of a command to backends.
#[derive(Serialize, Deserialize, utoipa::ToSchema)]
#[schema(as = Ordered)]
struct BackendAnswer {
    /// Backends that matched, whether or not their state has changed.
    changed: usize,
}

/// Take a backend out, or put it back.
#[utoipa::path(post, path = "/api/v1/backends/order", tag = "backends",
    operation_id = "order_backend", request_body = BackendRequest,
    responses((status = 200, description = "The command is applied", body = BackendAnswer),
        (status = 404, description = "There is no such backend", body = Refusal,
            content_type = "application/problem+json"),
        (status = 409, description = "A new process is taking over", body = Refusal,
            content_type = "application/problem+json"),
        Refusals))]
async fn command_backend(
    _: Operator,
    State(site): SiteState,
    JsonBody(request): JsonBody<BackendRequest>,
) -> JsonResult<BackendAnswer> {
    Ok(Json(BackendAnswer { changed: site.process.ask(AdminCommand::Backend, request).await? }))
}

impl BackendRequest {
    /// Sends the request to the admin socket at `path`; returns how many backends match it.
    pub fn send(&self, path: &Path) -> Result<usize, AskError> {
        let answer: BackendAnswer = client::post(path, "/api/v1/backends/order", self)?;
        Ok(answer.changed)
    }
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
#[derive(Serialize, utoipa::ToSchema)]
struct Done {
    /// Always `true`.
    done: bool,
    /// The circuit's id, as the list of circuits has it.
    #[schema(example = "1/42")]
    circuit: String,
}

impl Done {
    fn of(circuit: CircuitId) -> Json<Done> {
        Json(Done { done: true, circuit: circuit.to_string() })
    }
}

fn parse_circuit(id: &str) -> Result<CircuitId, Refusal> {
    id.parse::<CircuitId>().map_err(|error| bad_request(error.to_string()))
}

/// Ban a client's circuit and end its streams, prefer it, or take that back.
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
    let listed = site.process.ask(AdminCommand::SetVerdict, request).await?;
    let unknown = || not_found("no such circuit is open, or the table of circuit verdicts is full");
    listed.map(Done::of).ok_or_else(unknown)
}

impl VerdictRequest {
    /// Sends the request to the admin socket at `path`, with its lifetime in whole seconds.
    /// Returns the circuit's id as the list of circuits has it.
    pub fn send(&self, path: &Path) -> Result<CircuitId, AskError> {
        let body = json!({
            "circuit": self.circuit.to_string(),
            "verdict": self.verdict,
            "seconds": self.lifetime.as_secs(),
        });
        client::post_for_circuit(path, "/api/v1/circuits/verdict", &body, self.circuit)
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
    let listed =
        site.process.ask(AdminCommand::CloseCircuit, parse_circuit(&body.circuit)?).await?;
    let unknown = || not_found(format!("there is no open circuit {}", body.circuit));
    listed.map(Done::of).ok_or_else(unknown)
}

#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
struct CircuitsQuery {
    /// The most circuits in the answer; 20 by default.
    #[param(minimum = 1, maximum = 1000)]
    count: Option<u16>,
}

/// The circuits with the most streams, and those with the most bytes.
#[utoipa::path(get, path = "/api/v1/circuits", tag = "circuits", params(CircuitsQuery),
    responses((status = 200, description = "By streams, then by bytes", body = Vec<BusyCircuit>),
        Refusals))]
async fn list_circuits(
    _: Operator,
    State(site): SiteState,
    query: Result<Query<CircuitsQuery>, QueryRejection>,
) -> JsonResult<Vec<BusyCircuit>> {
    let Query(CircuitsQuery { count }) = query.map_err(|error| bad_request(error.body_text()))?;
    let count = count.unwrap_or(LISTED_CIRCUITS_DEFAULT);
    if !(1..=LISTED_CIRCUITS_MAX).contains(&count) {
        return Err(bad_request(format!("the count must be from 1 to {LISTED_CIRCUITS_MAX}")));
    }
    Ok(Json(site.process.ask(AdminCommand::ListCircuits, count).await?))
}

/// The limits, and the service that gets them.
#[derive(Deserialize, utoipa::ToSchema)]
struct TightenBody {
    /// The name of a service; without, every one that has proof of work.
    service: Option<String>,
    #[serde(flatten)]
    limits: AdmissionLimits,
}

/// Limit the rate of new clients, and make them solve a puzzle, for some time. Never loosens.
#[utoipa::path(post, path = "/api/v1/admission/tighten", tag = "admission",
    request_body = TightenBody,
    responses((status = 200, description = "The limits in force", body = Vec<ServiceAdmission>),
        (status = 404, description = "There is no such service", body = Refusal,
            content_type = "application/problem+json"),
        (status = 409, description = "Proof of work is off, or a new process is taking over",
            body = Refusal, content_type = "application/problem+json"),
        Refusals))]
async fn tighten_admission(
    _: Operator,
    State(site): SiteState,
    JsonBody(TightenBody { service, limits }): JsonBody<TightenBody>,
) -> JsonResult<Vec<ServiceAdmission>> {
    let request = AdmissionRequest { service, limits: Some(limits) };
    Ok(Json(site.process.ask(AdminCommand::Admission, request).await?))
}

/// The service whose tightening ends.
#[derive(Deserialize, utoipa::ToSchema)]
struct ResetBody {
    /// The name of a service; without, every one that has proof of work.
    service: Option<String>,
}

/// End a tightening.
#[utoipa::path(post, path = "/api/v1/admission/reset", tag = "admission",
    request_body = Option<ResetBody>,
    responses((status = 200, description = "The limits in force", body = Vec<ServiceAdmission>),
        (status = 404, description = "There is no such service", body = Refusal,
            content_type = "application/problem+json"),
        (status = 409, description = "Proof of work is off, or a new process is taking over",
            body = Refusal, content_type = "application/problem+json"),
        Refusals))]
async fn reset_admission(
    _: Operator,
    State(site): SiteState,
    JsonBody(ResetBody { service }): JsonBody<ResetBody>,
) -> JsonResult<Vec<ServiceAdmission>> {
    let request = AdmissionRequest { service, limits: None };
    Ok(Json(site.process.ask(AdminCommand::Admission, request).await?))
}

impl AdmissionRequest {
    /// Sends the request to the admin socket at `path`.
    pub fn send(&self, path: &Path) -> Result<Vec<ServiceAdmission>, AskError> {
        let (route, mut body) = match self.limits {
            Some(limits) => ("/api/v1/admission/tighten", json!(limits)),
            None => ("/api/v1/admission/reset", json!({})),
        };
        body["service"] = json!(self.service);
        client::post(path, route, &body)
    }
}
