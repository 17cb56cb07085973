//! Direct links, for single onion mode: links to the relays at which circuits of one hop end.
//!
//! arti's link manager opens and verifies these links, so there is only one to each relay. It
//! closes a link that has had no circuit for 180 to 270 s. The core that first requests a link owns
//! it. Clients choose these relays, so no such link counts as a guard's or is used to measure clock
//! skew. As in C tor, circuits of one hop do not cause a link to be padded.

mod keepalive;

use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use futures::FutureExt as _;
use nix::sys::resource::{Resource, getrlimit};
use rustbalance_link::CoreRuntime;
use rustbalance_runtime as runtime;
use rustbalance_runtime::link_owner::as_direct;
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

/// A fixed timeout for circuits that arti's manager does not build: their callers have deadlines.
pub(crate) struct NoTimeouts;

impl TimeoutEstimator for NoTimeouts {
    fn circuit_build_timeout(&self, _: usize) -> Duration {
        Duration::from_millis(limits::GUARD_ANSWER_MS_MAX)
    }
}

pub(crate) struct DirectLinks {
    /// The stack's link manager.
    manager: Arc<ChanMgr<CoreRuntime>>,
    /// Addresses that may be dialled.
    reachable: Vec<AddrPortPattern>,
    /// The maximum number of direct links: backends and state files need file descriptors too.
    links_max: usize,
    /// The direct links. Locked only to add a link, never to use an open one.
    open: Mutex<Vec<Weak<Channel>>>,
    keepalives: Keepalives,
}

impl DirectLinks {
    pub(crate) fn new(
        manager: Arc<ChanMgr<CoreRuntime>>,
        reachable: Vec<AddrPortPattern>,
    ) -> DirectLinks {
        let files = getrlimit(Resource::RLIMIT_NOFILE).map_or(u64::MAX, |(soft, _)| soft);
        let links_max =
            usize::try_from(files / 4).unwrap_or(usize::MAX).min(limits::DIRECT_LINKS_MAX);
        DirectLinks {
            manager,
            reachable,
            links_max,
            open: Mutex::default(),
            keepalives: Keepalives::default(),
        }
    }

    /// Count the direct links inherited in an upgrade towards the limit.
    pub(crate) fn count_inherited(&self, links: &[Weak<Channel>]) {
        self.open.lock().unwrap_or_else(PoisonError::into_inner).extend_from_slice(links);
    }

    /// Returns a link to `relay`, at an address that the consensus lists. `None` if no link opens,
    /// or if [`limits::DIRECT_LINKS_MAX`] links are open and none is idle.
    pub(crate) async fn channel(&self, relay: &Relay<'_>) -> Option<Arc<Channel>> {
        let mut target = OwnedChanTarget::from_chan_target(relay);
        let may_dial =
            |address: &_| self.reachable.iter().any(|pattern| pattern.matches_sockaddr(address));
        target.chan_method_mut().retain_addrs(may_dial).ok()?;
        // The usage decides only whether arti pads the link.
        let open = as_direct(self.manager.get_or_launch(&target, ChannelUsage::Dir));
        let opened = open.await.inspect_err(|error| tracing::debug!("no direct link: {error}"));
        let (channel, provenance) = opened.ok()?;
        if provenance == ChanProvenance::NewlyCreated && !self.admit(&channel) {
            channel.terminate();
            return None;
        }
        Some(channel)
    }

    /// Count a new link. At the limit, close the link that has been idle longest; returns `false`
    /// if no link is idle.
    fn admit(&self, channel: &Arc<Channel>) -> bool {
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        // arti reports `NewlyCreated` to every caller that has waited for the link.
        if open.iter().rev().any(|link| std::ptr::eq(link.as_ptr(), Arc::as_ptr(channel))) {
            return true;
        }
        if open.len() >= self.links_max {
            open.retain(|link| link.upgrade().is_some_and(|link| !link.is_closing()));
        }
        if open.len() >= self.links_max {
            let idle =
                |(at, link): (_, &Weak<Channel>)| Some((link.upgrade()?.duration_unused()?, at));
            let Some((_, at)) = open.iter().enumerate().filter_map(idle).max() else {
                return false;
            };
            open.swap_remove(at).upgrade().inspect(|oldest| oldest.terminate());
        }
        open.push(Arc::downgrade(channel));
        true
    }

    /// Send keepalives on `channel` until `closed` resolves, so that the relay keeps an idle
    /// one-hop circuit open.
    pub(crate) fn keep_alive(
        &self,
        netdir: &NetDir,
        channel: &Arc<Channel>,
        closed: impl Future<Output = ()> + Send + 'static,
    ) -> Option<()> {
        let params = exit_circparams_from_netparams(netdir.params()).ok()?;
        runtime::spawn(self.keepalives.until(closed, Arc::clone(channel), params));
        Some(())
    }

    /// Build an arti circuit with this relay as its only hop, on the calling core. A [`keepalive`]
    /// task stops the relay from closing the circuit while it is idle.
    pub(crate) async fn tunnel(&self, netdir: &NetDir, relay: &Relay<'_>) -> Option<ClientTunnel> {
        let params = exit_circparams_from_netparams(netdir.params()).ok()?;
        let channel = self.channel(relay).await?;
        let pending = pending_tunnel(&channel).await?;
        let tunnel = pending.create_firsthop(relay, params).await.ok()?;
        let closed = tunnel.as_single_circ().ok()?.wait_for_close();
        self.keep_alive(netdir, &channel, closed)?;
        Some(tunnel)
    }
}

/// Returns a circuit without a hop, whose reactor runs on the calling core.
async fn pending_tunnel(channel: &Arc<Channel>) -> Option<PendingClientTunnel> {
    let (pending, reactor) = channel.new_tunnel(Arc::new(NoTimeouts)).await.ok()?;
    runtime::spawn(Box::pin(reactor.run()).map(drop));
    Some(pending)
}
