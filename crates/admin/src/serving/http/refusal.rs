//! The error answer that the HTTP handlers return. Its body is `application/problem+json`
//! (RFC 9457), which the middleware replaces with a page for a browser.

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};

use crate::{AdminError, AdminErrorKind};

pub(super) const MEDIA_TYPE: &str = "application/problem+json";

/// Why a request was refused.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, utoipa::ToSchema)]
pub(super) struct Refusal {
    /// The status code of HTTP.
    #[schema(example = 404)]
    pub(super) status: u16,
    /// The reason phrase of that code.
    #[schema(example = "Not Found")]
    pub(super) title: String,
    /// The cause of the refusal, with advice.
    #[schema(example = "there is no such backend as 127.0.0.1:8080")]
    pub(super) detail: String,
}

impl Refusal {
    pub(super) fn new(status: StatusCode, detail: impl Into<String>) -> Refusal {
        Refusal {
            status: status.as_u16(),
            title: status.canonical_reason().unwrap_or("Error").to_owned(),
            detail: detail.into(),
        }
    }

    /// Returns the 401 answer for a request that has neither a valid token nor a login.
    pub(super) fn unauthorized() -> Refusal {
        let detail = "the token is missing or wrong; send `Authorization: Bearer TOKEN` with the \
                      token that `rustbalance admin token` prints";
        Refusal::new(StatusCode::UNAUTHORIZED, detail)
    }
}

impl From<AdminError> for Refusal {
    fn from(error: AdminError) -> Refusal {
        let status = match error.kind {
            AdminErrorKind::Invalid => StatusCode::BAD_REQUEST,
            AdminErrorKind::NotFound => StatusCode::NOT_FOUND,
            AdminErrorKind::Write => StatusCode::INTERNAL_SERVER_ERROR,
            AdminErrorKind::AddressTaken
            | AdminErrorKind::Config
            | AdminErrorKind::Key
            | AdminErrorKind::Busy
            | AdminErrorKind::NotYet
            | AdminErrorKind::NotStored
            | AdminErrorKind::Other => StatusCode::CONFLICT,
        };
        Refusal::new(status, error.to_string())
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let mut response = (status, axum::Json(&self)).into_response();
        response.extensions_mut().insert(self);
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
        match status {
            StatusCode::UNAUTHORIZED => {
                let challenge = HeaderValue::from_static("Bearer realm=\"rustbalance\"");
                headers.insert(header::WWW_AUTHENTICATE, challenge);
            }
            StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => {
                headers.insert(header::RETRY_AFTER, HeaderValue::from_static("5"));
            }
            _ => {}
        }
        response
    }
}
