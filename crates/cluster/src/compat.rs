//! The released names and shapes of methods that have others now. They stay for the programs that
//! were written against a release.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rustbalance_policy::roulette::Selection;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::command::{MemberId, Name32, Written};
use crate::link::{ClusterId, Identity, Link, LinkError};
use crate::member::{Founding, Host, Member, MemberError, Serves};
use crate::membership::{CommandError, Membership};
use crate::node::Node;
use crate::point_closing::store::ClosingAttempt;
use crate::protocol::Report;
use crate::rotation::HeldLease;
use crate::socket;
use crate::state::State;
use crate::ticket::PeerEndpoint;

impl Link {
    /// Runs the server's side of the handshake. Accepts a peer with any key.
    ///
    /// # Errors
    /// [`LinkError`].
    pub async fn accept(stream: TcpStream, identity: &Identity) -> Result<Link, LinkError> {
        Link::accept_on(socket::from_tcp(stream), identity).await
    }
}

impl Membership {
    /// Keeps the machine in its cluster. `listener` accepts the other machines' links.
    ///
    /// # Errors
    /// [`CommandError`] if the machine cannot continue.
    pub async fn run(&self, listener: &std::net::TcpListener) -> Result<(), CommandError> {
        let listener = socket::duplicate(listener).map_err(LinkError::Io);
        self.run_on(&listener.map_err(MemberError::Link)?).await
    }
}

impl Member {
    /// Founds a cluster with this machine as its only member. Accepts other machines on `listener`.
    ///
    /// # Errors
    /// [`MemberError`].
    pub async fn found(
        host: Host,
        founding: Founding,
        listener: TcpListener,
    ) -> Result<Member, MemberError> {
        Member::found_on(host, founding, Arc::new(listener)).await
    }

    /// Joins a cluster through one of `endpoints`. `listener` is bound to this machine's address.
    ///
    /// # Errors
    /// [`MemberError`].
    pub async fn join(
        host: Host,
        endpoints: &[PeerEndpoint],
        listener: TcpListener,
    ) -> Result<Member, MemberError> {
        Member::join_on(host, endpoints, Arc::new(listener)).await
    }
}

#[doc(hidden)]
impl Member {
    pub fn points_to_close(&self) -> usize {
        self.shared_points.points_to_close()
    }

    pub fn begin_closing(&self) -> Option<ClosingAttempt> {
        self.shared_points.begin_closing()
    }

    pub fn is_closing(&self, attempt: &ClosingAttempt) -> bool {
        self.shared_points.is_closing(attempt)
    }

    pub fn finish_closing(&self, attempt: &ClosingAttempt, is_closed: bool) {
        self.shared_points.finish_closing(attempt, is_closed);
    }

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
