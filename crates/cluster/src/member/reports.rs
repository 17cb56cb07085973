//! Sends this member's status (its *report*) and its list of services to the other members, and
//! tracks when each of them last reported and answered. `Node` runs one `send_reports` task for
//! each of them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rustbalance_types::clock;
use tokio::sync::watch;

use super::shared_points::OutgoingSharing;
use super::{Member, REQUEST_TIMEOUT, RETRY_PAUSE, ReceivedReport, Serves};
use crate::command::MemberId;
use crate::limits::{
    CLUSTER_POINTS_SILENCE_MS, CLUSTER_REPORT_MS, CLUSTER_ROUND_TRIP_MS_MAX,
    CLUSTER_ROUND_TRIP_WARN_MS, CLUSTER_ROUND_TRIPS_KEPT, CLUSTER_SILENCE_MS,
    CLUSTER_VOTE_LINK_SECONDS,
};
use crate::link::LinkError;
use crate::pace::Pace;
use crate::protocol::{OLD_RELEASE, Report, ReportAnswer, Request, Served, ServedOnWire};

impl Member {
    /// Sends this member's report and its list of services to member `id`, at once and on each
    /// change. The report is also repeated periodically.
    ///
    /// Runs until one of the two members is removed from the cluster. Returns `true` if this member
    /// was removed, and `false` if member `id` was removed.
    pub(crate) async fn send_reports(
        self,
        id: MemberId,
        report: watch::Receiver<Report>,
        serves: watch::Receiver<Serves>,
    ) -> bool {
        let is_removed = tokio::select! {
            is_removed = self.repeat_reports(id, report, serves) => is_removed,
            never = self.keep_vote_link(id) => never,
        };
        self.round_trips.lock().remove(&id);
        is_removed
    }

    /// Keeps a link to member `id` open while both members vote.
    async fn keep_vote_link(&self, id: MemberId) -> ! {
        let Some(client) = self.client_for_member(id) else { std::future::pending::<!>().await };
        let link = self.log.vote_links.insert(id, client);
        loop {
            let is_needed = self.log.votes(id) && self.log.votes(self.id()) && self.can_reach(id);
            // A request that waited for the link would go between a pre-vote and its vote, whose
            // timeout is too short for two long round trips.
            let is_open = match link.try_lock() {
                Ok(mut client) if is_needed => {
                    client.ask::<()>(&Request::Lives, REQUEST_TIMEOUT).await.is_ok()
                }
                _ => false,
            };
            let pause = if is_open {
                Duration::from_secs(CLUSTER_VOTE_LINK_SECONDS)
            } else {
                Duration::from_millis(CLUSTER_REPORT_MS)
            };
            tokio::time::sleep(crate::ticks::until_next(pause)).await;
        }
    }

