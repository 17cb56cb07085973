//! The handlers of the HTTP API, with which programs can do what the dashboard and the
//! `rustbalance` subcommands do. Errors are problem documents (RFC 9457). Requests that change
//! state are idempotent, except for cluster commands.
//!
//! A handler's first argument checks the authorization. [`Operator`] accepts the admin token, a
//! browser's login and the admin socket. `LocalRequest` accepts only the admin socket.
//!
//! Each topic has a file with its routes, their handlers, and its part of the OpenAPI document,
//! which is generated from the handlers' doc comments. `docs/reference/openapi.json` is a copy of
//! the document. The test at the end regenerates it if `RUSTBALANCE_BLESS=1` is in the environment.

mod extract;
mod instances;
mod keys;
mod schemas;
mod status;
mod traffic;

use std::sync::Arc;

use axum::Router;
use axum::http::header;
use axum::routing::get;
use utoipa::OpenApi as _;
use utoipa::openapi::OpenApi;
use utoipa::openapi::security::{HttpAuthScheme, HttpBuilder, SecurityScheme};

use super::access::Operator;
use super::refusal::Refusal;
use super::site::Site;

/// The document without its paths and its security scheme, which [`routes`] adds.
#[derive(utoipa::OpenApi)]
#[openapi(
    info(
        title = "RustBalance",
        description = "What the dashboard and the commands of RustBalance do, for programs. Every \
                       request shows the token that `rustbalance admin token` prints, except on \
                       the admin socket.",
        version = "1"
    ),
    components(schemas(Refusal)),
    security(("token" = []))
)]
struct ApiDocument;

/// Returns the routes of the API, and the document that describes them.
pub(super) fn routes() -> (Router<Arc<Site>>, OpenApi) {
    let mut document = ApiDocument::openapi()
        .merge_from(status::StatusPaths::openapi())
        .merge_from(instances::InstancePaths::openapi())
        .merge_from(traffic::TrafficPaths::openapi())
        .merge_from(keys::KeyPaths::openapi());
    let bearer = HttpBuilder::new().scheme(HttpAuthScheme::Bearer).build();
    let components = document.components.get_or_insert_default();
    components.add_security_scheme("token", SecurityScheme::Http(bearer));
    let routes =
        status::routes().merge(instances::routes()).merge(traffic::routes()).merge(keys::routes());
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
