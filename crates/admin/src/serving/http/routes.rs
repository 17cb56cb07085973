//! The route table, and the handlers outside the API: pages, the login, health and metrics.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::{Html, IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use futures::FutureExt as _;
use rustbalance_types::clock;

use super::access::{Browser, FormFields, LOGIN_AFTER_LOST_FORM, parse_form};
use super::middleware::{self, ListenerKind};
use super::pages::{self, PageView, WithoutScript};
use super::refusal::Refusal;
use super::site::Site;
use super::{actions, api, live};
use crate::{AdminCommand, limits, metrics};

/// The error text of a 405 answer.
pub(super) const WRONG_METHOD: &str = "this method is not allowed here";

/// Returns the router for one listener. The [`middleware`] checks each request first.
pub(super) fn router(site: &Arc<Site>, listener: ListenerKind) -> Router {
    Router::new()
        .route("/", get(dashboard))
        .route("/watch", get(dashboard))
        .route("/turbo", get(with_turbo_form))
        .route("/circuits", get(circuits))
        .route("/login", get(login_page).post(login))
        .route("/logout", post(logout))
        .route("/session", get(live::session))
        .route("/events", get(live::events))
        .route("/actions/turbo", post(actions::turbo))
        .route("/actions/turbo/reset", post(actions::turbo_reset))
        .route("/actions/backend", post(actions::backend))
        .route("/actions/circuit", post(actions::circuit))
        .route("/actions/swap", post(actions::swap))
        .route("/actions/roulette", post(actions::roulette))
        .route("/style.css", get(|| file("text/css; charset=utf-8", pages::STYLE)))
        .route("/script.js", get(|| file("text/javascript; charset=utf-8", pages::SCRIPT)))
        .route("/icon.svg", get(|| file("image/svg+xml", pages::ICON)))
        .route("/healthz", get(|| file("text/plain; charset=utf-8", "alive\n")))
        .route("/readyz", get(ready))
        .route("/metrics", get(scrape_metrics))
        .merge(api::routes().0)
        .method_not_allowed_fallback(|| refuse(StatusCode::METHOD_NOT_ALLOWED, WRONG_METHOD))
        .fallback(|| refuse(StatusCode::NOT_FOUND, "there is no such page"))
        .layer(DefaultBodyLimit::max(limits::HTTP_BODY_BYTES_MAX))
        .layer(from_fn(catch_panic))
        .layer(from_fn_with_state((Arc::clone(site), listener), middleware::check_and_run))
        .with_state(Arc::clone(site))
}

/// Answer with a fixed text.
async fn file(media_type: &'static str, text: &'static str) -> impl IntoResponse {
    ([(header::CONTENT_TYPE, media_type)], text)
}

async fn refuse(status: StatusCode, detail: &'static str) -> Refusal {
    Refusal::new(status, detail)
}

/// Answer with 500 if the handler panics; the panic hook has logged the location.
pub(super) async fn catch_panic(request: Request, next: Next) -> Response {
    let answer = AssertUnwindSafe(next.run(request)).catch_unwind().await;
    answer.unwrap_or_else(|_| {
        let detail = "internal error; see RustBalance's log";
        Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, detail).into_response()
    })
}

/// `GET /`
async fn dashboard(browser: Browser, State(site): State<Arc<Site>>) -> Html<String> {
    site.dashboard_page(&browser, WithoutScript::Reloads)
}

/// `GET /turbo`: the dashboard on which a browser without JavaScript can change Turbo.
async fn with_turbo_form(browser: Browser, State(site): State<Arc<Site>>) -> Html<String> {
    site.dashboard_page(&browser, WithoutScript::ShowsFields)
}

/// `GET /circuits`
async fn circuits(
    browser: Browser,
    State(site): State<Arc<Site>>,
) -> Result<Html<String>, Refusal> {
    let count = limits::LISTED_CIRCUITS_DEFAULT;
    let listed = site.process.ask(AdminCommand::ListCircuits, count).await?;
    Ok(Html(pages::busiest_circuits(&listed, &browser.csrf).into_string()))
}

