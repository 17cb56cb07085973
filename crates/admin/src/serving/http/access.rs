//! Checks that an HTTP request is authorized.
//!
//! A program sends the admin token as a bearer token. A browser presents the admin token once, to
//! log in, and then sends a cookie with the random key of its login. With each request that changes
//! state, a browser must also send the login's CSRF token.
//!
//! The checks are axum extractors, so a handler that takes one as an argument cannot forget its
//! check: [`Operator`] for the API, [`Browser`] for pages, [`FormFields`] for the forms of pages,
//! and [`LocalRequest`] for requests that only the admin socket accepts.

use std::collections::HashMap;
use std::sync::Arc;

use axum::extract::{Form, FromRequest, FromRequestParts, Request};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse as _, Redirect, Response};
use rustbalance_types::clock;

use super::refusal::Refusal;
use super::site::Site;
use super::token::Token;

/// The header with the CSRF token; a form sends [`CSRF_FIELD`] instead.
const CSRF_HEADER: &str = "x-csrf-token";

/// The form field with the CSRF token.
const CSRF_FIELD: &str = "csrf";

/// The login page for a browser that has sent a form without a login.
pub(super) const LOGIN_AFTER_LOST_FORM: &str = "/login?unchanged";

/// An authorized API request: it has the admin token, comes from a browser that has logged in, or
/// came over the admin socket.
pub(super) struct Operator {
    /// The key of the browser login that sent the request, if any.
    pub(super) login: Option<Token>,
}

/// A request of a browser that has logged in; other browsers are redirected to the login.
pub(super) struct Browser {
    /// The key of the browser's login.
    pub(super) key: Token,
    /// The login's CSRF token, which pages put into their forms.
    pub(super) csrf: String,
}

/// A form from a browser that has logged in, with a valid CSRF token.
pub(super) struct FormFields {
    pub(super) browser: Browser,
    fields: HashMap<String, String>,
}

impl FormFields {
    /// Returns a field's trimmed value, or `None` if it is missing or empty.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.fields.get(name).map(|text| text.trim()).filter(|text| !text.is_empty())
    }
}

impl FromRequestParts<Arc<Site>> for Operator {
    type Rejection = Refusal;

    async fn from_request_parts(parts: &mut Parts, site: &Arc<Site>) -> Result<Self, Refusal> {
        if parts.extensions.get::<LocalRequest>().is_some() {
            return Ok(Operator { login: None });
        }
        if let Some(presented) = bearer_token(&parts.headers) {
            site.check_admin_token(presented).await?;
            return Ok(Operator { login: None });
        }
        let now = clock::now();
        let key = site.login_key(&parts.headers).ok_or_else(Refusal::unauthorized)?;
        // `touch` marks the login as used. It returns the login's CSRF token, or `None` if the
        // login is unknown or has expired.
        site.logins.touch(&key, now).ok_or_else(Refusal::unauthorized)?;
        if !parts.method.is_safe() {
            let sent = parts.headers.get(CSRF_HEADER).and_then(|sent| sent.to_str().ok());
            if !site.logins.is_valid_csrf(&key, sent.unwrap_or_default(), now) {
                return Err(csrf_refusal());
            }
        }
        Ok(Operator { login: Some(key) })
    }
}

impl FromRequestParts<Arc<Site>> for Browser {
    type Rejection = Redirect;

    async fn from_request_parts(parts: &mut Parts, site: &Arc<Site>) -> Result<Self, Redirect> {
        let browser = site.login_key(&parts.headers).and_then(|key| {
            let csrf = site.logins.touch(&key, clock::now())?;
            Some(Browser { key, csrf })
        });
        browser.ok_or_else(|| Redirect::to("/login"))
    }
}

impl FromRequest<Arc<Site>> for FormFields {
    type Rejection = Response;

    async fn from_request(request: Request, site: &Arc<Site>) -> Result<Self, Response> {
        let (mut parts, body) = request.into_parts();
        let browser = Browser::from_request_parts(&mut parts, site).await;
        // A browser that wants to log out, and has no login, has lost nothing.
        let login = if parts.uri.path() == "/logout" { "/login" } else { LOGIN_AFTER_LOST_FORM };
        let browser = browser.map_err(|_| Redirect::to(login).into_response())?;
        let sent = parts.headers.get(CSRF_HEADER).and_then(|sent| sent.to_str().ok());
        let sent = sent.map(str::to_owned);
        let fields = parse_form(Request::from_parts(parts, body)).await;
        let fields = fields.map_err(|refusal| refusal.into_response())?;
        let sent = sent.as_ref().or_else(|| fields.get(CSRF_FIELD)).map_or("", String::as_str);
        if site.logins.is_valid_csrf(&browser.key, sent, clock::now()) {
            Ok(FormFields { browser, fields })
        } else {
            let detail = "nothing has changed, because the form is not one of your present login; \
                          go to the dashboard, and try again";
            Err(Refusal::new(StatusCode::FORBIDDEN, detail).into_response())
        }
    }
}

/// Parse the request's body as form fields.
pub(super) async fn parse_form(request: Request) -> Result<HashMap<String, String>, Refusal> {
    let Form(fields) = Form::<HashMap<String, String>>::from_request(request, &())
        .await
        .map_err(|error| Refusal::new(error.status(), error.body_text()))?;
    Ok(fields)
}

