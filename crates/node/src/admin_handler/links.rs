//! Decides whether links pass in an upgrade, and keeps what each process knows of them meanwhile.
//! [`handover`] moves them; where they do not pass, [`super::ration`] protects the guards.

use std::io;
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use rustbalance_link::handover::{self, InheritedLinks};
use rustbalance_runtime::link_stream::DialHold;
use rustbalance_tor::stack::link_settings;
use tokio::time::{sleep, timeout};

use crate::limits;
use crate::options::Options;

const POLL: Duration = Duration::from_millis(10);

/// Only the control core uses it.
pub(super) struct UpgradeLinks {
    /// How this process opens links; `None` if they cannot pass.
    settings: Option<String>,
    /// In the old process: whether the new one uses all its links to guards.
    are_shared: AtomicBool,
    /// In the old process: set once only the new one may dial guards.
    dial_hold: OnceLock<Option<DialHold>>,
    /// In the new process, until it has taken them.
    inherited: Mutex<Option<InheritedLinks>>,
}

impl UpgradeLinks {
    pub(super) fn new(options: &Options) -> UpgradeLinks {
        UpgradeLinks {
            settings: link_settings(&options.arti, options.stacks, &options.source_addresses),
            are_shared: AtomicBool::new(false),
            dial_hold: OnceLock::new(),
            inherited: Mutex::default(),
        }
    }

    /// Decide whether a new process with these settings gets the links. The error says why not.
    pub(super) fn offer(&self, theirs: Option<&str>) -> Result<(), &'static str> {
        let offered = match (self.settings.as_deref(), theirs) {
            (None, _) => Err("they go through a proxy"),
            (_, None) => Err("the new process is of an earlier release, or uses a proxy"),
            (ours, theirs) if ours != theirs => Err("the settings of links have changed"),
            _ if !handover::can_pass_guards() => Err("a guard has only TLS 1.2"),
            _ => Ok(()),
        };
        self.are_shared.store(offered.is_ok(), Ordering::Relaxed);
        offered
    }

    pub(super) fn are_shared(&self) -> bool {
        self.are_shared.load(Ordering::Relaxed)
    }

    /// Send the links that were offered.
    pub(super) fn send(&self, stream: UnixStream) -> BoxFuture<'static, io::Result<()>> {
        match self.are_shared() {
            true => handover::offer_all(stream).boxed(),
            false => async { Err(io::Error::other("no links were offered")) }.boxed(),
        }
    }

    /// The upgrade has failed.
    pub(super) fn withdraw(&self) {
        self.are_shared.store(false, Ordering::Relaxed);
        handover::remove_guests();
    }

    /// The new process has taken over. The error says why the links are not shared any more.
    pub(super) fn leave(&self) -> Result<(), &'static str> {
        if !self.are_shared() {
            return Ok(());
        }
        self.dial_hold.get_or_init(DialHold::new);
        let are_shared = handover::shares_all_guards();
        self.are_shared.store(are_shared, Ordering::Relaxed);
        are_shared.then_some(()).ok_or("a link to a guard has opened during the upgrade")
    }

    /// Become a guest on the old process's links.
    pub(super) async fn inherit(&self, stream: UnixStream) -> io::Result<()> {
        let links = InheritedLinks::receive(stream).await?;
        *self.inherited() = Some(links);
        tracing::info!("using the links of the old process");
        Ok(())
    }

    /// Wait until an inherited link to a guard has ended while the old process runs. That process
    /// dials the guard again, and a link of this one would be a second.
    pub(super) async fn lost_guard(&self, old_process_runs: impl Fn() -> bool) {
        while self.inherited().is_some() {
            if self.has_lost_guard() {
                sleep(Duration::from_millis(limits::HANDOVER_END_MS_MAX)).await;
                if old_process_runs() {
                    return;
                }
                self.inherited().take();
            }
            sleep(POLL).await;
        }
        std::future::pending().await
    }

    /// Wait for as long as [`Self::lost_guard`] may be about to end the upgrade.
    pub(super) async fn settled(&self) {
        while self.has_lost_guard() {
            sleep(POLL).await;
        }
    }

    /// Take the sockets of the inherited links.
    pub(super) async fn take(&self) {
        self.settled().await;
        let Some(links) = self.inherited().take() else { return };
        links.take();
        let taken = async {
            while !links.are_taken() {
                sleep(POLL).await;
            }
        };
        let _ = timeout(Duration::from_millis(limits::HANDOVER_LINKS_MS_MAX), taken).await;
    }

    fn has_lost_guard(&self) -> bool {
        self.inherited().as_ref().is_some_and(InheritedLinks::has_lost_guard)
    }

    fn inherited(&self) -> MutexGuard<'_, Option<InheritedLinks>> {
        self.inherited.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
