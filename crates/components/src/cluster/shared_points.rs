//! Shares this node's published introduction points with its cluster, and closes the points of
//! absent nodes. Runs on the control core.
//! [`rustbalance_cluster::point_closing`] decides which points to close.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use rustbalance_cluster::command::Name32;
use rustbalance_cluster::member::Member;
use rustbalance_cluster::member::shared_points::{ClosingAttempt, SharingService};
use rustbalance_cluster::membership::MembershipStage;
use rustbalance_cluster::point_closing::{ClosingRole, SharedPoint, closing_gap};
use rustbalance_cluster::ticks;
use rustbalance_onion::intro_point::authentication::{PointAuthentication, establish_for_closing};
use rustbalance_runtime as runtime;
use rustbalance_tor::circuits::ClosingCircuit;
use rustbalance_tor::stack::CircuitPool;
use rustbalance_types::clock;

use super::local_node::{LocalNode, POLL};
use super::point_recipients::is_locked;
use crate::limits;
use crate::registry::ServiceShared;

// An owner that lives leaves a relay at which it has lost points before they were steady.
const _: () = assert!(limits::CLOSING_REPEAT_SECONDS > limits::POINT_STEADY_SECONDS);

/// Returns the points that this node shares for a service, and its role in closing.
pub(super) fn sharing(service: &ServiceShared, reaches_tor: bool) -> SharingService {
    let role = if is_locked(service) {
        ClosingRole::Locked
    } else if reaches_tor && service.service.is_found_here() {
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
    /// Closes the points of absent nodes, for as long as the future is polled.
    pub(super) async fn close_absent_points(&self, pool: &CircuitPool) {
        let mut stage = self.membership.stage();
        loop {
            if let Ok(node) = self.membership.node() {
                let has_ended = |stage: &MembershipStage| match stage {
                    MembershipStage::Member(current) => !Arc::ptr_eq(current, &node),
                    MembershipStage::Outside | MembershipStage::Gathering => true,
                };
                tokio::select! {
                    () = close_points(node.member(), pool) => {}
                    _ = stage.wait_for(has_ended) => {}
                }
            }
            runtime::sleep(ticks::until_next(POLL)).await;
        }
    }
}

/// Closes the points that `member` has to close, and logs the result. After each pause, one attempt
/// begins and one established point closes. So a slow relay holds up no other point.
async fn close_points(member: &Member, pool: &CircuitPool) {
    let total = member.points_to_close();
    let mut attempts = FuturesUnordered::new();
    let mut established = VecDeque::new();
    // Whether each point that has had an attempt is closed, by owner.
    let mut results = BTreeMap::<Name32, BTreeMap<u32, bool>>::new();
    let mut next_step = clock::now();
    while member.points_to_close() > 0 || !attempts.is_empty() || !established.is_empty() {
        tokio::select! {
            () = runtime::sleep_until(next_step) => {
                drop(established.pop_front());
                if attempts.len() + established.len() < limits::CLOSING_CIRCUITS_MAX {
                    attempts.extend(member.begin_closing().map(|due| establish(member, pool, due)));
                }
                next_step = clock::now() + closing_gap(total);
            }
            Some(ended) = attempts.next() => {
                let (attempt, circuit): (ClosingAttempt, Option<ClosingCircuit>) = ended;
                let is_closed = circuit.is_some();
                member.finish_closing(&attempt, is_closed);
                results.entry(attempt.owner).or_default().insert(attempt.point.id, is_closed);
                established.extend(circuit);
            }
        }
    }
    let state = member.current();
    for (owner, points) in results {
        let record = state.members().values().find(|member| member.machine == owner);
        let name = record.map_or_else(|| String::from(owner), |record| record.name.clone());
        let closed = points.values().filter(|is_closed| **is_closed).count();
        let tried = points.len();
        tracing::warn!(
            "{closed} of {tried} introduction points of absent node {name:?} are closed"
        );
    }
}

async fn establish(
    member: &Member,
    pool: &CircuitPool,
    attempt: ClosingAttempt,
) -> (ClosingAttempt, Option<ClosingCircuit>) {
    let time_limit = Duration::from_secs(limits::CLOSING_ATTEMPT_SECONDS_MAX);
    let circuit = establish_for_closing(pool, &attempt.point.text, || member.is_closing(&attempt));
    let circuit = runtime::timeout(time_limit, Box::pin(circuit)).await.ok().flatten();
    (attempt, circuit)
}
