//! The state that all handlers of the HTTP server (dashboard, API and metrics) share.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use axum::body::Bytes;
use rustbalance_types::sync::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

use super::dashboard::Dashboard;
use super::guesses::Guesses;
use super::logins::Logins;
use super::pages::History;
use super::token::{ADMIN_TOKEN, METRICS_TOKEN, Token, TokenError};
use crate::{Administered, SecretText, limits};

/// The state that all requests share. Only the control core uses it.
pub(super) struct Site {
    /// The running process: it provides the status, and applies commands.
    pub(super) process: Arc<dyn Administered>,
    /// The listening address, which a request's `Host` header has to match.
    pub(super) address: SocketAddr,
    /// Further names that are accepted in the `Host` header.
    pub(super) hosts: Vec<String>,
    /// Grants access to the dashboard, the API and the metrics.
    pub(super) admin_token: Token,
    /// Grants access to the metrics only.
    pub(super) metrics_token: Token,
    /// A second token for the metrics, which the nodes of a cluster can share.
    pub(super) shared_metrics_token: Option<Arc<Token>>,
    /// The sessions of the browsers that are logged in.
    pub(super) logins: Arc<Logins>,
    /// The rate limit for requests with a wrong token.
    pub(super) guesses: Guesses,
    /// The updates that are streamed to open dashboard pages.
    pub(super) live: LiveView,
    /// Samples of the status from the last hour, for the dashboard's charts.
    pub(super) history: Arc<Mutex<History>>,
    /// The cached readiness check: when it was made, and whether every service was ready.
    pub(super) ready: Mutex<Option<(Instant, bool)>>,
}

impl Site {
    /// Returns the state for a request on the admin socket. Such a request needs no token, so the
    /// tokens are random values that no client knows.
    pub(super) fn local(process: Arc<dyn Administered>) -> Site {
        Site {
            process,
            address: SocketAddr::from(([127, 0, 0, 1], 0)),
            hosts: Vec::new(),
            admin_token: Token::random(),
            metrics_token: Token::random(),
            shared_metrics_token: None,
            logins: Arc::default(),
            guesses: Guesses::default(),
            live: LiveView::default(),
            history: Arc::default(),
            ready: Mutex::default(),
        }
    }

    /// Returns the state of a server at `address`. The tokens are read from their files in the
    /// state directory; a missing file is created.
    pub(super) fn new(address: SocketAddr, dashboard: &Dashboard) -> Result<Site, TokenError> {
        let admin_token = Token::load_or_make(&dashboard.state_dir.join(ADMIN_TOKEN))?;
        let text = SecretText::new(admin_token.text().to_string());
        let earlier = dashboard.admin_token.lock().replace(text);
        let earlier = earlier.and_then(|text| Token::parse(text.expose()));
        if earlier.is_some_and(|earlier| !earlier.is(&admin_token)) {
            dashboard.logins.end_all();
        }
        Ok(Site {
            address,
            admin_token,
            metrics_token: Token::load_or_make(&dashboard.state_dir.join(METRICS_TOKEN))?,
            logins: Arc::clone(&dashboard.logins),
            history: Arc::clone(&dashboard.history),
            ..Site::local(Arc::clone(&dashboard.process))
        })
    }
}

/// The state that all open dashboard pages share. Each page has a stream of server-sent events, on
/// which the module `live` sends *snapshots*: the newly rendered HTML of the dashboard's content.
pub(super) struct LiveView {
    /// The newest snapshot, encoded as a server-sent event. `live::refresh` writes it.
    pub(super) snapshot: watch::Sender<Bytes>,
    /// Bounds the number of event streams; each open page has one.
    pub(super) stream_slots: Arc<Semaphore>,
    /// Cancelled to end all event streams. A stream that is opened later ends at once.
    pub(super) shutdown: CancellationToken,
}

impl Default for LiveView {
    fn default() -> LiveView {
        let stream_slots = Arc::new(Semaphore::new(limits::HTTP_EVENT_STREAMS_MAX));
        LiveView {
            snapshot: watch::Sender::new(Bytes::new()),
            stream_slots,
            shutdown: CancellationToken::new(),
        }
    }
}
