//! Builds the router of the HTTP API, and the OpenAPI document that describes it.
//!
//! `docs/reference/openapi.json` is a copy of the document, for readers without a running process.
//! The test at the end regenerates the copy if `RUSTBALANCE_BLESS=1` is in the environment.

use std::sync::Arc;

use axum::Router;
use axum::http::header;
use axum::routing::{get, post};
use utoipa::OpenApi as _;
use utoipa::openapi::OpenApi;
use utoipa::openapi::security::{HttpAuthScheme, HttpBuilder, SecurityScheme};

use crate::serving::http::access::Operator;
use crate::serving::http::refusal::Refusal;
use crate::serving::http::site::Site;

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
        super::traffic::list_circuits,
        super::traffic::tighten_admission,
        super::traffic::reset_admission,
        super::keys::command_clients,
        super::keys::order_vault,
        super::keys::order_cluster,
        super::keys::command_cluster_vault,
    ),
    components(schemas(Refusal)),
    security(("token" = []))
)]
struct ApiDocument;

/// Returns the routes of the API, and the document that describes them.
pub(in super::super) fn routes() -> (Router<Arc<Site>>, OpenApi) {
    let mut document = ApiDocument::openapi();
    let bearer = HttpBuilder::new().scheme(HttpAuthScheme::Bearer).build();
    let components = document.components.get_or_insert_default();
    components.add_security_scheme("token", SecurityScheme::Http(bearer));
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
        .route("/api/v1/circuits", get(super::traffic::list_circuits))
        .route("/api/v1/admission/tighten", post(super::traffic::tighten_admission))
        .route("/api/v1/admission/reset", post(super::traffic::reset_admission))
        .route("/api/v1/clients/order", post(super::keys::command_clients))
        .route("/api/v1/vault/order", post(super::keys::order_vault))
        .route("/api/v1/cluster/order", post(super::keys::order_cluster))
        .route("/api/v1/cluster/vault", post(super::keys::command_cluster_vault));
    let text: Arc<str> = to_json(&document).into();
    let serve_document = move |_: Operator| {
        let text = text.to_string();
        async move { ([(header::CONTENT_TYPE, "application/json")], text) }
    };
    (routes.route("/api/v1/openapi.json", get(serve_document)), document)
}

fn to_json(document: &OpenApi) -> String {
    let text = document.to_pretty_json().expect("the document is plain data");
    text + "\n"
}

#[cfg(test)]
mod tests {
    use super::{routes, to_json};

    /// Proves that readers without a running process see the served document.
    #[test]
    fn the_document_in_the_repository_is_the_one_that_is_served() {
        let served = to_json(&routes().1);
        let path = rustbalance_types::testing::repository().join("docs/reference/openapi.json");
        if std::env::var_os("RUSTBALANCE_BLESS").is_some() {
            std::fs::write(&path, &served).expect("the repository can be written");
        }
        let written = std::fs::read_to_string(&path).expect("the repository has the document");
        assert!(written == served, "run this test with RUSTBALANCE_BLESS=1: the API has changed");
    }
}
