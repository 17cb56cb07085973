//! The API handler for a swap that the operator requests.
//!
//! Swaps belong to Hydra.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;

use super::schemas::Refusals;
use super::{JsonBody, JsonResult, SiteState};
use crate::http::access::Operator;
use crate::http::refusal::Refusal;
use crate::{SwapAnswer, SwapRefused, SwapRequest};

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
pub(super) async fn swap(
    _: Operator,
    State(site): SiteState,
    JsonBody(request): JsonBody<SwapRequest>,
) -> JsonResult<SwapAnswer> {
    site.source.swap(&request).map(Json).map_err(|refused| {
        let status = match refused {
            SwapRefused::Unknown => StatusCode::NOT_FOUND,
            SwapRefused::NotNow { .. } | SwapRefused::Ending => StatusCode::CONFLICT,
        };
        Refusal::new(status, refused.to_string())
    })
}
