//! The publish permit: whether this process may upload a service's descriptors now, and if not,
//! why.
//!
//! | reason | applies while | set by |
//! |---|---|---|
//! | [`Reason::HandedOver`] | another process takes over | `node::lifecycle` |
//! | [`Reason::Replaced`] | a newer generation of the service takes over | `node` |
//! | [`Reason::NotJoined`] | the process has not joined its cluster | `node::cluster` |
//! | [`Reason::Alone`] | absent nodes may be the ones that serve | `node::cluster` |
//! | [`Reason::NotDrawn`] | another node of the cluster publishes | `node::cluster` |
//! | [`Reason::Clock`] | our clock is proven to be fast | the publisher |
//! | [`Reason::Offline`] | there is no valid Tor directory | the publisher |
//! | [`Reason::NoKeys`] | keys for the live time periods are locked or expired | the publisher |
//! | [`Reason::Fenced`] | the cluster refuses this node's descriptors | the publisher |
//!
//! Each reason is set and cleared independently of the others; the process has the permit while
//! none is set. The publisher reads all reasons, and reports them in the status and the log. To add
//! a reason, add a variant of [`Reason`], and set it where the condition is detected.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use rustbalance_types::sync::Mutex;
use tokio::sync::{Notify, watch};

/// Why a process may not publish. If several reasons apply, the status shows the one that is
/// declared first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// Another process takes over.
    HandedOver,
    /// After a reload, a newer generation of the service takes over.
    Replaced,
    /// The process is configured for a cluster, but has not joined one.
    NotJoined,
    /// Nodes that do not answer may be publishing without this node. They are half of the cluster
    /// or more, or the nodes that answer cannot serve.
    Alone,
    /// The cluster has chosen (*drawn*) another node to publish.
    NotDrawn,
    /// This machine's clock is proven to be fast.
    Clock,
    /// There is no Tor directory that is valid at the current time.
    Offline,
    /// The keys can sign no descriptor of a live time period: they are locked, or have expired.
    NoKeys,
    /// The publisher announces each round to the cluster before it uploads, and the cluster has
    /// refused the announcement. Another node may have become the publisher without this node
    /// knowing it yet.
    Fenced,
}

impl Reason {
    /// Whether this reason means that another publisher has the permit. In that case this process
    /// does not even upload descriptors that it has built already. Before it publishes again, it
    /// reads what the other publisher has recorded.
    fn is_elsewhere(self) -> bool {
        match self {
            Reason::HandedOver
            | Reason::Replaced
            | Reason::NotJoined
            | Reason::Alone
            | Reason::NotDrawn => true,
            Reason::Clock | Reason::Offline | Reason::NoKeys | Reason::Fenced => false,
        }
    }

    /// Returns the default message for this reason.
    fn message(self) -> &'static str {
        match self {
            Reason::HandedOver => "another process takes over, and publishes from now on",
            Reason::Replaced => "a reconfigured copy of the service publishes from now on",
            Reason::NotJoined => {
                "this node is in no cluster: `rustbalance cluster init` founds one, `cluster join` \
                 enters one"
            }
            Reason::Alone => {
                "more than half of the cluster's nodes do not answer, and may publish without this \
                 one"
            }
            Reason::NotDrawn => "another node of the cluster publishes",
            Reason::Clock => "this machine's clock is fast: nothing is published until it is set",
            Reason::Offline => "no timely Tor directory",
            Reason::NoKeys => "the keys cannot sign a descriptor for the current time periods",
            Reason::Fenced => "the cluster refuses this node's descriptors",
        }
    }
}

/// The reasons for which this process may not publish a service. By default there is none.
#[derive(Debug, Default)]
pub struct PublishPermit {
    /// The reasons that are set, each with its message for the operator.
    withheld: Mutex<BTreeMap<Reason, String>>,
    /// Set when this node is [`Reason::Alone`], and has found by asking the HSDirs that no other
    /// node publishes. `node` then gives this node the permit for one round.
    is_unpublished: AtomicBool,
    /// Whether another publisher has had the permit since [`Self::take_returned`] last returned
    /// `true`.
    was_elsewhere: AtomicBool,
    /// Wakes the publisher when a reason is cleared.
    reason_cleared: Notify,
    /// Changes when [`Reason::HandedOver`] is set or cleared.
    hand_overs: watch::Sender<()>,
}

