//! Stops arti from giving up a guard that is still reachable.
//!
//! arti marks a guard unreachable when a CREATE gets no CREATED, and then dials another guard.
//! Clients can cause that by overloading the service, and can repeat it until arti picks a relay
//! that they run.
//!
//! | what happens to a CREATE | when arti marks the guard unreachable | this module |
//! |---|---|---|
//! | it is answered late, or never | after a learned timeout, about 1 s | undoes the mark |
//! | it is answered with DESTROY | at once | undoes the mark |
//! | its link closes | at once | undoes the mark |
//! | no link opens to send it on | at once | leaves the mark |
//! | no link opens, because our clock is fast | at once | undoes the mark |
//! | no link opens, just after an outage | at once | undoes the mark |
//!
//! arti sets all these *marks* in one task of its guard manager. Whenever a mark would be wrong,
//! [`GuardSupervisor`] calls `mark_all_guards_retriable` right after each poll of that task. A lock
//! keeps other tasks from choosing a guard between the poll and the call.
//!
//! The call clears the marks of all guards, so a guard that is really down is dialled again. Once
//! that dial has failed, marks are left in place for 30 s (`GUARD_DOWN_MS`), so that
//! another guard takes the failed guard's place.
//!
//! This module also closes a link on which the relay has stopped answering. The next attempt to
//! connect then shows whether the relay is down. While no link to a primary guard is open, requests
//! for circuits wait until a [`probe`] has found a reachable guard.

mod probe;

use std::future::{Future, poll_fn};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use futures::task::FutureObj;
use rustbalance_link::CoreRuntime;
use rustbalance_link::first_hop::{FirstHop, RelayIdentity};
use rustbalance_link::group::ended_links;
use rustbalance_link::open_links;
use rustbalance_link::trusted_time::{ClockError, has_clock_failed_handshake};
use rustbalance_runtime::{self as runtime, time};
use rustbalance_types::sync::RwLock;
use tokio::sync::{Mutex, watch};
use tor_chanmgr::{ChanMgr, ChannelUsage};
use tor_guardmgr::GuardMgr;
use tor_linkspec::{HasAddrs as _, OwnedChanTarget};
use tor_llcrypto::pk::ed25519::Ed25519Identity;
use tor_netdir::{NetDir, NetDirProvider, Timeliness};
use tor_proto::ClockSkew;

use self::probe::Reachability;
pub(crate) use self::probe::{GuardAccess, is_primary};
use crate::health::StackHealth;
use crate::limits;

/// Returns, for each open link of a stack, how its relay has answered our CREATEs. Skips the direct
/// links of single onion mode, which do not lead to guards.
fn first_hops(stack: u16) -> impl Iterator<Item = FirstHop> {
    let links = open_links().into_iter();
    links.filter(move |link| link.stack == stack && !link.is_direct()).map(|link| link.first_hop())
}

/// Wraps arti's guard manager, and undoes its wrong marks of guards as unreachable.
pub(crate) struct GuardSupervisor {
    pub(crate) manager: GuardMgr<CoreRuntime>,
    /// The Tor directory, which has the addresses of relays. Set when the stack's tasks start.
    pub(crate) directory: OnceLock<Weak<dyn NetDirProvider>>,
    /// The verdicts on how well the stack's guards and vanguards work.
    pub(crate) health: Arc<StackHealth>,
    links: Arc<ChanMgr<CoreRuntime>>,
    pub(crate) stack: u16,
    /// Whether a guard can be reached. Written by the probe and by the request that starts the
    /// probe; read by all requests for circuits.
    reachability: watch::Sender<Reachability>,
    /// Set by the probe while our own network may be down. All marks are undone meanwhile.
    is_network_in_doubt: AtomicBool,
    /// Set by the probe when an outage ends. All marks are undone until this time too.
    grace_ends_at: RwLock<Option<Instant>>,
    /// While no primary guard is reachable, arti may build only one circuit at a time. That build
    /// holds this lock. The value says since when arti has withheld the guard that the probe found.
    single_build: Mutex<Option<Instant>>,
    /// Read-locked during each poll of a future that may choose a guard. Write-locked from before
    /// arti sets a wrong mark until the mark is undone.
    choice_lock: RwLock<()>,
}

impl GuardSupervisor {
    /// Wrap the new guard `manager` of a stack, and spawn the manager's background `tasks` on the
    /// calling core.
    pub(crate) fn start(
        manager: GuardMgr<CoreRuntime>,
        tasks: Vec<FutureObj<'static, ()>>,
        links: Arc<ChanMgr<CoreRuntime>>,
        stack: u16,
        health: StackHealth,
    ) -> Arc<GuardSupervisor> {
        let guards = Arc::new(GuardSupervisor {
            manager,
            directory: OnceLock::new(),
            health: Arc::new(health),
            links,
            stack,
            reachability: watch::Sender::new(Reachability::Unknown),
            is_network_in_doubt: AtomicBool::new(false),
            grace_ends_at: RwLock::new(None),
            single_build: Mutex::new(None),
            choice_lock: RwLock::new(()),
        });
        for mut task in tasks {
            // The tasks end with the manager, so they must not keep it alive.
            let guards = Arc::downgrade(&guards);
            runtime::spawn(poll_fn(move |cx| match guards.upgrade() {
                Some(guards) => guards.poll_and_undo_marks(|| Pin::new(&mut task).poll(cx)),
                None => Pin::new(&mut task).poll(cx),
            }));
        }
        guards
    }

