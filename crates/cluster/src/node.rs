//! Runs the tasks of one member of a cluster. `Membership` starts a [`Node`] for each new member.
//!
//! Only the member with the *publish permit* uploads descriptors. Its permit expires by its own
//! clock unless it is renewed: it is a lease ([`HeldLease`]).
//!
//! | member | task |
//! |---|---|
//! | every member | sends its status ([`Report`]) to every other member |
//! | the Raft leader | picks the next publisher at random, and commits [`Command::Assign`] |
//! | the publisher | renews its lease by committing [`Command::Renew`] |
//! | the publisher | records descriptors with [`Command::Publish`] before it uploads them |

mod census;
mod leader;
mod missing_publisher;
mod protections;
mod selection;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustbalance_policy::roulette::failures::FailureTimers;
use rustbalance_policy::roulette::{Rules, Scheduler};
use rustbalance_types::clock;
use rustbalance_types::sync::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;

use self::selection::SeenSelection;
pub use self::selection::SeenSwap;
use crate::candidates;
use crate::command::{Command, DocumentName, FencingToken, MemberId, Name32, Rejection};
use crate::limits::{
    CLUSTER_EVICT_SECONDS_DEFAULT, CLUSTER_ISLAND_SECONDS_DEFAULT, CLUSTER_LEAVE_SECONDS_MAX,
    CLUSTER_POLL_MS, CLUSTER_REFOUND_SECONDS_DEFAULT, CLUSTER_ROTATION_SECONDS_DEFAULT,
};
use crate::member::{Member, MemberError, RETRY_PAUSE, Serves};
use crate::pace::Pace;
use crate::protocol::{Report, Served, ServicePorts, Unable};
use crate::rotation::{HeldLease, Times};
use crate::state::State;

const POLL: Duration = Duration::from_millis(CLUSTER_POLL_MS);

/// How long each step of leaving the cluster may take.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(CLUSTER_LEAVE_SECONDS_MAX);

/// A node's configuration: its timeouts, and the rules for selecting nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Waits {
    /// How long one member publishes before the leader draws a publisher again.
    pub rotation: Duration,
    /// How long a member may be cut off from the majority of voters before it ends.
    pub island: Duration,
    /// How long a member may be silent before the leader removes it.
    pub evict: Duration,
    /// How long a machine searches for a majority before it founds the cluster anew without one.
    pub refound: Duration,
    /// The rules for selecting the nodes whose introduction points the descriptors list.
    pub selection: Rules,
}

impl Default for Waits {
    fn default() -> Waits {
        Waits {
            rotation: Duration::from_secs(CLUSTER_ROTATION_SECONDS_DEFAULT),
            island: Duration::from_secs(CLUSTER_ISLAND_SECONDS_DEFAULT),
            evict: Duration::from_secs(CLUSTER_EVICT_SECONDS_DEFAULT),
            refound: Duration::from_secs(CLUSTER_REFOUND_SECONDS_DEFAULT),
            selection: Rules::default(),
        }
    }
}

/// Why a member has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The member was removed, or has left.
    Removed,
    /// The member has lost contact with the majority of the voters.
    Alone,
    /// Some of the same machines have formed a larger cluster, which this machine will join.
    Merges,
    /// The machine was resumed after a pause, so the member's state may be out of date.
    Resumed,
    /// The member's Raft log has failed.
    Failed,
}

/// The last observed publish permit, and when this machine first saw it.
#[derive(Clone, Copy, Debug)]
struct SeenPublisher {
    /// Identifies the permit: the log index of its assignment.
    token: FencingToken,
    monotonic: Duration,
    wall_clock: SystemTime,
    /// How often a publisher was replaced before [`Waits::rotation`] had passed.
    takeovers: u64,
}

/// A [`Member`], and the state of the tasks that run for it.
pub struct Node {
    member: Member,
    waits: Waits,
    /// The time limits of the publish permit.
    times: Times,
    report: watch::Sender<Report>,
    /// The services that this member serves.
    serves: watch::Sender<Serves>,
    /// This member's lease on the publish permit.
    lease: watch::Sender<HeldLease>,
    seen_publisher: Mutex<Option<SeenPublisher>>,
    /// When a member last had the permit, as far as this one can tell.
    permit_held_at: Mutex<Duration>,
    /// When each machine was last heard, as any of its members.
    heard_at: Mutex<BTreeMap<Name32, Duration>>,
    seen_selection: Mutex<SeenSelection>,
    /// Decides whose introduction points are published, while this member is the leader.
    scheduler: Mutex<Scheduler>,
    /// How long each published machine has been unable to serve.
    failure_timers: Mutex<FailureTimers>,
}

