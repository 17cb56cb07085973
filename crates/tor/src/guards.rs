//! Stops arti from giving up a guard that is still reachable.
//!
//! arti marks a guard unreachable when a CREATE gets no CREATED, and then dials another one.
//! Clients can cause that by load, and repeat it until the guard is a relay of theirs.
//!
//! | if the CREATE | arti marks the guard unreachable | this module |
//! |---|---|---|
//! | is answered late, or never | after a learned time, about 1 s | undoes that |
//! | is answered with DESTROY | at once | undoes that |
//! | is lost with its link | at once | undoes that |
//! | cannot be sent: no link opens | at once | accepts that |
//!
//! A *verdict* is arti's decision that a guard is unreachable; arti makes them all in one task.
//! While verdicts would be wrong, each poll of that task is followed by
//! `mark_all_guards_retriable`, and no task that chooses guards runs in between. That call resets
//! all guards, so a guard that is really down is dialled again. Once that dial has failed, verdicts
//! are not undone for [`crate::limits::GUARD_DOWN_MS`], so that another guard takes its place.
//!
//! A link that has fallen silent is closed, so a relay that hangs is tested by the next connection
//! attempt. While no link to a primary guard is open, requests for circuits wait for a [`probe`].

mod pool_task_directory;
mod probe;

use std::future::{Future, poll_fn};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, PoisonError, RwLock, Weak};
use std::time::{Duration, Instant};

use futures::task::FutureObj;
use rustbalance_link::CoreRuntime;
use rustbalance_runtime::core::link_ends;
use rustbalance_runtime::first_hop::{FirstHop, RelayIdentity};
use rustbalance_runtime::{self as runtime, open_links};
use tokio::sync::{Mutex, watch};
use tor_chanmgr::{ChanMgr, ChannelUsage};
use tor_guardmgr::GuardMgr;
use tor_linkspec::{HasAddrs as _, OwnedChanTarget};
use tor_llcrypto::pk::ed25519::Ed25519Identity;
use tor_netdir::{NetDir, NetDirProvider, Timeliness};

pub(crate) use self::pool_task_directory::PoolTaskDirectory;
use self::probe::Reachability;
pub(crate) use self::probe::{GuardAccess, is_primary};
use crate::limits;

/// Returns the state of the relay on each of a stack's open links, except for direct links.
pub(crate) fn first_hops(stack: u16) -> impl Iterator<Item = FirstHop> {
    let links = open_links().into_iter();
    links.filter(move |link| link.stack == stack && !link.is_direct()).map(|link| link.first_hop())
}

/// arti's guard manager, with its wrong verdicts undone.
pub(crate) struct GuardSupervisor {
    pub(crate) manager: GuardMgr<CoreRuntime>,
    /// The directory, once there is one: it has the addresses of relays.
    pub(crate) directory: OnceLock<Weak<dyn NetDirProvider>>,
    links: Arc<ChanMgr<CoreRuntime>>,
    stack: u16,
    /// Written by the probe, and by the request that starts it; read by all requests.
    reachability: watch::Sender<Reachability>,
    /// Set by the probe while the network may be down: all verdicts are undone then.
    is_network_in_doubt: AtomicBool,
    /// Held by the single arti circuit build that may run while no primary guard is reachable.
    single_build: Mutex<()>,
    /// Read-locked during each poll that may choose a guard; write-locked while a verdict is made
    /// and undone.
    choice: RwLock<()>,
}

impl GuardSupervisor {
    /// Spawn the `tasks` of a stack's new guard `manager` on the calling core.
    pub(crate) fn start(
        manager: GuardMgr<CoreRuntime>,
        tasks: Vec<FutureObj<'static, ()>>,
        links: Arc<ChanMgr<CoreRuntime>>,
        stack: u16,
    ) -> Arc<GuardSupervisor> {
        let guards = Arc::new(GuardSupervisor {
            manager,
            directory: OnceLock::new(),
            links,
            stack,
            reachability: watch::Sender::new(Reachability::Unknown),
            is_network_in_doubt: AtomicBool::new(false),
            single_build: Mutex::new(()),
            choice: RwLock::new(()),
        });
        for mut task in tasks {
            // The tasks end with the manager, so they must not keep it alive.
            let guards = Arc::downgrade(&guards);
            runtime::spawn(poll_fn(move |cx| match guards.upgrade() {
                Some(guards) => guards.undoing_verdicts(|| Pin::new(&mut task).poll(cx)),
                None => Pin::new(&mut task).poll(cx),
            }));
        }
        guards
    }

    /// Run a future that may choose guards. Each poll holds the `choice` lock, so the future never
    /// sees a verdict that is about to be undone.
    pub(crate) async fn choosing<F: Future>(&self, future: F) -> F::Output {
        let mut future = pin!(future);
        poll_fn(|cx| {
            let _choice = self.choice.read().unwrap_or_else(PoisonError::into_inner);
            future.as_mut().poll(cx)
        })
        .await
    }

    /// Close the links whose relay has sent nothing for a minute after a CREATE. The kernel of a
    /// relay that hangs keeps such a link open.
    pub(crate) async fn close_silent_links(&self, netdir: &NetDir) {
        let silent = first_hops(self.stack).filter(|hop| hop.is_silent(runtime::time::now()));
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

    /// Whether a link to a guard has closed shortly before `at`, or since.
    pub(crate) fn has_lost_link_around(&self, at: Instant) -> bool {
        link_ends(self.stack).has_closed_around(at)
    }

    fn netdir(&self, timeliness: Timeliness) -> Option<Arc<NetDir>> {
        self.directory.get()?.upgrade()?.netdir(timeliness).ok()
    }

    /// Whether the directory lists this address for a relay.
    fn has_address(&self, relay: &RelayIdentity, address: SocketAddr) -> Option<bool> {
        let netdir = self.netdir(Timeliness::Unchecked)?;
        Some(netdir.by_id(&Ed25519Identity::new(*relay))?.addrs().any(|own| own == address))
    }

    /// Call `poll`, which polls a task of the guard manager, and undo that task's verdicts if they
    /// are wrong.
    fn undoing_verdicts<T>(&self, poll: impl FnOnce() -> T) -> T {
        let are_wrong = || {
            if self.is_network_in_doubt.load(Ordering::Relaxed) {
                return true;
            }
            let open: Vec<FirstHop> = first_hops(self.stack).collect();
            let has_address = |relay: &_, address| self.has_address(relay, address) == Some(true);
            link_ends(self.stack).should_undo_failures(&open, has_address, runtime::time::now())
        };
        let lock = || self.choice.write().unwrap_or_else(PoisonError::into_inner);
        let _choice = are_wrong().then(lock);
        let polled = poll();
        // A link may have closed during the poll: its verdict is undone too, without the lock.
        if are_wrong() {
            self.manager.mark_all_guards_retriable();
        }
        polled
    }
}
