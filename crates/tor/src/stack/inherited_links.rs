//! Gives arti's link manager the open links that this process has inherited from another process,
//! and describes the settings that both processes must have in common. `Managers` calls this module
//! when it makes a stack.

use std::net::Ipv4Addr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt as _;
use rustbalance_link::CoreRuntime;
use rustbalance_link::handover::{self, InheritedLink};
use rustbalance_runtime as runtime;
use tor_chanmgr::{ChanMgr, ChannelUsage};
use tor_linkspec::OwnedChanTarget;
use tor_proto::channel::Channel;

use crate::config::{ArtiSettings, report};
use crate::direct::FixedTimeout;
use crate::limits;

/// Returns the settings that decide how links are opened, as text. A process hands its links to
/// another only if both return the same text. Returns `None` if links go through a proxy: such
/// links are not handed over, because their sockets do not show which relay they lead to.
///
/// Both processes compare the text, so it cannot grow. The importing process checks every
/// other property on the offered link itself: see [`handover::LinkTerms`].
pub fn link_settings(arti: &ArtiSettings, stacks: u16, sources: &[Ipv4Addr]) -> Option<String> {
    let reachable: Vec<String> =
        arti.reachable.as_written().iter().map(ToString::to_string).collect();
    let sources: Vec<String> = sources.iter().map(ToString::to_string).collect();
    arti.proxy.is_none().then(|| {
        format!(
            "version={} stacks={stacks} sources={} reachable={} single_onion={}",
            handover::VERSION,
            sources.join(","),
            reachable.join(","),
            arti.is_single_onion(),
        )
    })
}

/// The inherited links of a stack that arti has adopted.
#[derive(Default)]
pub(super) struct VerifiedLinks {
    /// The links that single onion mode had opened directly to a rendezvous or introduction point.
    pub(super) direct: Vec<Weak<Channel>>,
    /// The relays of the other links: guards and directory caches.
    pub(super) relays: Vec<OwnedChanTarget>,
}

/// Make `manager` verify and adopt the inherited links of a stack, by replaying each link's
/// recorded handshake to it. Call before any task can dial the same relays.
pub(super) fn verify(stack: u16, manager: &ChanMgr<CoreRuntime>) -> VerifiedLinks {
    let mut verified = VerifiedLinks::default();
    handover::verify_inherited(stack, |link| {
        let mut target = OwnedChanTarget::builder();
        target.ed_identity(link.relay.into()).addrs(vec![link.peer]);
        let target = target.build().expect("an identity and an address make a target");
        // `ChannelUsage` only decides whether arti pads the link. `TorStack::meet_links` switches
        // that on for the links to guards.
        let open = tokio::task::unconstrained(manager.get_or_launch(&target, ChannelUsage::Dir));
        match open.now_or_never() {
            Some(Ok((channel, _))) if link.is_direct => {
                verified.direct.push(Arc::downgrade(&channel))
            }
            Some(Ok((channel, _))) => {
                verified.relays.push(channel.target().clone());
                runtime::spawn(hold_while_shared(channel, link));
            }
            Some(Err(error)) => tracing::warn!("an inherited link is refused: {}", report(&error)),
            None => tracing::warn!("an inherited link is refused: its handshake is not whole"),
        }
    });
    verified
}

/// Keeps a link to a guard open for the old process's circuits, even if this process never uses
/// that guard. arti would close the link as unused after some minutes.
async fn hold_while_shared(channel: Arc<Channel>, link: InheritedLink) {
    if link.is_shared_with_exporter() {
        // No CREATE is sent for this placeholder circuit.
        let _placeholder = channel.new_tunnel(Arc::new(FixedTimeout)).await.ok();
        while link.is_shared_with_exporter() {
            runtime::sleep(Duration::from_secs(limits::LINKS_POLL_SECONDS)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::{ArtiSettings, link_settings};

    /// The texts are those of the release 0.6.0, whose links pass only if they are the same.
    #[test]
    fn the_link_settings_of_a_release_are_written_unchanged() {
        let settings = |tables: &str, stacks, sources: &[Ipv4Addr]| {
            let tables = tables.parse().expect("it is TOML");
            let arti = ArtiSettings::check(&tables, "/srv/state".as_ref(), None);
            link_settings(&arti.expect("it is right"), stacks, sources).expect("there is no proxy")
        };
        assert_eq!(
            settings("", 1, &[]),
            "version=1 stacks=1 sources= reachable=*:* single_onion=false"
        );
        let sources = [Ipv4Addr::new(192, 0, 2, 1), Ipv4Addr::new(192, 0, 2, 2)];
        assert_eq!(
            settings("path_rules.reachable_addrs = ['*:443', '[::]/0:9001']", 2, &sources),
            "version=1 stacks=2 sources=192.0.2.1,192.0.2.2 reachable=*:443,[::]/0:9001 \
             single_onion=false"
        );
    }
}