impl Node {
    /// Create a node, which is idle until [`Node::run`].
    pub fn new(member: Member, waits: Waits) -> Node {
        let times = Times { lease: member.pace().lease(), rotation: waits.rotation };
        let pace = Some(member.pace());
        Node {
            member,
            waits,
            times,
            report: watch::Sender::new(Report {
                is_adding_rounds: true,
                pace,
                ..Report::default()
            }),
            serves: watch::Sender::default(),
            lease: watch::Sender::default(),
            seen_publisher: Mutex::default(),
            permit_held_at: Mutex::new(clock::boot_time()),
            heard_at: Mutex::default(),
            seen_selection: Mutex::default(),
            scheduler: Mutex::new(Scheduler::new(waits.selection)),
            failure_timers: Mutex::default(),
        }
    }

    /// The member that this node runs.
    pub fn member(&self) -> &Member {
        &self.member
    }

    /// Report why this member cannot publish (`None` if it can), so that another member takes over.
    /// A reported [`Unable::Leaves`] is never overwritten.
    pub fn note_unable(&self, why: Option<Unable>) {
        self.report.send_if_modified(|report| {
            let before = report.cannot_publish;
            if before != Some(Unable::Leaves) {
                report.cannot_publish = why;
            }
            report.cannot_publish != before
        });
    }

    /// Set a field of the report. A change is sent to the other members.
    fn set_report<T: Copy + PartialEq>(&self, field: impl FnOnce(&mut Report) -> &mut T, value: T) {
        self.report.send_if_modified(|report| std::mem::replace(field(report), value) != value);
    }

    /// Report the number of services for which this member can sign current descriptors.
    pub fn note_signs(&self, services: u16) {
        self.set_report(|report| &mut report.signs, services);
    }

    /// Returns the last report of member `id`, or an empty report if it has sent none recently.
    pub fn report(&self, id: MemberId) -> Report {
        if id == self.member.id() {
            return self.report.borrow().clone();
        }
        self.member.fresh_reports().remove(&id).unwrap_or_default()
    }

    /// Report whether this member's introduction points are flooded, so that a standby replaces it.
    pub fn note_flooded(&self, flooded: bool) {
        self.set_report(|report| &mut report.flooded, flooded);
    }

    /// Report the services that this member serves.
    pub fn note_serves(&self, served: Vec<Served>) {
        self.serves.send_if_modified(|current| {
            let changed = **current != served;
            if changed {
                *current = Arc::new(served);
            }
            changed
        });
    }

    /// The services that this member serves.
    pub fn serves(&self) -> Serves {
        Arc::clone(&self.serves.borrow())
    }

    /// Whether this member is the Raft leader.
    pub fn leads(&self) -> bool {
        self.member.log().is_leader()
    }

    /// Whether this member is a Raft voter.
    pub fn votes(&self) -> bool {
        self.member.log().votes(self.member.id())
    }

    /// Returns the other members that have reported recently, each with its services.
    pub fn live_peers(&self) -> BTreeMap<MemberId, Serves> {
        let reports = self.member.live_reports();
        let served = self.member.served();
        let served = served.borrow();
        let live = served.iter().filter(|(id, _)| reports.contains_key(id));
        live.map(|(id, serves)| (*id, Arc::clone(serves))).collect()
    }

    /// Report that the log now records all descriptors that this machine published before joining.
    pub(crate) fn note_rounds_added(&self) {
        self.set_report(|report| &mut report.is_adding_rounds, false);
    }

    /// Returns when the next publisher is due, and how often a publisher's term was cut short.
    pub fn turns(&self) -> (Option<SystemTime>, u64) {
        let seen = *self.seen_publisher.lock();
        let next = seen.map(|seen| seen.wall_clock + self.waits.rotation);
        (next, seen.map_or(0, |seen| seen.takeovers))
    }

    /// Whether this member is in contact with a majority of the voters.
    pub fn has_quorum(&self) -> bool {
        self.member.has_quorum()
    }

    /// Whether the cluster keeps a quorum without this member: most other voters are reporting.
    pub(crate) fn can_be_spared(&self) -> bool {
        let mut voters = self.member.log().voters();
        let state = self.member.current();
        voters.remove(&self.member.id());
        // A member that has left cleanly is about to lose its vote.
        voters.retain(|id| state.members().contains_key(id));
        let reports = self.member.fresh_reports();
        voters.iter().filter(|id| reports.contains_key(id)).count() * 2 > voters.len()
    }

