//! Decides whether an upgrade hands the old process's links (its TLS connections to relays) over to
//! the new process, and holds each process's state of that hand-over. [`super::upgrade`] calls this
//! module, and [`handover`] does the transfer.
//!
//! At first both processes *share* the links, whose sockets stay with the old process. Once the new
//! process is ready, it takes the sockets. If the links cannot be shared, each process opens its
//! own, and [`super::ration`] keeps both below the guards' rate limit for new circuits.

use std::io;
use std::net::Ipv4Addr;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{MutexGuard, OnceLock};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use rustbalance_admin::client::AskError;
use rustbalance_admin::upgrade::Predecessor;
use rustbalance_link::handover::{self, InheritedLinks, LinkTerms};
use rustbalance_link::stream::DialHold;
use rustbalance_tor::ArtiSettings;
use rustbalance_tor::stack::link_settings;
use rustbalance_types::clock;
use rustbalance_types::sync::Mutex;
use tokio::time::{sleep, timeout};

use crate::limits;
use crate::options::Options;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The state of the links' hand-over. Only the control thread uses it.
pub(super) struct UpgradeLinks {
    /// The settings with which this process opens links; `None` if its links cannot be handed over.
    settings: Option<String>,
    terms: LinkTerms,
    /// In the old process: whether all of its links to guards are shared with the new process.
    are_shared: AtomicBool,
    /// In the old process: blocks new connections to guards, once the new process has taken over.
    dial_hold: OnceLock<Option<DialHold>>,
    /// In the new process: the old process's links, until this process has taken their sockets.
    inherited: Mutex<Option<InheritedLinks>>,
}

/// Begins the upgrade with the process at the admin socket `path`, if there is one. Blocks.
///
/// Only an offered link shows whether it fits this process. If one does not, this process ends the
/// dialogue, and begins another with settings that cannot match. So the old process, of whichever
/// release, rations its circuits before a guard sees a second link.
pub(super) fn find_old_process(
    path: &Path,
    arti: &ArtiSettings,
    stacks: u16,
    sources: &[Ipv4Addr],
) -> Result<Option<Predecessor>, AskError> {
    let settings = link_settings(arti, stacks, sources);
    let found = Predecessor::find_with_links(path, settings.as_deref())?;
    // An error is ignored here: it recurs when this process asks for the links to use them.
    let offers = found.as_ref().and_then(|old| old.ask_for_links().ok()?);
    let refusal = offers.and_then(|offers| link_terms(arti, sources).check_offers(&offers).ok()?);
    let Some(reason) = refusal else { return Ok(found) };
    tracing::warn!("the old process's links cannot pass, so circuits are rationed: {reason}");
    drop(found);
    let deadline = clock::now() + Duration::from_millis(limits::HANDOVER_REPEAT_MS_MAX);
    loop {
        std::thread::sleep(POLL_INTERVAL);
        match Predecessor::find_with_links(path, Some(reason)) {
            // The old process may not have noticed the end of the first dialogue yet.
            Err(AskError::Refused { .. }) if clock::now() < deadline => {}
            found => return found,
        }
    }
}

fn link_terms(arti: &ArtiSettings, sources: &[Ipv4Addr]) -> LinkTerms {
    LinkTerms { padding: arti.padding().to_owned(), sources: sources.to_vec() }
}

impl UpgradeLinks {
    pub(super) fn new(options: &Options) -> UpgradeLinks {
        UpgradeLinks {
            settings: link_settings(&options.arti, options.stacks, &options.source_addresses),
            terms: link_terms(&options.arti, &options.source_addresses),
            are_shared: AtomicBool::new(false),
            dial_hold: OnceLock::new(),
            inherited: Mutex::default(),
        }
    }

