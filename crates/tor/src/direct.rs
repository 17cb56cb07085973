//! Opens the *direct links* of single onion mode, and limits their number. In that mode a circuit
//! has one hop, so its link goes straight to the rendezvous or introduction point, not to a guard.
//!
//! arti's link manager opens and verifies these links, so there is only one to each relay. The
//! manager closes a link that has had no circuit for 180 to 270 s. The core that first requests a
//! link owns it. Because clients choose these relays, a direct link is never treated as a link to a
//! guard, and is not used to measure clock skew. As in C tor, circuits of one hop do not cause a
//! link to be padded.

mod keepalive;

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt as _;
use nix::sys::resource::{Resource, getrlimit};
use rustbalance_link::CoreRuntime;
use rustbalance_link::group::stack_count;
use rustbalance_link::owner::as_direct;
use rustbalance_link::registry::link_core;
use rustbalance_runtime as runtime;
use rustbalance_types::sync::Mutex;
use tor_chanmgr::{ChanMgr, ChanProvenance, ChannelUsage};
use tor_circmgr::build::exit_circparams_from_netparams;
use tor_linkspec::OwnedChanTarget;
use tor_netdir::{NetDir, Relay};
use tor_netdoc::types::policy::AddrPortPattern;
use tor_proto::ClientTunnel;
use tor_proto::channel::Channel;
use tor_proto::client::circuit::{PendingClientTunnel, TimeoutEstimator};

use self::keepalive::Keepalives;
use crate::limits;

/// A timeout estimator that always returns the same value. arti requires an estimator for each
/// circuit that is created outside its circuit manager; our callers apply their own deadlines.
pub(crate) struct FixedTimeout;

impl TimeoutEstimator for FixedTimeout {
    fn circuit_build_timeout(&self, _: usize) -> Duration {
        Duration::from_millis(limits::GUARD_ANSWER_MS_MAX)
    }
}

pub(crate) struct DirectLinks {
    /// arti's link manager, which also opens the links to guards.
    manager: Arc<ChanMgr<CoreRuntime>>,
    /// Addresses that may be dialled.
    reachable: Vec<AddrPortPattern>,
    /// The maximum number of direct links. Those of all stacks may use at most half of the
    /// process's file descriptors, because backends and state files need some too.
    links_max: usize,
    /// The links that count towards `links_max`. Locked only to add a link, never to use one.
    open: Mutex<Vec<Weak<Channel>>>,
    keepalives: Keepalives,
}

impl DirectLinks {
    pub(crate) fn new(
        manager: Arc<ChanMgr<CoreRuntime>>,
        reachable: Vec<AddrPortPattern>,
    ) -> DirectLinks {
        let fd_limit = getrlimit(Resource::RLIMIT_NOFILE).map_or(u64::MAX, |(soft, _)| soft);
        let links_max = usize::try_from(fd_limit / 2 / u64::from(stack_count()))
            .unwrap_or(usize::MAX)
            .min(limits::DIRECT_LINKS_MAX);
        DirectLinks {
            manager,
            reachable,
            links_max,
            open: Mutex::default(),
            keepalives: Keepalives::default(),
        }
    }

    /// Count towards `links_max` the direct links that another process has handed over.
    pub(crate) fn count_inherited(&self, links: &[Weak<Channel>]) {
        self.open.lock().extend_from_slice(links);
    }

    /// Returns a link to `relay`, at an address that the consensus lists. `None` if no link opens,
    /// or if it would be a new one while `links_max` links are open and none is idle.
    pub(crate) async fn channel(&self, relay: &Relay<'_>) -> Option<Arc<Channel>> {
        let mut target = OwnedChanTarget::from_chan_target(relay);
        let may_dial =
            |address: &_| self.reachable.iter().any(|pattern| pattern.matches_sockaddr(address));
        target.chan_method_mut().retain_addrs(may_dial).ok()?;
        // Do not dial for a link that would have to be closed at once.
        if link_core(&(*relay.id()).into()).is_none() && !self.can_add_link() {
            return None;
        }
        // The usage decides only whether arti pads the link, and `Dir` means no padding.
        // `as_direct` makes the calling core the owner of a new link.
        let open = as_direct(self.manager.get_or_launch(&target, ChannelUsage::Dir));
        let opened = open.await.inspect_err(|error| tracing::debug!("no direct link: {error}"));
        let (channel, provenance) = opened.ok()?;
        if provenance == ChanProvenance::NewlyCreated && !self.admit(&channel) {
            channel.terminate();
            return None;
        }
        Some(channel)
    }