/// `GET /login`
async fn login_page(browser: Result<Browser, Redirect>, uri: Uri) -> Response {
    let problem = (uri.path_and_query().is_some_and(|target| target == LOGIN_AFTER_LOST_FORM))
        .then_some("Nothing has changed, because your login had ended. Log in, and try again.");
    match browser {
        Ok(_) => Redirect::to("/").into_response(),
        Err(_) => Html(pages::login(problem).into_string()).into_response(),
    }
}

/// `POST /login`
async fn login(State(site): State<Arc<Site>>, request: Request) -> Response {
    let previous = site.login_key(request.headers());
    let fields = match parse_form(request).await {
        Ok(fields) => fields,
        Err(refusal) => return refusal.into_response(),
    };
    let presented = fields.get("token").map_or("", |text| text.trim());
    let Err(refusal) = site.check_admin_token(presented).await else {
        let cookie = site.set_cookie_value(&site.logins.begin(previous.as_ref(), clock::now()));
        return ([(header::SET_COOKIE, cookie)], Redirect::to("/")).into_response();
    };
    let (status, text) = match refusal.status {
        429 => {
            (StatusCode::TOO_MANY_REQUESTS, "Too many wrong tokens: try again in a few seconds.")
        }
        _ => (StatusCode::FORBIDDEN, "Wrong token. `rustbalance admin token` prints the token."),
    };
    (status, Html(pages::login(Some(text)).into_string())).into_response()
}

/// `POST /logout`
async fn logout(State(site): State<Arc<Site>>, fields: FormFields) -> impl IntoResponse {
    site.logins.end(&fields.browser.key);
    ([(header::SET_COOKIE, site.set_cookie_value(""))], Redirect::to("/login"))
}

/// `GET /readyz`: whether a new client gets through to every service. The answer names no cause.
async fn ready(State(site): State<Arc<Site>>) -> impl IntoResponse {
    if site.is_ready(clock::now()) {
        (StatusCode::OK, "ready\n")
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, "not ready\n")
    }
}

/// `GET /metrics`
async fn scrape_metrics(
    State(site): State<Arc<Site>>,
    headers: HeaderMap,
) -> Result<Response, Refusal> {
    site.authorize_metrics(&headers).await?;
    let accepts = headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let open_metrics =
        accepts.into_iter().any(|accept| accept.contains("application/openmetrics-text"));
    let (media_type, text) = metrics::render(site.process.status(), open_metrics);
    let headers = [(header::CONTENT_TYPE, media_type.as_str()), (header::VARY, "accept")];
    Ok((headers, text).into_response())
}

impl Site {
    fn dashboard_page(&self, browser: &Browser, variant: WithoutScript) -> Html<String> {
        let notice = self.logins.take_notice(&browser.key, clock::now());
        self.with_view(|view| {
            Html(pages::dashboard(view, &browser.csrf, notice.as_ref(), variant).into_string())
        })
    }

    /// Call `render` with a fresh snapshot of the dashboard's data.
    pub(super) fn with_view<T>(&self, render: impl FnOnce(&PageView<'_>) -> T) -> T {
        let status = self.process.status();
        let published = self.process.descriptors();
        let events = self.process.events(0);
        let history = self.history.lock();
        let view =
            PageView { status: &status, published: &published, history: &history, events: &events };
        render(&view)
    }

    /// Whether a new client gets through to every service. Any client can request `/readyz`
    /// without a token. So the result is cached for a second, which limits the work for requests.
    fn is_ready(&self, now: Instant) -> bool {
        let mut cached = self.ready.lock();
        let max_age = Duration::from_millis(limits::HTTP_GLANCE_MS);
        match *cached {
            Some((at, ready)) if now.saturating_duration_since(at) < max_age => ready,
            _ => {
                let ready = self.process.status().is_ready();
                *cached = Some((now, ready));
                ready
            }
        }
    }
}