impl PublishPermit {
    /// Withholds the permit for this reason. A `message` replaces the reason's default message.
    ///
    /// Some reasons mean that another publisher has the permit. If the control core sets such a
    /// reason, no descriptor is built after this call returns.
    pub fn withhold(&self, reason: Reason, message: Option<&str>) {
        let mut reasons = self.withheld.lock();
        reasons.insert(reason, message.unwrap_or(reason.message()).to_owned());
        self.was_elsewhere.fetch_or(reason.is_elsewhere(), Ordering::Relaxed);
        self.hand_overs.send_if_modified(|()| reason == Reason::HandedOver);
    }

    /// Clears this reason. The process has the permit again once no reason is left.
    pub fn clear(&self, reason: Reason) {
        if self.withheld.lock().remove(&reason).is_some() {
            self.reason_cleared.notify_one();
            self.hand_overs.send_if_modified(|()| reason == Reason::HandedOver);
        }
    }

    /// Returns a receiver that is notified when [`Reason::HandedOver`] is set or cleared.
    pub(crate) fn hand_overs(&self) -> watch::Receiver<()> {
        self.hand_overs.subscribe()
    }

    /// Waits until a reason is cleared. Only the publisher may call this.
    pub(crate) async fn reason_cleared(&self) {
        self.reason_cleared.notified().await;
    }

    /// Withholds the permit for `reason`, with `message` for the operator; `None` clears `reason`.
    pub(crate) fn set_reason(&self, reason: Reason, message: Option<String>) {
        match message {
            Some(message) => drop(self.withheld.lock().insert(reason, message)),
            None => self.clear(reason),
        }
    }

    /// Whether the permit is withheld for this reason.
    pub fn is_withheld(&self, reason: Reason) -> bool {
        self.withheld.lock().contains_key(&reason)
    }

    /// Returns the number of reasons that are set.
    pub(crate) fn withheld_count(&self) -> usize {
        self.withheld.lock().len()
    }

    /// Whether the HSDirs show that no node publishes the service, so that this node has to publish
    /// although most of its cluster does not answer.
    pub fn is_unpublished(&self) -> bool {
        self.is_unpublished.load(Ordering::Relaxed)
    }

    /// Set [`Self::is_unpublished`].
    pub(crate) fn set_unpublished(&self, unpublished: bool) {
        self.is_unpublished.store(unpublished, Ordering::Relaxed);
    }

    /// Whether another publisher has the permit.
    pub fn is_elsewhere(&self) -> bool {
        self.withheld.lock().keys().any(|reason| reason.is_elsewhere())
    }

    /// Whether another publisher has had the permit, however briefly, and no longer has it. Returns
    /// `true` only once each time that happens. Only the publisher may call this.
    pub(crate) fn take_returned(&self) -> bool {
        let reasons = self.withheld.lock();
        let is_elsewhere = reasons.keys().any(|reason| reason.is_elsewhere());
        !is_elsewhere && self.was_elsewhere.swap(false, Ordering::Relaxed)
    }

    /// Why nothing may be published, as a message for the operator; `None` if publishing is
    /// allowed.
    pub(crate) fn why_not(&self) -> Option<String> {
        self.withheld.lock().first_key_value().map(|(_, message)| message.clone())
    }

    /// Like [`Self::why_not`], but for starting a new round, which [`Reason::Fenced`] does not
    /// prevent.
    pub(crate) fn why_no_round(&self) -> Option<String> {
        let reasons = self.withheld.lock();
        let first = reasons.iter().find(|(reason, _)| **reason != Reason::Fenced);
        first.map(|(_, message)| message.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::{PublishPermit, Reason};

    #[test]
    fn each_reason_ends_on_its_own_and_the_first_is_told() {
        let permit = PublishPermit::default();
        assert!(permit.why_not().is_none() && !permit.is_elsewhere());
        permit.set_reason(Reason::Offline, Some("no directory: no route".to_owned()));
        assert_eq!(permit.why_not().as_deref(), Some("no directory: no route"));
        assert!(!permit.is_elsewhere(), "no other publisher has it");
        permit.withhold(Reason::Replaced, None);
        permit.withhold(Reason::HandedOver, None);
        let message = permit.why_not().expect("the permit is withheld");
        assert!(message.contains("another process takes over"), "{message}");
        // The other process fails. The reason `Replaced` stays set.
        permit.clear(Reason::HandedOver);
        assert!(permit.is_elsewhere() && permit.is_withheld(Reason::Replaced));
        assert!(!permit.take_returned(), "it is elsewhere still");
        permit.clear(Reason::Replaced);
        assert!(permit.take_returned() && !permit.take_returned(), "once");
        assert!(!permit.is_elsewhere() && permit.why_not().is_some(), "there is no directory yet");
        permit.set_reason(Reason::Offline, None);
        assert!(permit.why_not().is_none());
    }
}
