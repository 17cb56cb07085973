//! Shares this node's published introduction points with its cluster, and closes the points of
//! absent nodes. Runs on the control core.
//! [`rustbalance_cluster::point_closing`] decides which points to close.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use rustbalance_cluster::command::Name32;
use rustbalance_cluster::membership::MembershipStage;
use rustbalance_cluster::node::Node;
use rustbalance_cluster::point_closing::store::{ClosingAttempt, SharedPoints, SharingService};
use rustbalance_cluster::point_closing::{ClosingRole, SharedPoint, closing_gap};
use rustbalance_cluster::protocol::Unable;
use rustbalance_cluster::ticks;
use rustbalance_onion::intro_point::authentication::{
    EstablishShared, HeldPoint, PointAuthentication,
};
use rustbalance_onion::publish::fence::SideAbility;
use rustbalance_runtime as runtime;
use rustbalance_types::clock;

use super::fence::side_ability;
use super::local_node::{LocalNode, POLL};
use super::point_recipients::is_locked;
use super::report::why_unable_to_publish;
use crate::limits;
use crate::services::registry::ServiceShared;

// An owner that lives leaves a relay at which it has lost points before they were steady.
const _: () = assert!(limits::CLOSING_REPEAT_SECONDS > limits::POINT_STEADY_SECONDS);

/// Returns the points that this node shares for each service, and its role in closing.
pub(super) fn sharing(node: Option<&Node>, services: &[Arc<ServiceShared>]) -> Vec<SharingService> {
    services.iter().map(|service| sharing_of(node, service)).collect()
}

fn sharing_of(node: Option<&Node>, service: &ServiceShared) -> SharingService {
    let reaches_tor = why_unable_to_publish(service) != Some(Unable::Offline);
    let role = if is_locked(service) {
        ClosingRole::Locked
    } else if side_ability(node, service) != SideAbility::Able {
        ClosingRole::Unable
    } else if reaches_tor && service.service.table.is_found_here() {
        ClosingRole::Published
    } else {
        ClosingRole::Unpublished
    };
    let shared = |PointAuthentication { id, text, expires }| SharedPoint {
        id,
        text: Arc::new(text),
        expires,
    };
    let points = service.service.points_to_share().into_iter().map(shared).collect();
    SharingService { onion: service.onion.clone(), role, points }
}

impl LocalNode {
    /// While this machine is no member: keeps the other machines' points until they expire, the
    /// keys are locked, or the machine is out of its cluster.
    pub(super) fn keep_shared_points(&self, services: &[Arc<ServiceShared>]) {
        let is_outside = matches!(*self.membership.stage().borrow(), MembershipStage::Outside);
        let services = if is_outside { &[] } else { services };
        self.vault.shared_points().poll_alone(self.membership.identity(), sharing(None, services));
    }

    /// Closes the points of absent nodes, for as long as the future is polled.
    pub(super) async fn close_absent_points(&self, pool: &dyn EstablishShared) {
        let points = self.vault.shared_points();
        loop {
            for (owner, results) in close_points(&points, pool).await {
                let name = self.membership.name_of(owner);
                let closed = results.values().filter(|is_closed| **is_closed).count();
                let tried = results.len();
                tracing::warn!(
                    "{closed} of {tried} introduction points of absent node {name:?} are closed"
                );
            }
            runtime::sleep(ticks::until_next(POLL)).await;
        }
    }
}

/// Closes the points that this node has to close. After each pause, one attempt begins and one
/// established point closes. So a slow relay holds up no other point.
///
/// Returns whether each point that has had an attempt is closed, by its owner and its ID.
async fn close_points(
    points: &SharedPoints,
    pool: &dyn EstablishShared,
) -> BTreeMap<Name32, BTreeMap<u32, bool>> {
    let total = points.points_to_close();
    let mut attempts = FuturesUnordered::new();
    let mut established = VecDeque::new();
    let mut results = BTreeMap::<Name32, BTreeMap<u32, bool>>::new();
    let mut next_step = clock::now();
    while points.points_to_close() > 0 || !attempts.is_empty() || !established.is_empty() {
        tokio::select! {
            () = runtime::sleep_until(next_step) => {
                drop(established.pop_front());
                if attempts.len() + established.len() < limits::CLOSING_CIRCUITS_MAX {
                    attempts.extend(points.begin_closing().map(|due| establish(points, pool, due)));
                }
                next_step = clock::now() + closing_gap(total);
            }
            Some(ended) = attempts.next() => {
                let (attempt, circuit): (ClosingAttempt, Option<Box<dyn HeldPoint>>) = ended;
                let is_closed = circuit.is_some();
                points.finish_closing(&attempt, is_closed);
                results.entry(attempt.owner).or_default().insert(attempt.point.id, is_closed);
                established.extend(circuit);
            }
        }
    }
    results
}

async fn establish(
    points: &SharedPoints,
    pool: &dyn EstablishShared,
    attempt: ClosingAttempt,
) -> (ClosingAttempt, Option<Box<dyn HeldPoint>>) {
    let time_limit = Duration::from_secs(limits::CLOSING_ATTEMPT_SECONDS_MAX);
    let is_wanted = || points.is_closing(&attempt);
    let circuit = pool.establish_shared(&attempt.point.text, &is_wanted);
    let circuit = runtime::timeout(time_limit, circuit).await.ok().flatten();
    (attempt, circuit)
}
