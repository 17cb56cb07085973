//! The released names of methods that have plainer names now. They stay for the programs that were
//! written against a release.

use std::collections::BTreeMap;
use std::time::Duration;

use rustbalance_policy::roulette::Selection;
use tokio::sync::watch;

use crate::command::{MemberId, Name32, Written};
use crate::link::ClusterId;
use crate::member::{Member, Serves};
use crate::node::Node;
use crate::protocol::Report;
use crate::rotation::HeldLease;
use crate::state::State;
use crate::ticket::PeerEndpoint;

#[doc(hidden)]
impl Member {
    pub fn heard(&self, max_age: Duration) -> BTreeMap<MemberId, Report> {
        self.recent_reports(max_age)
    }

    pub fn doors(&self) -> Vec<PeerEndpoint> {
        self.endpoints()
    }

    pub fn whose(&self) -> (ClusterId, Name32) {
        (self.cluster_id(), self.machine())
    }
}

#[doc(hidden)]
impl Node {
    pub fn sisters(&self) -> BTreeMap<MemberId, Serves> {
        self.live_peers()
    }

    pub fn tenure(&self) -> watch::Receiver<HeldLease> {
        self.watch_lease()
    }

    pub fn has_lost_some(&self) -> bool {
        self.has_lost_machines()
    }
}

#[doc(hidden)]
impl State {
    pub fn naming(&self) -> &Selection {
        self.selection()
    }

    pub fn without_leap(&self, written: Written) -> Written {
        self.with_capped_counter(written)
    }
}