/// The refusal of a state-changing request without a valid CSRF token.
fn csrf_refusal() -> Refusal {
    let detail = "the CSRF token is missing or wrong; reload the page, or from a program send \
                  X-CSRF-Token or the bearer token";
    Refusal::new(StatusCode::FORBIDDEN, detail)
}

/// Returns the request's bearer token. An `Authorization` header with another scheme, such as
/// Basic, is ignored: it is meant for a reverse proxy.
fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    let value = headers.get(header::AUTHORIZATION)?;
    // A malformed header counts as a wrong token.
    let Some((scheme, token)) = value.to_str().ok().and_then(|text| text.split_once(' ')) else {
        return Some("");
    };
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

impl Site {
    /// Check that `presented` is the admin token. The refusal of a wrong token may be delayed.
    pub(super) async fn check_admin_token(&self, presented: &str) -> Result<(), Refusal> {
        let is_right = Token::parse(presented).is_some_and(|token| token.is(&self.admin_token));
        if is_right { Ok(()) } else { Err(self.guesses.refuse_after_delay().await) }
    }

    /// Check that a request may read the metrics.
    ///
    /// # Errors
    /// The refusal, if the request has neither a valid token nor a login.
    pub(super) async fn authorize_metrics(&self, headers: &HeaderMap) -> Result<(), Refusal> {
        if bearer_token(headers).is_none() {
            let key = self.login_key(headers);
            let login = key.and_then(|key| self.logins.touch(&key, clock::now()));
            return login.map(drop).ok_or_else(Refusal::unauthorized);
        }
        if self.has_token(headers) { Ok(()) } else { Err(self.guesses.refuse_after_delay().await) }
    }

    /// Whether a request carries the admin token or a metrics token.
    pub(super) fn has_token(&self, headers: &HeaderMap) -> bool {
        let is_valid = |token: Token| {
            let is_shared =
                self.shared_metrics_token.as_deref().is_some_and(|shared| token.is(shared));
            is_shared | token.is(&self.metrics_token) | token.is(&self.admin_token)
        };
        bearer_token(headers).and_then(Token::parse).is_some_and(is_valid)
    }

    /// Returns the login key from the browser's cookie.
    pub(super) fn login_key(&self, headers: &HeaderMap) -> Option<Token> {
        let name = self.cookie_name();
        let cookies = headers.get_all(header::COOKIE).iter().filter_map(|line| line.to_str().ok());
        let mut pairs = cookies.flat_map(|line| line.split(';'));
        pairs.find_map(|pair| {
            let (pair_name, value) = pair.trim().split_once('=')?;
            (pair_name == name).then(|| Token::parse(value)).flatten()
        })
    }

    /// Returns the `Set-Cookie` value for a login's key; an empty key deletes the cookie.
    pub(super) fn set_cookie_value(&self, key: &str) -> String {
        let expiry = if key.is_empty() { "; Max-Age=0" } else { "" };
        format!("{}={key}; HttpOnly; SameSite=Strict; Path=/{expiry}", self.cookie_name())
    }

    /// Returns the cookie's name. It includes the port, because browsers send a host's cookies to
    /// all of its ports.
    fn cookie_name(&self) -> String {
        format!("rustbalance-{}", self.address.port())
    }
}

/// A request that came over the admin socket.
///
/// The admin socket's router puts this marker into the extensions of each request. A handler with
/// this extractor refuses every request without the marker, so that a stolen admin token gives no
/// access to the keys.
#[derive(Clone, Copy, Debug)]
pub(super) struct LocalRequest;

impl FromRequestParts<Arc<Site>> for LocalRequest {
    type Rejection = Refusal;

    async fn from_request_parts(parts: &mut Parts, site: &Arc<Site>) -> Result<Self, Refusal> {
        Operator::from_request_parts(parts, site).await?;
        let detail = "only the admin socket accepts this request";
        let local = parts.extensions.get::<LocalRequest>().copied();
        local.ok_or_else(|| Refusal::new(StatusCode::FORBIDDEN, detail))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustbalance_types::clock;

    use crate::limits;
    use crate::serving::http::guesses::Guesses;

    #[test]
    fn wrong_tokens_wait_longer_and_longer_and_time_makes_good() {
        let (guesses, start) = (Guesses::default(), clock::now());
        for _ in 0..limits::HTTP_GUESSES_BURST {
            assert_eq!(guesses.next_delay(start), Some(Duration::ZERO));
        }
        let step = limits::HTTP_GUESS_INTERVAL_MS;
        for turn in 1..=limits::HTTP_GUESS_WAIT_MS_MAX / step {
            assert_eq!(guesses.next_delay(start), Some(Duration::from_millis(turn * step)));
        }
        assert_eq!(guesses.next_delay(start), None, "too many wait");
        assert_eq!(guesses.next_delay(start), None, "and it is no worse for having asked");
        let later = start + Duration::from_millis(step);
        assert_eq!(
            guesses.next_delay(later),
            Some(Duration::from_millis(limits::HTTP_GUESS_WAIT_MS_MAX))
        );
        let much_later = start + Duration::from_secs(3600);
        assert_eq!(guesses.next_delay(much_later), Some(Duration::ZERO));
    }
}
