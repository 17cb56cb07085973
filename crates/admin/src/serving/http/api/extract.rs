//! The arguments and results that the API's handlers share.

use std::sync::Arc;

use axum::Json;
use axum::body::Bytes;
use axum::extract::{FromRequest, Request, State};
use axum::http::StatusCode;
use serde::de::DeserializeOwned;

use crate::http::refusal::Refusal;
use crate::http::site::Site;

/// Extracts the state that all handlers share. Its field `process` is the running process.
pub(super) type SiteState = State<Arc<Site>>;

/// The result of most handlers: JSON, or a refusal.
pub(super) type JsonResult<T> = Result<Json<T>, Refusal>;

/// The body of a request, as JSON. An empty body counts as `{}`.
pub(super) struct JsonBody<T>(pub(super) T);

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

pub(super) fn bad_request(detail: impl Into<String>) -> Refusal {
    Refusal::new(StatusCode::BAD_REQUEST, detail)
}

pub(super) fn not_found(detail: impl Into<String>) -> Refusal {
    Refusal::new(StatusCode::NOT_FOUND, detail)
}