    /// Run a future that may choose guards. Each poll holds `choice_lock`, so the future never sees
    /// a mark that is about to be undone.
    pub(crate) async fn with_choice_lock<F: Future>(&self, future: F) -> F::Output {
        let mut future = pin!(future);
        poll_fn(|cx| {
            let _choice = self.choice_lock.read();
            future.as_mut().poll(cx)
        })
        .await
    }

    /// Close the links whose relay has sent nothing for a minute after a CREATE. If a relay's
    /// process hangs, its kernel keeps the connection open, so the link would not close by itself.
    pub(crate) async fn close_silent_links(&self, netdir: &NetDir) {
        let silent = first_hops(self.stack).filter(|hop| hop.is_silent(time::cached_now()));
        let silent = silent.filter_map(|hop| netdir.by_id(&Ed25519Identity::new(hop.relay?)));
        let silent: Vec<_> =
            silent.map(|relay| OwnedChanTarget::from_chan_target(&relay)).collect();
        for relay in silent {
            // The link is open, so this only looks it up.
            let open = self.links.get_or_launch(&relay, ChannelUsage::Dir);
            let wait = Duration::from_millis(limits::guards::GUARD_PROBE_MS_MAX);
            if let Ok(Ok((channel, _))) = runtime::timeout(wait, Box::pin(open)).await {
                tracing::info!("a guard has sent nothing for a minute: closing its link");
                channel.terminate();
            }
        }
    }

    /// Closes the links whose handshake has shown an error of our clock that `is_too_large`, and
    /// gives them time to end.
    pub(crate) async fn close_links_by_skew(&self, is_too_large: impl Fn(ClockError) -> bool) {
        let mut has_closed = false;
        for relay in Vec::from_iter(first_hops(self.stack).filter_map(|hop| hop.relay)) {
            // The target has no address, so this can only look the link up.
            let Ok(relay) = OwnedChanTarget::builder().ed_identity(relay.into()).build() else {
                continue;
            };
            let open = self.links.get_or_launch(&relay, ChannelUsage::Dir);
            let wait = Duration::from_millis(limits::guards::GUARD_PROBE_MS_MAX);
            let Ok(Ok((channel, _))) = runtime::timeout(wait, Box::pin(open)).await else {
                continue;
            };
            let error = match channel.clock_skew() {
                ClockSkew::Slow(by) => ClockError::Slow(by),
                ClockSkew::Fast(by) => ClockError::Fast(by),
                ClockSkew::None => continue,
            };
            if is_too_large(error) {
                tracing::info!("the clock was set: closing a link that opened with the wrong time");
                channel.terminate();
                has_closed = true;
            }
        }
        if has_closed {
            runtime::sleep(Duration::from_millis(limits::guards::LINK_CLOSE_MS)).await;
        }
    }

    /// Whether a link to a guard has closed shortly before `at`, or since.
    pub(crate) fn has_lost_link_around(&self, at: Instant) -> bool {
        ended_links(self.stack).has_closed_around(at)
    }

    fn netdir(&self, timeliness: Timeliness) -> Option<Arc<NetDir>> {
        self.directory.get()?.upgrade()?.netdir(timeliness).ok()
    }

    /// Whether the directory lists `address` for `relay`; `None` if there is no directory, or it
    /// does not list the relay.
    fn has_address(&self, relay: &RelayIdentity, address: SocketAddr) -> Option<bool> {
        let netdir = self.netdir(Timeliness::Unchecked)?;
        Some(netdir.by_id(&Ed25519Identity::new(*relay))?.addrs().any(|listed| listed == address))
    }

    /// Call `poll`, which polls a task of the guard manager. Then undo the marks that the task has
    /// set, if they are wrong.
    fn poll_and_undo_marks<T>(&self, poll: impl FnOnce() -> T) -> T {
        let are_marks_wrong = || {
            let is_in_grace = self.grace_ends_at.read().is_some_and(|at| time::cached_now() < at);
            if self.is_network_in_doubt.load(Ordering::Relaxed)
                || is_in_grace
                || has_clock_failed_handshake()
            {
                return true;
            }
            let open: Vec<FirstHop> = first_hops(self.stack).collect();
            let has_address = |relay: &_, address| self.has_address(relay, address) == Some(true);
            ended_links(self.stack).should_undo_failures(&open, has_address, time::cached_now())
        };
        let lock = || self.choice_lock.write();
        let _choice = are_marks_wrong().then(lock);
        let polled = poll();
        // Check again, because a link may have closed during the poll. The resulting mark is undone
        // too, even though the lock was not taken.
        if are_marks_wrong() {
            self.manager.mark_all_guards_retriable();
        }
        polled
    }
}