    /// Whether `open` has room, or a link that has closed or is idle.
    fn can_add_link(&self) -> bool {
        let is_in_use = |link: Arc<Channel>| !link.is_closing() && link.duration_unused().is_none();
        let open = self.open.lock();
        open.len() < self.links_max
            || !open.iter().all(|link| link.upgrade().is_some_and(is_in_use))
    }

    /// Add a new link to `open`. If `links_max` is reached, first close the link that has been idle
    /// longest. Returns `false`, and does not add the link, if none is idle.
    fn admit(&self, channel: &Arc<Channel>) -> bool {
        let mut open = self.open.lock();
        // The link may be listed already: arti reports `NewlyCreated` to every caller that has
        // waited for it.
        if open.iter().rev().any(|link| std::ptr::eq(link.as_ptr(), Arc::as_ptr(channel))) {
            return true;
        }
        if open.len() >= self.links_max {
            open.retain(|link| link.upgrade().is_some_and(|link| !link.is_closing()));
        }
        if open.len() >= self.links_max {
            let idle_time = |(index, link): (_, &Weak<Channel>)| {
                Some((link.upgrade()?.duration_unused()?, index))
            };
            let Some((_, index)) = open.iter().enumerate().filter_map(idle_time).max() else {
                return false;
            };
            open.swap_remove(index).upgrade().inspect(|oldest| oldest.terminate());
        }
        open.push(Arc::downgrade(channel));
        true
    }

    /// Send keepalives on `channel` until `closed` resolves, so that the relay keeps an idle
    /// one-hop circuit open. Returns `None` if the consensus's circuit parameters are invalid.
    pub(crate) fn keep_alive(
        &self,
        netdir: &NetDir,
        channel: &Arc<Channel>,
        closed: impl Future<Output = ()> + Send + 'static,
    ) -> Option<()> {
        let params = exit_circparams_from_netparams(netdir.params()).ok()?;
        let schedule = self.keepalives.schedule(channel.unique_id());
        let channel = Arc::clone(channel);
        runtime::spawn(async move {
            tokio::select! {
                () = closed => {}
                () = schedule.run(&channel, &params) => {}
            }
        });
        Some(())
    }

    /// Build an arti circuit with this relay as its only hop, on the calling core. A [`keepalive`]
    /// task stops the relay from closing the circuit while it is idle.
    pub(crate) async fn one_hop_tunnel(
        &self,
        netdir: &NetDir,
        relay: &Relay<'_>,
    ) -> Option<ClientTunnel> {
        let params = exit_circparams_from_netparams(netdir.params()).ok()?;
        let channel = self.channel(relay).await?;
        let pending = pending_tunnel(&channel).await?;
        let tunnel = pending.create_firsthop(relay, params).await.ok()?;
        let closed = tunnel.as_single_circ().ok()?.wait_for_close();
        self.keep_alive(netdir, &channel, closed)?;
        Some(tunnel)
    }
}

/// Allocates an arti circuit on `channel`, and spawns its reactor on the calling core. No CREATE is
/// sent yet.
pub(crate) async fn pending_tunnel(channel: &Arc<Channel>) -> Option<PendingClientTunnel> {
    let (pending, reactor) = channel.new_tunnel(Arc::new(FixedTimeout)).await.ok()?;
    runtime::spawn(Box::pin(reactor.run()).map(drop));
    Some(pending)
}
