//! A running member. It reports its status to the other members, assigns the publish permit while
//! it leads, and renews the permit while it holds it.
//!
//! | member | task |
//! |---|---|
//! | each | sends its [`Report`] to every other member |
//! | the leader | draws a live member that can publish, and commits [`Command::Assign`] |
//! | the publisher | commits [`Command::Renew`]; its lease ([`Tenure`]) expires by its own clock |
//! | the publisher | commits [`Command::Publish`], with counter and digests, before each upload |

mod protections;
mod selection;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use rustbalance_policy::roulette::{Rules, Scheduler};
use tokio::sync::watch;
use tokio::task::JoinSet;

use self::selection::SeenSelection;
pub use self::selection::SeenSwap;
use crate::clock;
use crate::command::{Command, DocumentName, FencingToken, MemberId, Name32, Rejection};
use crate::limits::{
    CLUSTER_EVICT_SECONDS_DEFAULT, CLUSTER_ISLAND_SECONDS_DEFAULT, CLUSTER_LEAVE_SECONDS_MAX,
    CLUSTER_POINTS_SILENCE_MS, CLUSTER_POLL_MS, CLUSTER_REFOUND_SECONDS_DEFAULT,
    CLUSTER_ROTATION_SECONDS_DEFAULT, CLUSTER_SILENCE_MS, CLUSTER_VOTER_SILENCE_SECONDS,
};
use crate::member::{Member, MemberError, RETRY_PAUSE, Serves};
use crate::protocol::{Report, Served, Unable};
use crate::rotation::{Rotation, Tenure, Times};
use crate::state::State;

const POLL: Duration = Duration::from_millis(CLUSTER_POLL_MS);

/// How long each step of leaving may take.
const LEAVE: Duration = Duration::from_secs(CLUSTER_LEAVE_SECONDS_MAX);

/// The configured timeouts and selection rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Waits {
    /// How long one member publishes before the leader draws a publisher again.
    pub rotation: Duration,
    /// How long a member waits without a majority of voters before it starts rediscovery.
    pub island: Duration,
    /// How long a member may be silent before the leader removes it.
    pub evict: Duration,
    /// How long rediscovery waits for a majority before it refounds the cluster without one.
    pub refound: Duration,
    /// The rules for selecting the published nodes.
    pub naming: Rules,
}

impl Default for Waits {
    fn default() -> Waits {
        Waits {
            rotation: Duration::from_secs(CLUSTER_ROTATION_SECONDS_DEFAULT),
            island: Duration::from_secs(CLUSTER_ISLAND_SECONDS_DEFAULT),
            evict: Duration::from_secs(CLUSTER_EVICT_SECONDS_DEFAULT),
            refound: Duration::from_secs(CLUSTER_REFOUND_SECONDS_DEFAULT),
            naming: Rules::default(),
        }
    }
}

/// Why a member has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The member was removed, or has left.
    Removed,
    /// The member no longer hears a majority of the voters.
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
    token: FencingToken,
    at: Duration,
    wall: SystemTime,
    /// How often a publisher was replaced before the end of its turn.
    takeovers: u64,
}

/// A [`Member`] with its loops of reports, leadership and renewals.
pub struct Node {
    member: Member,
    waits: Waits,
    times: Times,
    report: watch::Sender<Report>,
    /// The services that this member serves.
    serves: watch::Sender<Serves>,
    /// This member's lease on the publish permit.
    lease: watch::Sender<Tenure>,
    seen_publisher: Mutex<Option<SeenPublisher>>,
    seen_selection: Mutex<SeenSelection>,
    /// Changes the selection while this member leads.
    scheduler: Mutex<Scheduler>,
}

