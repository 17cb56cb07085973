//! The state that the handlers of all requests share.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use super::guesses::Guesses;
use super::live_view::LiveView;
use super::logins::Logins;
use super::pages::History;
use super::token::{ADMIN_TOKEN, METRICS_TOKEN, Token, TokenError};
use crate::serving::StatusSource;

/// The state that all requests share. Only the control core uses it.
pub(super) struct Site {
    pub(super) source: Arc<dyn StatusSource>,
    /// The listening address, which a request's `Host` has to match.
    pub(super) address: SocketAddr,
    /// Additional names that `Host` may have.
    pub(super) hosts: Vec<String>,
    /// Grants access to the dashboard, the API and the metrics.
    pub(super) admin_token: Token,
    /// Grants access to the metrics only.
    pub(super) metrics_token: Token,
    pub(super) logins: Logins,
    /// The rate limit for wrong tokens.
    pub(super) guesses: Guesses,
    pub(super) live: LiveView,
    /// The last hour's samples, for the charts.
    pub(super) history: Mutex<History>,
    /// Whether every service is ready, and when that was checked.
    pub(super) ready: Mutex<Option<(Instant, bool)>>,
}

impl Site {
    /// Returns the state for a request on the admin socket. Such a request needs no token, so the
    /// tokens are random values that no client knows.
    pub(super) fn local(source: Arc<dyn StatusSource>) -> Site {
        Site {
            source,
            address: SocketAddr::from(([127, 0, 0, 1], 0)),
            hosts: Vec::new(),
            admin_token: Token::random(),
            metrics_token: Token::random(),
            logins: Logins::default(),
            guesses: Guesses::default(),
            live: LiveView::default(),
            history: Mutex::new(History::new()),
            ready: Mutex::default(),
        }
    }

    /// Returns the state of a server at `address`, with the tokens in `state_dir`.
    pub(super) fn new(
        address: SocketAddr,
        state_dir: &Path,
        source: Arc<dyn StatusSource>,
    ) -> Result<Site, TokenError> {
        Ok(Site {
            address,
            admin_token: Token::load_or_make(&state_dir.join(ADMIN_TOKEN))?,
            metrics_token: Token::load_or_make(&state_dir.join(METRICS_TOKEN))?,
            ..Site::local(source)
        })
    }
}