    /// Decide whether the new process, whose link settings are `theirs`, gets the links. The error
    /// says why not.
    pub(super) fn offer(&self, theirs: Option<&str>) -> Result<(), &'static str> {
        let offered = match (self.settings.as_deref(), theirs) {
            (None, _) => Err("they go through a proxy"),
            (_, None) => Err("the new process is of an earlier release, or uses a proxy"),
            (ours, theirs) if ours != theirs => Err("the new process opens links in another way"),
            _ if !handover::can_pass_guards() => Err("a guard has only TLS 1.2"),
            _ => Ok(()),
        };
        self.are_shared.store(offered.is_ok(), Ordering::Relaxed);
        offered
    }

    pub(super) fn are_shared(&self) -> bool {
        self.are_shared.load(Ordering::Relaxed)
    }

    /// In the old process: send the offered links to the new process over `stream`.
    pub(super) fn send(&self, stream: UnixStream) -> BoxFuture<'static, io::Result<()>> {
        match self.are_shared() {
            true => handover::offer_all(stream, self.terms.clone()).boxed(),
            false => async { Err(io::Error::other("no links were offered")) }.boxed(),
        }
    }

    /// Stop sharing the links, after a failed upgrade. Closes the circuits that the new process,
    /// the links' *guest*, has built on them.
    pub(super) fn withdraw(&self) {
        self.are_shared.store(false, Ordering::Relaxed);
        handover::remove_guests();
    }

    /// Stop dialling guards, after the new process has taken over. Fails with the reason if a link
    /// to a guard is not shared with that process.
    pub(super) fn stop_dialling(&self) -> Result<(), &'static str> {
        if !self.are_shared() {
            return Ok(());
        }
        self.dial_hold.get_or_init(DialHold::new);
        let are_shared = handover::shares_all_guards();
        self.are_shared.store(are_shared, Ordering::Relaxed);
        are_shared.then_some(()).ok_or("a link to a guard has opened during the upgrade")
    }

    /// Start to use the old process's links, while that process still owns their sockets.
    pub(super) async fn inherit(&self, stream: UnixStream) -> io::Result<()> {
        let links = InheritedLinks::receive(stream, &self.terms).await?;
        *self.inherited() = Some(links);
        tracing::info!("using the links of the old process");
        Ok(())
    }

    /// Return only if an inherited link to a guard has closed and the old process keeps running.
    /// The caller must then abandon the upgrade: the old process dials the guard again, so a link
    /// from this process would be a second link to that guard.
    pub(super) async fn wait_for_lost_guard(&self, old_process_runs: impl Fn() -> bool) {
        while self.inherited().is_some() {
            if self.has_lost_guard() {
                // The link may have closed because the old process is exiting: give it time.
                let ended = async {
                    while old_process_runs() {
                        sleep(POLL_INTERVAL).await;
                    }
                };
                let wait_max = Duration::from_millis(limits::HANDOVER_END_MS_MAX);
                if timeout(wait_max, ended).await.is_err() {
                    return;
                }
                // The upgrade continues without the old process's links.
                self.inherited().take();
            }
            sleep(POLL_INTERVAL).await;
        }
        std::future::pending().await
    }

    /// If an inherited link to a guard has ended, wait until [`Self::wait_for_lost_guard`] has
    /// decided whether the upgrade continues.
    pub(super) async fn wait_while_guard_lost(&self) {
        while self.has_lost_guard() {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Take the sockets of the inherited links from the old process, waiting for a limited time.
    pub(super) async fn take_sockets(&self) {
        self.wait_while_guard_lost().await;
        let Some(links) = self.inherited().take() else { return };
        links.take_over();
        let taken = async {
            while !links.are_taken_over() {
                sleep(POLL_INTERVAL).await;
            }
        };
        let _ = timeout(Duration::from_millis(limits::HANDOVER_LINKS_MS_MAX), taken).await;
    }

    fn has_lost_guard(&self) -> bool {
        self.inherited().as_ref().is_some_and(InheritedLinks::has_lost_guard)
    }

    fn inherited(&self) -> MutexGuard<'_, Option<InheritedLinks>> {
        self.inherited.lock()
    }
}