impl Node {
    /// Create a node, which is idle until [`Node::run`].
    pub fn new(member: Member, waits: Waits) -> Node {
        let times = Times { lease: member.pace().lease(), rotation: waits.rotation };
        Node {
            member,
            waits,
            times,
            report: watch::Sender::new(Report { hands_in: true, ..Report::default() }),
            serves: watch::Sender::default(),
            lease: watch::Sender::default(),
            seen_publisher: Mutex::default(),
            seen_selection: Mutex::default(),
            scheduler: Mutex::new(Scheduler::new(waits.naming)),
        }
    }

    /// The member that this node runs.
    pub fn member(&self) -> &Member {
        &self.member
    }

    /// Report why this member cannot publish, so that another member takes over. [`Unable::Leaves`]
    /// is never overwritten.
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
    fn note<T: Copy + PartialEq>(&self, field: impl FnOnce(&mut Report) -> &mut T, value: T) {
        self.report.send_if_modified(|report| std::mem::replace(field(report), value) != value);
    }

    /// Report the number of services for which this member can sign current descriptors.
    pub fn note_signs(&self, services: u16) {
        self.note(|report| &mut report.signs, services);
    }

    /// A member's last report; the default for a silent member.
    pub fn report(&self, id: MemberId) -> Report {
        if id == self.member.id() {
            return self.report.borrow().clone();
        }
        let silence_max = self.member.pace().ms(CLUSTER_SILENCE_MS);
        self.member.heard(silence_max).remove(&id).unwrap_or_default()
    }

