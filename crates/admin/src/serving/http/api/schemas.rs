//! Types that exist only for the OpenAPI document; the handlers list them as responses.

use utoipa::openapi::RefOr;
use utoipa::openapi::schema::{ObjectBuilder, Schema};
use utoipa::{PartialSchema, ToSchema};

use crate::serving::http::refusal::Refusal;

/// The refusals that any request may get.
#[derive(utoipa::IntoResponses)]
#[expect(dead_code, reason = "only the document is made of it")]
pub(super) enum Refusals {
    /// The request is malformed
    #[response(status = 400, content_type = "application/problem+json")]
    BadRequest(Refusal),
    /// No token was shown, or a wrong one
    #[response(status = 401, content_type = "application/problem+json")]
    Unauthorized(Refusal),
    /// A change from another site or without the CSRF token, or a request that only the admin
    /// socket accepts
    #[response(status = 403, content_type = "application/problem+json")]
    Forbidden(Refusal),
    /// The request took too long
    #[response(status = 408, content_type = "application/problem+json")]
    RequestTimeout(Refusal),
    /// The body is larger than 64 kB
    #[response(status = 413, content_type = "application/problem+json")]
    PayloadTooLarge(Refusal),
    /// `Host` is not a name of the dashboard
    #[response(status = 421, content_type = "application/problem+json")]
    Misdirected(Refusal),
    /// Too many wrong tokens in a short time
    #[response(status = 429, content_type = "application/problem+json")]
    TooManyRequests(Refusal),
}

/// Declares schemas that have only a description; `docs/reference/` explains their fields.
macro_rules! description_only_schemas {
    ($($(#[doc = $text:literal])* $name:ident;)*) => {$(
        $(#[doc = $text])*
        pub(super) struct $name;

        impl PartialSchema for $name {
            fn schema() -> RefOr<Schema> {
                ObjectBuilder::new().description(Some(concat!($($text),*).trim())).into()
            }
        }

        impl ToSchema for $name {}
    )*};
}

description_only_schemas! {
    /// The status document, field by field in docs/reference/status.md. Fields are added, never
    /// renamed; what is not known is null.
    StatusDocument;
    /// What one service has published, HSDir by HSDir: docs/reference/descriptors.md.
    PublishedDocument;
    /// What the HSDirs of one service hold: docs/reference/descriptors.md.
    VerifiedDocument;
}
