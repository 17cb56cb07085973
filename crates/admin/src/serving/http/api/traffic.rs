//! The API's handlers that list the busiest circuits, and that tighten the admission.

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use serde::Deserialize;

use super::schemas::Refusals;
use super::{JsonBody, JsonResult, SiteState, bad_request};
use crate::limits::{LISTED_CIRCUITS_DEFAULT, LISTED_CIRCUITS_MAX};
use crate::revocations::command_admission;
use crate::serving::http::access::Operator;
use crate::serving::http::refusal::Refusal;
use crate::traffic::{
    AdmissionLimits, AdmissionRequest, BusyCircuit, ServiceAdmission, TrafficRefused,
};

#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct CircuitsQuery {
    /// The most circuits in the answer; 20 by default.
    #[param(minimum = 1, maximum = 1000)]
    count: Option<u16>,
}

/// The circuits with the most streams, and those with the most bytes.
#[utoipa::path(get, path = "/api/v1/circuits", tag = "circuits", params(CircuitsQuery),
    responses((status = 200, description = "By streams, then by bytes", body = Vec<BusyCircuit>),
        Refusals))]
pub(super) async fn list_circuits(
    _: Operator,
    State(site): SiteState,
    query: Result<Query<CircuitsQuery>, QueryRejection>,
) -> JsonResult<Vec<BusyCircuit>> {
    let Query(CircuitsQuery { count }) = query.map_err(|error| bad_request(error.body_text()))?;
    match count.unwrap_or(LISTED_CIRCUITS_DEFAULT) {
        count @ 1..=LISTED_CIRCUITS_MAX => Ok(Json(site.source.busiest_circuits(count.into()))),
        _ => Err(refusal(TrafficRefused::OutOfBounds("count", LISTED_CIRCUITS_MAX.into()))),
    }
}

/// The limits, and the service that gets them.
#[derive(Deserialize, utoipa::ToSchema)]
pub(super) struct TightenBody {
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
pub(super) async fn tighten_admission(
    _: Operator,
    State(site): SiteState,
    JsonBody(TightenBody { service, limits }): JsonBody<TightenBody>,
) -> JsonResult<Vec<ServiceAdmission>> {
    let request = AdmissionRequest { service, limits: Some(limits) };
    command_admission(&*site.source, request).await.map(Json).map_err(refusal)
}

/// The service whose tightening ends.
#[derive(Deserialize, utoipa::ToSchema)]
pub(super) struct ResetBody {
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
pub(super) async fn reset_admission(
    _: Operator,
    State(site): SiteState,
    JsonBody(ResetBody { service }): JsonBody<ResetBody>,
) -> JsonResult<Vec<ServiceAdmission>> {
    let request = AdmissionRequest { service, limits: None };
    command_admission(&*site.source, request).await.map(Json).map_err(refusal)
}

pub(super) fn refusal(refused: TrafficRefused) -> Refusal {
    let status = match refused {
        TrafficRefused::OutOfBounds(..) => StatusCode::BAD_REQUEST,
        TrafficRefused::UnknownService | TrafficRefused::UnknownBackend(_) => StatusCode::NOT_FOUND,
        TrafficRefused::NoPow | TrafficRefused::HandingOver => StatusCode::CONFLICT,
    };
    Refusal::new(status, refused.to_string())
}