    /// Report whether this member's introduction points are flooded, so that a standby replaces it.
    pub fn note_flooded(&self, flooded: bool) {
        self.note(|report| &mut report.flooded, flooded);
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

    /// The live peers of this member, each with the services that it serves.
    pub fn sisters(&self) -> BTreeMap<MemberId, Serves> {
        let silence_max = self.member.pace().ms(CLUSTER_POINTS_SILENCE_MS);
        let heard = self.member.heard(silence_max);
        let served = self.member.served();
        let served = served.borrow();
        let live = served.iter().filter(|(id, _)| heard.contains_key(id));
        live.map(|(id, serves)| (*id, Arc::clone(serves))).collect()
    }

    /// Record that this member has reported all rounds that it published in an earlier cluster.
    pub fn note_handed_in(&self) {
        self.note(|report| &mut report.hands_in, false);
    }

    /// Whether all members answer and have reported their earlier rounds, and no machine is lost.
    /// If so, a descriptor that is not in the log must have been made with a stolen key.
    pub fn hears_all(&self) -> bool {
        let silence_max = self.member.pace().ms(CLUSTER_POINTS_SILENCE_MS);
        let heard = self.member.heard(silence_max);
        let state = self.member.current();
        let has_reported_rounds = |report: &Report| !report.hands_in;
        let is_up_to_date = |id: &MemberId| match *id == self.member.id() {
            true => has_reported_rounds(&self.report.borrow()),
            false => heard.get(id).is_some_and(has_reported_rounds),
        };
        state.lost().is_empty() && state.members().keys().all(is_up_to_date)
    }

    /// When the publisher's turn ends, and how often a publisher was replaced early.
    pub fn turns(&self) -> (Option<SystemTime>, u64) {
        let seen = *self.seen_publisher.lock().unwrap_or_else(PoisonError::into_inner);
        let next = seen.map(|seen| seen.wall + self.waits.rotation);
        (next, seen.map_or(0, |seen| seen.takeovers))
    }

    /// Whether this member hears a majority of the voters.
    pub fn has_quorum(&self) -> bool {
        self.member.has_quorum()
    }

    /// Whether the cluster keeps a quorum without this member: most other voters are heard.
    pub fn can_be_spared(&self) -> bool {
        let mut voters = self.member.log().voters();
        let state = self.member.current();
        voters.remove(&self.member.id());
        // A member that has left cleanly is about to lose its vote.
        voters.retain(|id| state.members().contains_key(id));
        let heard = self.member.heard(self.member.pace().ms(CLUSTER_SILENCE_MS));
        voters.iter().filter(|id| heard.contains_key(id)).count() * 2 > voters.len()
    }

    /// Wait until this member is no longer a voter, within a time limit.
    pub async fn be_voted_out(&self) {
        let voted_out = async {
            while self.member.log().votes(self.member.id()) {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        };
        let _ = tokio::time::timeout(LEAVE, voted_out).await;
    }

    /// Whether this member may publish now, by its local state. Only [`Node::announce`] is
    /// authoritative.
    pub fn is_publisher(&self) -> bool {
        self.lease.borrow().token(clock::now()).is_some()
    }

    /// Watch this member's lease on the publish permit. The receiver is notified when
    /// [`Node::is_publisher`] may have changed, but not when the lease expires.
    pub fn tenure(&self) -> watch::Receiver<Tenure> {
        self.lease.subscribe()
    }

    /// Whether any machine is lost: it was absent when the cluster was refounded, so it may be in
    /// another cluster, and may be publishing.
    pub fn has_lost_some(&self) -> bool {
        !self.member.current().lost().is_empty()
    }

    /// Record descriptors in the log before they are uploaded. The revision `counter` must exceed
    /// every counter announced for the blinded `key`; a repeated call for the same ones succeeds.
    ///
    /// # Errors
    /// [`MemberError`]; the caller must not upload the documents then.
    pub async fn announce(
        &self,
        key: Name32,
        counter: u64,
        documents: Vec<DocumentName>,
    ) -> Result<(), MemberError> {
        let token = self.lease.borrow().token(clock::now()).ok_or(Rejection::OldToken)?;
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

    /// Whether the log already has this announcement. The reply to an earlier attempt may have been
    /// lost.
    fn has_announced(&self, key: Name32, counter: u64, document: Option<DocumentName>) -> bool {
        let state = self.member.current();
        let known = state.published().of(key);
        document.zip(known).is_some_and(|(document, known)| {
            known.counter == counter && known.documents.contains(&document)
        })
    }

    /// Run until this member is removed and voted out, or has lost contact with the other members.
    pub async fn run(&self) -> End {
        let end = tokio::select! {
            end = self.report_to_members() => end,
            () = self.lead() => End::Failed,
            () = self.hold_permit() => End::Failed,
            () = self.wait_for_isolation() => End::Alone,
            () = clock::jumped() => End::Resumed,
        };
        self.lease.send_modify(Tenure::lost);
        if end == End::Removed {
            self.be_voted_out().await;
        }
        end
    }

    /// Returns after [`Waits::island`] without a majority of voters, or with too few members to
    /// publish.
    async fn wait_for_isolation(&self) {
        let mut since = None;
        loop {
            tokio::time::sleep(clock::until_next(POLL)).await;
            let lacks_members = self.member.current().lacks_members();
            if self.has_quorum() && !lacks_members {
                since = None;
            } else if clock::now().saturating_sub(*since.get_or_insert_with(clock::now))
                >= self.waits.island
            {
                return;
            }
        }
    }

    /// Report to every other member, until this member is removed.
    async fn report_to_members(&self) -> End {
        let mut state = self.member.state();
        let mut reported_to = BTreeSet::from([self.member.id()]);
        // A task ends when its receiver or this member is removed.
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

    /// While this member leads, make sure that the publish permit is held by a member that can
    /// publish, and that the voters are live members.
    async fn lead(&self) {
        let mut rotation = Rotation::new(self.times);
        let me = self.member.id();
        let mut silent = BTreeMap::new();
        let mut heard_before = BTreeSet::new();
        loop {
            tokio::time::sleep(clock::until_next(POLL)).await;
            self.check_epoch();
            self.member.log_silence(&mut heard_before);
            if !self.member.log().is_leader() {
                rotation = Rotation::new(self.times);
                silent.clear();
                self.note_decision(None, false);
                continue;
            }
            let mut heard = self.member.heard(self.member.pace().ms(CLUSTER_SILENCE_MS));
            heard.insert(me, self.report.borrow().clone());
            self.settle_voters(&heard).await;
            self.remove_silent(&mut silent).await;
            let state = self.member.current();
            if let Some(command) = self.decide(&mut rotation, &state, &heard) {
                match self.member.propose(&command).await {
                    Ok(_) => tracing::debug!("another member publishes: {command:?}"),
                    Err(error) => tracing::debug!("no member was given the right: {error}"),
                }
            }
            self.select(&state, &heard).await;
        }
    }

    /// Remove a member after [`Waits::evict`] of silence. `silent` has the start of each silence.
    async fn remove_silent(&self, silent: &mut BTreeMap<MemberId, Duration>) {
        let now = clock::now();
        let me = self.member.id();
        let heard = self.member.heard(self.waits.evict);
        let state = self.member.current();
        silent.retain(|id, _| state.members().contains_key(id) && !heard.contains_key(id));
        let unheard = state.members().keys().filter(|id| **id != me && !heard.contains_key(id));
        for id in unheard {
            silent.entry(*id).or_insert(now);
        }
        let is_over = |since: &Duration| now.saturating_sub(*since) >= self.waits.evict;
        if let Some((id, _)) = silent.iter().find(|(_, since)| is_over(since)) {
            // The next poll retries.
            let _ = self.member.propose(&Command::Remove { member: *id }).await;
        }
    }

    /// Give votes to reachable members, and take them from members that have long been silent.
    async fn settle_voters(&self, heard: &BTreeMap<MemberId, Report>) {
        let silence = Duration::from_secs(CLUSTER_VOTER_SILENCE_SECONDS);
        let alive = self.member.heard(silence);
        let is_lost = |id: &MemberId| !alive.contains_key(id) && !heard.contains_key(id);
        let state = self.member.current();
        let lost = state.members().keys().copied().filter(is_lost).collect();
        // A member that is heard but unreachable gets no vote.
        let reached = heard.keys().copied().filter(|id| self.member.reaches(*id)).collect();
        self.member.log().settle_voters(&reached, &lost).await;
    }

    /// Returns the command that assigns the publish permit anew, if a change is due.
    fn decide(
        &self,
        rotation: &mut Rotation,
        state: &State,
        heard: &BTreeMap<MemberId, Report>,
    ) -> Option<Command> {
        // A refounded cluster also needs its minimum number of voters.
        if self.member.log().voters().len() < state.members_min() {
            return None;
        }
        let now = clock::now();
        let me = self.member.id();
        let (mut able, mut unable): (BTreeSet<MemberId>, BTreeSet<MemberId>) =
            heard.keys().partition(|id| heard[id].cannot_publish.is_none());
        // An unreachable member would not learn that it was drawn.
        let is_reachable = |id: &MemberId| *id == me || self.member.reaches(*id);
        able.retain(is_reachable);
        if able.is_empty() {
            // A slow clock disqualifies a member only if another member can publish.
            let is_behind = |id: &MemberId| heard[id].cannot_publish == Some(Unable::Behind);
            able = unable.extract_if(.., |id| is_reachable(id) && is_behind(id)).collect();
        }
        if able.is_empty() {
            // Fall back to the members that can sign for the most services. A member that lacks
            // some keys signs with the rest, and a full disk is retried only by publishing.
            let may_try = |id: &MemberId| {
                use Unable::{Disk, NoCredentials, NoKeys};
                is_reachable(id)
                    && heard[id].signs > 0
                    && matches!(heard[id].cannot_publish, Some(NoCredentials | Disk | NoKeys))
            };
            let signs = |id: &MemberId| heard[id].signs;
            let most = unable.iter().filter(|id| may_try(id)).map(signs).max();
            let is_best = |id: &MemberId| may_try(id) && Some(signs(id)) == most;
            able = unable.extract_if(.., |id| is_best(id)).collect();
        }
        unable.extend(self.take_lacking_protections(&mut able, state));
        unable.extend(self.member.gone());
        rotation.decide(now, state, (&able, &unable), me, &mut rand::rng())
    }

    /// Renew the publish permit three times per lease, while this member holds it.
    async fn hold_permit(&self) {
        let mut state = self.member.state();
        let holder = |current: &State| current.publisher().map(|grant| (grant.token, grant.holder));
        loop {
            let seen = holder(&state.borrow_and_update());
            if let Some((token, _)) = seen {
                self.note_publisher(token);
            }
            let pause = match seen.filter(|(_, holder)| *holder == self.member.id()) {
                Some((token, _)) if self.renew(token).await => self.times.lease / 3,
                Some(_) => RETRY_PAUSE,
                None => {
                    self.lease.send_if_modified(|lease| std::mem::take(lease) != Tenure::default());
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
        let mut seen = self.seen_publisher.lock().unwrap_or_else(PoisonError::into_inner);
        if seen.is_some_and(|seen| seen.token == token) {
            return;
        }
        let at = clock::now();
        let takeovers = seen.map_or(0, |before| {
            // The leader's clock may be a little ahead.
            let is_early = at.saturating_sub(before.at) + POLL * 4 < self.waits.rotation;
            before.takeovers + u64::from(is_early)
        });
        *seen = Some(SeenPublisher { token, at, wall: SystemTime::now(), takeovers });
    }

    /// Renew the permit once; returns whether that succeeded.
    async fn renew(&self, token: FencingToken) -> bool {
        let asked = clock::now();
        let renew = Command::Renew { token };
        let renewed = self.member.propose(&renew);
        // If another member has the permit, the replicated state will show that.
        let done = tokio::time::timeout(self.times.lease / 3, renewed).await;
        let is_done = done.is_ok_and(|done| done.is_ok());
        let is_new = self.lease.send_if_modified(|lease| {
            let was_held = lease.token(asked) == Some(token);
            if is_done {
                lease.renewed(token, asked, self.times.lease);
            }
            is_done && !was_held
        });
        if is_new {
            tracing::info!("this node publishes from now on");
        }
        is_done
    }

    /// Ask other members to serve `clients`, whose introductions for `onion` this member has
    /// received. Returns the clients that no member has accepted.
    pub async fn refer(&self, onion: &str, clients: Vec<String>) -> Vec<String> {
        let can_serve = |served: &Served| {
            served.onion == onion && served.percent > 0 && !served.points.is_empty()
        };
        let peers = self.sisters().into_iter();
        let able = peers.filter(|(_, serves)| serves.iter().any(can_serve)).map(|(id, _)| id);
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

    async fn commit_removal(&self, may_rejoin: bool) -> Result<(), MemberError> {
        let me = self.member.id();
        let log = self.member.log();
        let command = match may_rejoin {
            true => Command::Remove { member: me },
            false => Command::Evict { member: me },
        };
        let mut state = self.member.state();
        let publishes =
            |state: &Arc<State>| state.publisher().is_some_and(|grant| grant.holder == me);
        let _ = tokio::time::timeout(LEAVE, state.wait_for(|state| !publishes(state))).await;
        if let Some(next) = self
            .member
            .heard(self.member.pace().ms(CLUSTER_SILENCE_MS))
            .into_keys()
            .find(|id| log.votes(*id))
            && log.is_leader()
        {
            log.hand_over(next).await;
        }
        let begun = clock::now();
        loop {
            match self.member.propose(&command).await {
                // `NoMember`: an earlier attempt succeeded, and its reply was lost.
                Ok(_) | Err(MemberError::Refused(Rejection::NoMember)) => return Ok(()),
                Err(error) if clock::now().saturating_sub(begun) > LEAVE => return Err(error),
                // The next leader is not known yet.
                Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
    }
}

#[cfg(test)]
mod tests;
