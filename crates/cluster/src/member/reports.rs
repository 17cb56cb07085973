//! Sends this member's status (its *report*) and its list of services to the other members, and
//! tracks when each of them last answered. `Node` runs one `send_reports` task for each of them.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rustbalance_types::clock;
use tokio::sync::watch;

use super::{Member, REQUEST_TIMEOUT, RETRY_PAUSE, Serves, peer};
use crate::command::MemberId;
use crate::limits::{CLUSTER_POINTS_SILENCE_MS, CLUSTER_REPORT_MS};
use crate::link::LinkError;
use crate::protocol::{Report, ReportAnswer, Request, Served, ServedOnWire};

impl Member {
    /// Sends this member's report and its list of services to member `id`, at once and on each
    /// change. The report is also repeated periodically.
    ///
    /// Runs until one of the two members is removed from the cluster. Returns `true` if this member
    /// was removed, and `false` if member `id` was removed.
    pub(crate) async fn send_reports(
        self,
        id: MemberId,
        mut report: watch::Receiver<Report>,
        mut serves: watch::Receiver<Serves>,
    ) -> bool {
        let mut state = self.log.state().clone();
        let member = state.borrow().members().get(&id).cloned();
        let Some(member) = member else { return false };
        let mut client = self.client_for(id, peer(member.machine, &member.addresses));
        let interval = self.pace.ms(CLUSTER_REPORT_MS);
        let mut sent_services: Option<Serves> = None;
        loop {
            let last_index = state.borrow().last();
            let current_report = report.borrow_and_update().clone();
            let clients = self.clients.load(Ordering::Relaxed);
            let clock_ms = clock::unix_ms();
            let traffic = *self.traffic.lock();
            let request = Request::Report {
                report: current_report,
                last: last_index,
                clock_ms,
                clients,
                traffic,
            };
            let answer = client.ask(&request, interval).await;
            self.note_request_result(id, answer.as_ref().err());
            let mut pause = match answer {
                Ok(ReportAnswer::Removed) => return true,
                // This member's Raft log is behind. Use the peer's list of members meanwhile.
                Ok(ReportAnswer::Behind(members)) => {
                    *self.peer_list.lock() = (members, Some(id));
                    interval
                }
                Ok(ReportAnswer::Member) => interval,
                Err(_) => {
                    sent_services = None;
                    RETRY_PAUSE
                }
            };
            // From here on, `pause == interval` means that no request of this iteration has failed.
            if pause == interval {
                // The token distinguishes the peer's process from others with the same machine key.
                self.confirm_token(id, &mut client).await;
            }
            let services = Arc::clone(&serves.borrow_and_update());
            let is_sent = sent_services.as_ref().is_some_and(|sent| Arc::ptr_eq(sent, &services));
            if pause == interval && !is_sent {
                match client.ask::<()>(&self.services_request(&services), REQUEST_TIMEOUT).await {
                    Ok(()) => sent_services = Some(services),
                    Err(_) => pause = RETRY_PAUSE,
                }
            }
            if pause == interval {
                pause = crate::ticks::until_next(interval);
            }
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
    /// accepted from this member.
    fn services_request(&self, serves: &Serves) -> Request {
        let protections = self.protections(self.id());
        let accepted = self.accepted_points(self.id());
        let for_wire = |served: &Served| ServedOnWire {
            protections: protections.get(&served.onion).copied(),
            accepted_points: accepted.get(&served.onion).cloned(),
            served: served.clone(),
        };
        Request::Serves(serves.iter().map(for_wire).collect())
    }

    /// Records the outcome of a request to a member. A refused connection means that the member's
    /// process has ended.
    fn note_request_result(&self, id: MemberId, error: Option<&LinkError>) {
        let mut gone = self.ended_members.lock();
        match error {
            None => {
                self.answered_at.lock().insert(id, clock::boot_time());
                gone.remove(&id);
            }
            Some(LinkError::Io(error)) if error.kind() == io::ErrorKind::ConnectionRefused => {
                gone.insert(id);
                self.last_reports.lock().remove(&id);
            }
            Some(_) => {}
        }
    }

    /// Logs a warning for each member that has stopped reporting since the previous call. `before`
    /// has the members that were reporting at that call, and is updated for the next call.
    pub(crate) fn log_silence(&self, before: &mut BTreeSet<MemberId>) {
        let reporting =
            self.recent_reports(self.pace.ms(CLUSTER_POINTS_SILENCE_MS)).into_keys().collect();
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
        match id == self.id() {
            true => *self.traffic.lock(),
            false => self.last_reports.lock().get(&id)?.traffic,
        }
    }
}
