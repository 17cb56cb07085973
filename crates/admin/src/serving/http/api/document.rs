//! The OpenAPI document and the routes that it describes, made together.
//!
//! `docs/reference/openapi.json` is the same document, for readers without a running process. With
//! `RUSTBALANCE_BLESS=1` in the environment the test at the end writes it anew.

use std::sync::Arc;

use axum::Router;
use axum::http::header;
use axum::routing::{get, post};
use utoipa::openapi::schema::{ObjectBuilder, Schema};
use utoipa::openapi::security::{HttpAuthScheme, HttpBuilder, SecurityScheme};
use utoipa::openapi::{OpenApi, RefOr};
use utoipa::{OpenApi as _, PartialSchema, ToSchema};

use crate::serving::http::Site;
use crate::serving::http::access::Operator;
use crate::serving::http::refusal::Refusal;

/// The document without its security scheme, which [`routes`] adds.
#[derive(utoipa::OpenApi)]
#[openapi(
    info(
        title = "RustBalance",
        description = "What the dashboard and the commands of RustBalance do, for programs. Every \
                       request shows the token that `rustbalance admin token` prints, except on \
                       the admin socket.",
        version = "1"
    ),
    paths(
        super::status,
        super::descriptors,
        super::verify,
        super::events,
        super::log_level,
        super::set_log_level,
        super::turbo,
        super::set_turbo,
        super::reset_turbo,
        super::hydra::swap,
        super::order_backend,
        super::judge_circuit,
        super::close_circuit,
        super::keys::command_clients,
        super::keys::order_vault,
        super::keys::order_cluster,
        super::keys::command_cluster_vault,
    ),
    components(schemas(Refusal)),
    security(("token" = []))
)]
struct Described;

/// What any request may be answered with.
#[derive(utoipa::IntoResponses)]
#[expect(dead_code, reason = "only the document is made of it")]
pub(super) enum Refusals {
    /// The request is malformed
    #[response(status = 400, content_type = "application/problem+json")]
    Wrong(Refusal),
    /// No token was shown, or a wrong one
    #[response(status = 401, content_type = "application/problem+json")]
    Unauthorized(Refusal),
    /// A change from another site or without the CSRF token, or a request that only the admin
    /// socket accepts
    #[response(status = 403, content_type = "application/problem+json")]
    Foreign(Refusal),
    /// The request took too long
    #[response(status = 408, content_type = "application/problem+json")]
    Late(Refusal),
    /// The body is larger than 64 kB
    #[response(status = 413, content_type = "application/problem+json")]
    Large(Refusal),
    /// `Host` is not a name of the dashboard
    #[response(status = 421, content_type = "application/problem+json")]
    Misdirected(Refusal),
    /// Too many wrong tokens in a short time
    #[response(status = 429, content_type = "application/problem+json")]
    TooMany(Refusal),
}

/// Documents whose fields `docs/reference/` explains.
macro_rules! explained {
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

explained! {
    /// The status document, field by field in docs/reference/status.md. Fields are added, never
    /// renamed; what is not known is null.
    StatusDocument;
    /// What one service has published, HSDir by HSDir: docs/reference/descriptors.md.
    PublishedDocument;
    /// What the HSDirs of one service hold: docs/reference/descriptors.md.
    VerifiedDocument;
}

/// The routes of the API, and the document that describes them.
pub(in super::super) fn routes() -> (Router<Arc<Site>>, OpenApi) {
    let mut document = Described::openapi();
    let token = HttpBuilder::new().scheme(HttpAuthScheme::Bearer).build();
    let components = document.components.get_or_insert_default();
    components.add_security_scheme("token", SecurityScheme::Http(token));
    let routes = Router::new()
        .route("/api/v1/status", get(super::status))
        .route("/api/v1/descriptors", get(super::descriptors))
        .route("/api/v1/descriptors/verify", post(super::verify))
        .route("/api/v1/events", get(super::events))
        .route("/api/v1/log", get(super::log_level).put(super::set_log_level))
        .route("/api/v1/turbo", get(super::turbo).put(super::set_turbo))
        .route("/api/v1/turbo/reset", post(super::reset_turbo))
        .route("/api/v1/hydra/swap", post(super::hydra::swap))
        .route("/api/v1/backends/order", post(super::order_backend))
        .route("/api/v1/circuits/verdict", post(super::judge_circuit))
        .route("/api/v1/circuits/close", post(super::close_circuit))
        .route("/api/v1/clients/order", post(super::keys::command_clients))
        .route("/api/v1/vault/order", post(super::keys::order_vault))
        .route("/api/v1/cluster/order", post(super::keys::order_cluster))
        .route("/api/v1/cluster/vault", post(super::keys::command_cluster_vault));
    let text: Arc<str> = text(&document).into();
    let shown = move |_: Operator| {
        let text = text.to_string();
        async move { ([(header::CONTENT_TYPE, "application/json")], text) }
    };
    (routes.route("/api/v1/openapi.json", get(shown)), document)
}

fn text(document: &OpenApi) -> String {
    let text = document.to_pretty_json().expect("the document is plain data");
    text + "\n"
}

#[cfg(test)]
mod tests {
    use super::{routes, text};

    /// Proves that readers without a running process see what it serves.
    #[test]
    fn the_document_in_the_repository_is_the_one_that_is_served() {
        let made = text(&routes().1);
        let path = rustbalance_lab::repository().join("docs/reference/openapi.json");
        if std::env::var_os("RUSTBALANCE_BLESS").is_some() {
            std::fs::write(&path, &made).expect("the repository can be written");
        }
        let written = std::fs::read_to_string(&path).expect("it is in the repository");
        assert!(written == made, "run this test with RUSTBALANCE_BLESS=1: the API has changed");
    }
}