    async fn repeat_reports(
        &self,
        id: MemberId,
        mut report: watch::Receiver<Report>,
        mut serves: watch::Receiver<Serves>,
    ) -> bool {
        let mut state = self.log.state().clone();
        let Some(mut client) = self.client_for_member(id) else { return false };
        let interval = Duration::from_millis(CLUSTER_REPORT_MS);
        let mut sent_services: Option<Serves> = None;
        let mut sent_sharing = BTreeMap::new();
        loop {
            let last = state.borrow().last();
            let request = Request::Report {
                report: report.borrow_and_update().clone(),
                last,
                clock_ms: clock::unix_ms(),
                clients: self.clients.load(Ordering::Relaxed),
                traffic: *self.traffic.lock(),
            };
            let answer = client.ask(&request, self.pace.ms(CLUSTER_REPORT_MS)).await;
            self.note_request_result(id, answer.as_ref().err());
            let mut has_failed = answer.is_err();
            match answer {
                Ok(ReportAnswer::Removed) => return true,
                // This member's Raft log is behind. Use the peer's list of members meanwhile.
                Ok(ReportAnswer::Behind(members)) => *self.peer_list.lock() = (members, Some(id)),
                Ok(ReportAnswer::Member) => {}
                Err(_) => sent_services = None,
            }
            if !has_failed {
                self.note_round_trip(id, client.round_trip());
                // The token distinguishes the peer's process from others with the same machine key.
                self.confirm_token(id, &mut client).await;
            }
            let services = Arc::clone(&serves.borrow_and_update());
            let is_sent = sent_services.as_ref().is_some_and(|sent| Arc::ptr_eq(sent, &services));
            let sharing = self.sharing_for(id);
            if !has_failed && (!is_sent || sharing != sent_sharing) {
                let request = self.services_request(&services, &sharing);
                match client.ask::<()>(&request, REQUEST_TIMEOUT).await {
                    Ok(()) => {
                        sent_services = Some(services);
                        sent_sharing = sharing;
                    }
                    Err(_) => has_failed = true,
                }
            }
            let pause = if has_failed { RETRY_PAUSE } else { crate::ticks::until_next(interval) };
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                // `changed` cannot fail: the channels' senders live as long as this member runs.
                _ = report.changed() => {}
                _ = serves.changed() => {}
                _ = state.wait_for(|state| state.has_removed(id)) => return false,
            }
        }
    }

    /// Builds the request that lists this member's services. Each service comes with its
    /// protections (such as proof of work), and with the introduction points that HSDirs have
    /// accepted from this member. `sharing` has the parts that depend on the receiver.
    fn services_request(
        &self,
        serves: &Serves,
        sharing: &BTreeMap<String, OutgoingSharing>,
    ) -> Request {
        let protections = self.protections(self.id());
        let accepted = self.accepted_points(self.id());
        let ports = self.ports(self.id());
        let for_wire = |served: &Served| ServedOnWire {
            protections: protections.get(&served.onion).copied(),
            accepted_points: accepted.get(&served.onion).cloned(),
            ports: ports.get(&served.onion).cloned(),
            sharing: sharing.get(&served.onion).map(OutgoingSharing::for_wire),
            served: served.clone(),
        };
        Request::Serves(serves.iter().map(for_wire).collect())
    }

    /// Records the outcome of a request to a member. A refused connection means that the member's
    /// process has ended.
    fn note_request_result(&self, id: MemberId, error: Option<&LinkError>) {
        let mut ended = self.ended_members.lock();
        match error {
            None => {
                self.answered_at.lock().insert(id, clock::boot_time());
                ended.remove(&id);
            }
            Some(LinkError::Io(error)) if error.kind() == io::ErrorKind::ConnectionRefused => {
                ended.insert(id);
                self.last_reports.lock().remove(&id);
            }
            Some(_) => {}
        }
    }

    fn note_round_trip(&self, id: MemberId, round_trip: Option<Duration>) {
        let mut round_trips = self.round_trips.lock();
        let latest = round_trips.entry(id).or_default();
        latest.extend(round_trip);
        if latest.len() > CLUSTER_ROUND_TRIPS_KEPT {
            latest.pop_front();
        }
    }

    /// Stores the report of member `id`. Warns at its first one if the two profiles differ.
    pub(super) fn note_report(&self, id: MemberId, received: ReceivedReport) {
        let is_first = self.last_reports.lock().insert(id, received).is_none();
        if is_first
            && let Some(warning) = self.profile_warning(id)
            && let Some(member) = self.current().members().get(&id)
        {
            tracing::warn!("node {:?} differs: {warning}", member.name);
        }
    }

    /// Whether the services of member `id` are refused. The member keeps its vote, because it would
    /// otherwise publish alone.
    pub(super) fn has_old_release(&self, id: MemberId) -> bool {
        self.last_reports.lock().get(&id).is_some_and(|last| last.report.is_of_old_release())
    }

    /// Logs that member `id` is refused, at most once a minute.
    pub(super) fn warn_of_old_release(&self, id: MemberId) {
        if let Some(member) = self.current().members().get(&id)
            && let Some(more) = self.old_release_warnings.allow()
        {
            tracing::warn!("node {:?} is refused: {OLD_RELEASE}{more}", member.name);
        }
    }

    fn profile_warning(&self, id: MemberId) -> Option<String> {
        let theirs = self.last_reports.lock().get(&id)?.report.pace?;
        (theirs != self.pace).then(|| {
            format!(
                "it has profile = {:?}, and this node has {:?}: write the same on all nodes",
                theirs.profile(),
                self.pace.profile()
            )
        })
    }

    /// Returns a sentence for the operator if member `id` runs a release that is too old, if it has
    /// another profile, or if the round trip to it is near the longest at which the cluster works.
    pub fn warning(&self, id: MemberId) -> Option<String> {
        if self.has_old_release(id) {
            return Some(OLD_RELEASE.to_owned());
        }
        if let Some(warning) = self.profile_warning(id) {
            return Some(warning);
        }
        let round_trip = *self.round_trips.lock().get(&id)?.iter().min()?;
        let advice = if self.pace == Pace::LAN {
            "write profile = \"wan\" in [cluster] on all nodes"
        } else {
            "give the nodes a shorter route"
        };
        (round_trip > self.pace.ms(CLUSTER_ROUND_TRIP_WARN_MS)).then(|| {
            format!(
                "a round trip to it takes {} ms, and the cluster fails above {} ms: {advice}",
                round_trip.as_millis(),
                self.pace.ms(CLUSTER_ROUND_TRIP_MS_MAX).as_millis()
            )
        })
    }

    /// Returns the other members' reports that have arrived within the last `max_age`.
    pub(crate) fn recent_reports(&self, max_age: Duration) -> BTreeMap<MemberId, Report> {
        let mut reports = self.last_reports.lock();
        let now = clock::boot_time();
        let state = self.log.current();
        reports.retain(|id, _| !state.has_removed(*id));
        let recent =
            reports.iter().filter(|(_, received)| now.saturating_sub(received.at) < max_age);
        recent.map(|(id, received)| (*id, received.report.clone())).collect()
    }

    /// Returns the other members' reports that are recent enough for the leader's decisions.
    pub(crate) fn fresh_reports(&self) -> BTreeMap<MemberId, Report> {
        self.recent_reports(self.pace.ms(CLUSTER_SILENCE_MS))
    }

    /// Returns the reports of the other members that still count as alive. These reports may be
    /// older than those of [`Self::fresh_reports`].
    pub(crate) fn live_reports(&self) -> BTreeMap<MemberId, Report> {
        self.recent_reports(self.pace.ms(CLUSTER_POINTS_SILENCE_MS))
    }

    /// Returns for each other member the age of its last report, and how many milliseconds its
    /// clock is ahead of ours.
    pub fn clocks(&self) -> BTreeMap<MemberId, (Duration, i64)> {
        let reports = self.last_reports.lock();
        let now = clock::boot_time();
        let age = |at| now.saturating_sub(at);
        reports.iter().map(|(id, last)| (*id, (age(last.at), last.skew_ms))).collect()
    }

    /// Returns the members whose address refuses connections, which shows that they have ended.
    pub(crate) fn ended_members(&self) -> BTreeSet<MemberId> {
        self.ended_members.lock().clone()
    }

    /// Whether member `id` has recently answered a request of this member.
    pub(crate) fn can_reach(&self, id: MemberId) -> bool {
        let silence = self.pace.ms(CLUSTER_SILENCE_MS);
        let last = self.answered_at.lock().get(&id).copied();
        last.is_some_and(|at| clock::boot_time().saturating_sub(at) < silence)
    }

    /// Logs a warning for each member that has stopped reporting since the previous call. `before`
    /// has the members that were reporting at that call, and is updated for the next call.
    pub(crate) fn log_silence(&self, before: &mut BTreeSet<MemberId>) {
        let reporting = self.live_reports().into_keys().collect();
        let state = self.log.current();
        for member in before.difference(&reporting).filter_map(|id| state.members().get(id)) {
            let answering = reporting.len() + 1;
            let total = state.members().len();
            tracing::warn!(
                "node {:?} does not answer; {answering} of {total} nodes do",
                member.name
            );
        }
        *before = reporting;
    }

    /// Returns the time since another member last reported or answered, or `None` if it never has.
    pub fn silence(&self, id: MemberId) -> Option<Duration> {
        let reported_at = self.last_reports.lock().get(&id).map(|received| received.at);
        let last = reported_at.or_else(|| self.answered_at.lock().get(&id).copied());
        last.map(|at| clock::boot_time().saturating_sub(at))
    }

    /// Records this member's traffic, in bytes per second: `(from clients, to clients)`.
    pub fn note_traffic(&self, traffic: (u64, u64)) {
        *self.traffic.lock() = Some(traffic);
    }

    /// Returns the last reported traffic of member `id`, as in [`Self::note_traffic`]. `id` may be
    /// this member.
    pub fn traffic(&self, id: MemberId) -> Option<(u64, u64)> {
        if id == self.id() {
            *self.traffic.lock()
        } else {
            self.last_reports.lock().get(&id)?.traffic
        }
    }
}
