//! Shares the old process's links (its TLS connections to relays) with the new process of an
//! upgrade. The old process uses [`LentLinks`], and the new process [`BorrowedLinks`]. The module
//! [`handover`] does the transfer.
//!
//! At first both processes *share* the links, whose sockets stay with the old process. Once the new
//! process is ready, it takes the sockets. If the links cannot be shared, each process opens its
//! own, and [`super::ration`] keeps both below the guards' rate limit for new circuits.

use std::io;
use std::net::Ipv4Addr;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::OnceLock;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use rustbalance_admin::client::{self, AskError};
use rustbalance_admin::upgrade::Predecessor;
use rustbalance_link::handover::{self, InheritedLinks, LinkTerms};
use rustbalance_link::stream::DialHold;
use rustbalance_tor::ArtiSettings;
use rustbalance_tor::stack::link_settings;
use rustbalance_types::clock;
use rustbalance_types::sync::Mutex;
use tokio::time::{sleep, timeout};

use crate::lifecycle::context::ProcessContext;
use crate::limits;
use crate::resources::Resources;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The old process's side.
pub(super) struct LentLinks {
    /// The settings with which this process opens links; `None` if its links cannot be handed over.
    settings: Option<String>,
    terms: LinkTerms,
    /// Blocks new connections to guards, once the new process has taken over.
    dial_hold: OnceLock<Option<DialHold>>,
}

/// The new process's side.
pub(super) struct BorrowedLinks {
    terms: LinkTerms,
    /// The old process's links, until this process has taken their sockets.
    inherited: Mutex<Option<InheritedLinks>>,
}

/// Begins the upgrade with the process at the admin socket `path`, if there is one. Blocks.
///
/// This process can check a link only after the old process has offered it. If a link is unusable,
/// this process ends the dialogue. It then begins a second dialogue, in which it sends the reason
/// in place of its link settings. The old process finds that those settings differ
/// from its own, and so rations its circuits before a guard sees a second link.
pub(super) fn find_old_process(
    path: &Path,
    arti: &ArtiSettings,
    stacks: u16,
    sources: &[Ipv4Addr],
) -> Result<Option<Predecessor>, AskError> {
    let settings = link_settings(arti, stacks, sources);
    let found = Predecessor::find(path, settings.as_deref())?;
    // An error is ignored here: it recurs when this process asks for the links to use them.
    let offers = found.as_ref().and_then(|old| old.ask_for_links().ok()?);
    let refusal = offers.and_then(|offers| link_terms(arti, sources).check_offers(&offers).ok()?);
    let Some(reason) = refusal else { return Ok(found) };
    tracing::warn!("the old process's links cannot pass, so circuits are rationed: {reason}");
    drop(found);
    let deadline = clock::now() + Duration::from_millis(limits::HANDOVER_REPEAT_MS_MAX);
    loop {
        std::thread::sleep(POLL_INTERVAL);
        match Predecessor::find(path, Some(reason)) {
            // The old process may not have noticed the end of the first dialogue yet.
            Err(AskError::Refused { .. }) if clock::now() < deadline => {}
            found => return found,
        }
    }
}

fn link_terms(arti: &ArtiSettings, sources: &[Ipv4Addr]) -> LinkTerms {
    LinkTerms {
        padding: arti.padding().to_owned(),
        sources: sources.to_vec(),
        reachable: arti.reachable_addrs(),
    }
}

/// Whether the process at the admin socket `path` has a link to a guard. Also true if it does not
/// answer. Blocks.
pub(super) fn has_guard_link(path: &Path) -> bool {
    let Ok(status) = client::status(path) else { return true };
    status.links.iter().any(|link| link.purpose.as_deref() == Some("guard"))
}

impl LentLinks {
    pub(super) fn new(process: &ProcessContext) -> LentLinks {
        let Resources { arti, stacks, .. } = &process.resources;
        let sources = &process.config.turbo.source_addresses;
        LentLinks {
            settings: link_settings(arti, *stacks, sources),
            terms: link_terms(arti, sources),
            dial_hold: OnceLock::new(),
        }
    }

    /// Returns why a new process with the link settings `theirs` cannot use this process's links,
    /// or `None` if it can.
    pub(super) fn obstacle(&self, theirs: Option<&str>) -> Option<&'static str> {
        match (self.settings.as_deref(), theirs) {
            (None, _) => Some("they go through a proxy"),
            (_, None) => Some("the new process uses a proxy"),
            (ours, theirs) if ours != theirs => Some("the new process opens links in another way"),
            _ if !handover::can_pass_guards() => Some("a guard has only TLS 1.2"),
            _ => None,
        }
    }

    /// Send the links to the new process over `stream`.
    pub(super) fn send(&self, stream: UnixStream) -> BoxFuture<'static, io::Result<()>> {
        handover::offer_all(stream, self.terms.clone()).boxed()
    }

    /// Open no further link to a guard.
    pub(super) fn stop_dialling(&self) {
        self.dial_hold.get_or_init(DialHold::new);
    }
}

impl BorrowedLinks {
    pub(super) fn new(process: &ProcessContext) -> BorrowedLinks {
        let terms = link_terms(&process.resources.arti, &process.config.turbo.source_addresses);
        BorrowedLinks { terms, inherited: Mutex::default() }
    }

    /// Start to use the old process's links, while that process still owns their sockets.
    pub(super) async fn receive(&self, stream: UnixStream) -> io::Result<()> {
        let links = InheritedLinks::receive(stream, &self.terms).await?;
        *self.inherited.lock() = Some(links);
        tracing::info!("using the links of the old process");
        Ok(())
    }

    /// Whether a borrowed link to a guard has closed.
    pub(super) fn has_lost_guard(&self) -> bool {
        self.inherited.lock().as_ref().is_some_and(InheritedLinks::has_lost_guard)
    }

    /// Continue without the old process's links.
    pub(super) fn forget(&self) {
        self.inherited.lock().take();
    }

    /// If a borrowed link to a guard has closed, wait until this process has either given up the
    /// upgrade or called [`Self::forget`].
    pub(super) async fn wait_while_guard_lost(&self) {
        while self.has_lost_guard() {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Take the sockets of the links from the old process, waiting for a limited time.
    pub(super) async fn take_sockets(&self) {
        self.wait_while_guard_lost().await;
        let Some(links) = self.inherited.lock().take() else { return };
        links.take_over();
        let taken = async {
            while !links.are_taken_over() {
                sleep(POLL_INTERVAL).await;
            }
        };
        let _ = timeout(Duration::from_millis(limits::HANDOVER_LINKS_MS_MAX), taken).await;
    }
}
