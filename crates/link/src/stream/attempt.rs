//! Records the result of one connection attempt to a relay, even if the attempt is cancelled.
//! `LinkStream::connect` holds an [`Attempt`] while it connects.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use crate::attempts::{ConnectOutcome, outcome};
use crate::group::CoreGroup;
use crate::outbound_proxy::{ProxyFailure, ProxyFault};
use crate::reachable::ReachableAddrs;

/// A connection attempt in progress. Its outcome is recorded when it is dropped.
pub(super) struct Attempt {
    /// The cores of this process, which keep the counts.
    group: Option<Arc<CoreGroup>>,
    /// The address of the `outbound_proxy`, if there is one.
    proxy: Option<SocketAddr>,
    /// The relay's address, if the relay may be a guard.
    possible_guard: Option<SocketAddr>,
    /// A timeout until [`Attempt::end`]. That is not always a real timeout: an attempt is also
    /// dropped when the relay has answered at another of its addresses. Such a wrong count does not
    /// last, because the next established connection resets the counts of recent failures.
    outcome: ConnectOutcome,
}

impl Attempt {
    pub(super) fn begin(group: Option<Arc<CoreGroup>>, relay: SocketAddr) -> Attempt {
        // A direct link (single onion mode) leads to a relay that a client has chosen. If such a
        // link fails, that says nothing about our guards.
        let possible_guard = (!crate::owner::opens_direct()).then_some(relay);
        let proxy = group.as_ref().and_then(|group| Some(group.proxy()?.address));
        let silent =
            |address| ConnectOutcome::Proxy(ProxyFailure { address, fault: ProxyFault::Silent });
        let outcome = proxy.map_or(ConnectOutcome::TimedOut, silent);
        Attempt { group, proxy, possible_guard, outcome }
    }

    pub(super) fn end<T>(mut self, result: &io::Result<T>) {
        let reachable = self.group.as_ref().and_then(|group| group.reachable.get());
        let needs_ipv4 = reachable.is_some_and(ReachableAddrs::needs_ipv4_route);
        let Err(error) = result else {
            self.outcome = ConnectOutcome::Connected;
            return;
        };
        self.outcome = match (outcome(error), self.proxy) {
            (ConnectOutcome::NoRoute, _) if needs_ipv4 => ConnectOutcome::NoIpv4Route,
            (outcome @ ConnectOutcome::NoDescriptor, _) | (outcome, None) => outcome,
            (_, Some(address)) => {
                let answered = error.get_ref().and_then(|inner| inner.downcast_ref()).copied();
                let fault = answered.unwrap_or(ProxyFault::Unreachable(error.kind()));
                ConnectOutcome::Proxy(ProxyFailure { address, fault })
            }
        };
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        if let Some(group) = &self.group {
            group.note_attempt(self.possible_guard, self.outcome);
        }
    }
}