    /// Wait until the leader has withdrawn this member's vote, or until a timeout.
    pub(crate) async fn be_voted_out(&self) {
        let voted_out = async {
            while self.member.log().votes(self.member.id()) {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        };
        let _ = tokio::time::timeout(LEAVE_TIMEOUT, voted_out).await;
    }

    /// Whether this member's lease is valid by its own clock. Even then the permit may have been
    /// revoked: only a successful [`Node::announce`] allows an upload.
    pub fn is_publisher(&self) -> bool {
        self.lease.borrow().token(clock::boot_time()).is_some()
    }

    /// Watch this member's lease on the publish permit. The receiver is notified when
    /// [`Node::is_publisher`] may have changed, but not when the lease expires.
    pub fn watch_lease(&self) -> watch::Receiver<HeldLease> {
        self.lease.subscribe()
    }

    /// Report the ports of this member's configured services.
    pub fn note_ports(&self, ports: ServicePorts) {
        if self.member.note_ports(self.member.id(), ports) {
            self.resend_services();
        }
    }

    /// Record descriptors in the log before they are uploaded. The revision `counter` must exceed
    /// every counter announced for the blinded `key`, unless the call repeats the last one.
    ///
    /// # Errors
    /// [`MemberError`]; the caller must not upload the documents then.
    pub async fn announce(
        &self,
        key: Name32,
        counter: u64,
        documents: Vec<DocumentName>,
    ) -> Result<(), MemberError> {
        let token = self.lease.borrow().token(clock::boot_time()).ok_or(Rejection::OldToken)?;
        let first = documents.first().copied();
        match self.member.propose(&Command::Publish { token, key, counter, documents }).await {
            Err(MemberError::Refused(Rejection::OldCounter))
                if self.has_announced(key, counter, first) =>
            {
                Ok(())
            }
            result => result.map(drop),
        }
    }

    /// Whether the log already has this announcement, from an attempt whose reply was lost.
    fn has_announced(&self, key: Name32, counter: u64, document: Option<DocumentName>) -> bool {
        let state = self.member.current();
        let known = state.published().of(key);
        document.zip(known).is_some_and(|(document, known)| {
            known.counter == counter && known.documents.contains(&document)
        })
    }

    /// Run this member's tasks until the member ends, and return the reason.
    pub async fn run(&self) -> End {
        let end = tokio::select! {
            end = self.report_to_members() => end,
            () = self.lead() => End::Failed,
            () = self.pause_lone_heartbeats() => End::Failed,
            () = self.hold_permit() => End::Failed,
            () = self.watch_renewals() => End::Failed,
            () = self.wait_for_isolation() => End::Alone,
            () = self.wait_for_eviction() => End::Removed,
            () = crate::ticks::wall_clock_jump() => End::Resumed,
        };
        self.lease.send_modify(HeldLease::lost);
        if end == End::Removed {
            self.be_voted_out().await;
        }
        end
    }

    /// Returns when this member has been isolated for [`Waits::island`]. It is isolated while it
    /// has no quorum, or while the cluster has too few members to publish.
    async fn wait_for_isolation(&self) {
        let mut since = None;
        loop {
            tokio::time::sleep(crate::ticks::until_next(POLL)).await;
            let lacks_members = self.member.current().lacks_members();
            if self.has_quorum() && !lacks_members {
                since = None;
                continue;
            }
            let now = clock::boot_time();
            if now.saturating_sub(*since.get_or_insert(now)) >= self.waits.island {
                return;
            }
        }
    }

    /// Returns when this machine hears of its eviction, which another cluster may have made.
    async fn wait_for_eviction(&self) {
        while !self.member.is_evicted(self.member.machine()) {
            tokio::time::sleep(crate::ticks::until_next(POLL)).await;
        }
    }

    /// Report to every other member, until this member is removed.
    async fn report_to_members(&self) -> End {
        let mut state = self.member.state();
        let mut reported_to = BTreeSet::from([self.member.id()]);
        // One task for each other member. It returns `true` if this member was removed.
        let mut reporters = JoinSet::new();
        loop {
            let current = Arc::clone(&state.borrow_and_update());
            if current.has_removed(self.member.id()) {
                return End::Removed;
            }
            for id in current.members().keys().filter(|id| reported_to.insert(**id)) {
                reporters.spawn(self.member.clone().send_reports(
                    *id,
                    self.report.subscribe(),
                    self.serves.subscribe(),
                ));
            }
            tokio::select! {
                changed = state.changed() => if changed.is_err() { return End::Failed },
                Some(ended) = reporters.join_next() => if ended.is_ok_and(|removed| removed) {
                    return End::Removed;
                },
            }
        }
    }

    /// Renew the publish permit three times per shortest lease, while this member holds it.
    async fn hold_permit(&self) {
        let mut state = self.member.state();
        let holder = |current: &State| current.publisher().map(|lease| (lease.token, lease.holder));
        loop {
            let seen = holder(&state.borrow_and_update());
            if let Some((token, _)) = seen {
                self.note_publisher(token);
            }
            let pause = match seen.filter(|(_, holder)| *holder == self.member.id()) {
                Some((token, _)) => self.renew(token).await,
                None => {
                    // This member does not have the permit, so drop its lease.
                    let clear =
                        |lease: &mut HeldLease| std::mem::take(lease) != HeldLease::default();
                    self.lease.send_if_modified(clear);
                    self.times.lease
                }
            };
            let has_changed = state.wait_for(|current| holder(current) != seen);
            if let Ok(Err(_)) = tokio::time::timeout(pause, has_changed).await {
                // The log has ended.
                return;
            }
        }
    }

    /// Record the publish permit that is in the log, and count an early change of publisher.
    fn note_publisher(&self, token: FencingToken) {
        let mut seen = self.seen_publisher.lock();
        if seen.is_some_and(|seen| seen.token == token) {
            return;
        }
        let monotonic = clock::boot_time();
        let takeovers = seen.map_or(0, |before| {
            // Allow a margin, because the leader's clock may be a little ahead.
            let elapsed = monotonic.saturating_sub(before.monotonic) + POLL * 4;
            before.takeovers + u64::from(elapsed < self.waits.rotation)
        });
        *seen = Some(SeenPublisher { token, monotonic, wall_clock: clock::wall(), takeovers });
    }

    /// Renew the permit once, and return the pause before the next renewal.
    ///
    /// Only a new leader or a new permit cuts the wait short. A slow renewal is committed all the
    /// same, so the leader would leave the permit with a member that never waits for the answer.
    async fn renew(&self, token: FencingToken) -> Duration {
        let asked_at = clock::boot_time();
        let renew = Command::Renew { token };
        let mut state = self.member.state();
        let has_moved = |now: &Arc<State>| now.publisher().is_none_or(|lease| lease.token != token);
        let is_renewed = tokio::select! {
            biased;
            () = self.member.log().leader_changes() => false,
            _ = state.wait_for(has_moved) => false,
            result = self.member.propose(&renew) => result.is_ok(),
        };
        if !is_renewed {
            return RETRY_PAUSE;
        }
        let now = clock::boot_time();
        let is_new = self.lease.send_if_modified(|lease| {
            let was_held = lease.token(now) == Some(token);
            lease.renewed(token, asked_at, self.times.lease);
            !was_held && lease.token(now).is_some()
        });
        if is_new {
            tracing::info!("this node publishes from now on");
        }
        // After a slow answer, the next renewal still gets a third of the lease.
        let third = Pace::LAN.lease() / 3;
        (asked_at + 2 * third).saturating_sub(now).min(third)
    }

    /// Ask other members to serve `clients`, whose introductions for `onion` this member has
    /// received. Returns the clients that no member has accepted.
    pub async fn refer(&self, onion: &str, clients: Vec<String>) -> Vec<String> {
        let can_serve = |served: &&Served| served.onion == onion && candidates::is_serving(served);
        let peers = self.live_peers().into_iter();
        let able =
            peers.filter_map(|(id, serves)| Some((id, serves.iter().find(can_serve)?.standing)));
        self.member.refer(&able.collect(), onion, clients).await
    }

    /// Leave the cluster, after handing over publishing and leadership if possible. The machine
    /// can rejoin without a new ticket only if `may_rejoin` is set.
    ///
    /// # Errors
    /// [`MemberError`]; this node is still a member then.
    pub async fn leave(&self, may_rejoin: bool) -> Result<(), MemberError> {
        self.note_unable(Some(Unable::Leaves));
        let left = self.commit_removal(may_rejoin).await;
        if left.is_err() {
            self.report.send_modify(|report| report.cannot_publish = None);
        }
        left
    }

    /// Wait for another publisher, pass on the leadership, and commit this member's removal.
    async fn commit_removal(&self, may_rejoin: bool) -> Result<(), MemberError> {
        let me = self.member.id();
        let log = self.member.log();
        let command =
            if may_rejoin { Command::Remove { member: me } } else { Command::Evict { member: me } };
        let mut state = self.member.state();
        let publishes =
            |state: &Arc<State>| state.publisher().is_some_and(|lease| lease.holder == me);
        let handed_over = state.wait_for(|state| !publishes(state));
        let _ = tokio::time::timeout(LEAVE_TIMEOUT, handed_over).await;
        let other_voter = self.member.fresh_reports().into_keys().find(|id| log.votes(*id));
        if let Some(next) = other_voter
            && log.is_leader()
        {
            log.hand_over(next).await;
        }
        let begun = clock::boot_time();
        loop {
            match self.member.propose(&command).await {
                // `NoMember`: an earlier attempt succeeded, and its reply was lost.
                Ok(_) | Err(MemberError::Refused(Rejection::NoMember)) => return Ok(()),
                Err(error) if clock::boot_time().saturating_sub(begun) > LEAVE_TIMEOUT => {
                    return Err(error);
                }
                // The next leader is not known yet.
                Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
    }
}

#[cfg(test)]
mod tests;
