//! Sends a member's status to the other members, and tracks when each of them last answered.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::watch;

use super::{Member, REQUEST_TIMEOUT, RETRY_PAUSE, Serves, lock, peer};
use crate::clock;
use crate::command::MemberId;
use crate::limits::{CLUSTER_POINTS_SILENCE_MS, CLUSTER_REPORT_MS};
use crate::link::LinkError;
use crate::protocol::{Report, Request, Served, ServedWith, Standing};

impl Member {
    /// Reports this member's status and services to member `id`: at once, on each change, and
    /// periodically. Ends when either member is removed; returns `true` if it is this member.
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
        let mut sent_serves: Option<Serves> = None;
        loop {
            let last = state.borrow().last();
            let report_now = report.borrow_and_update().clone();
            let clients = self.clients.load(Ordering::Relaxed);
            let clock_ms = clock::wall_ms();
            let traffic = *lock(&self.traffic);
            let request = Request::Report { report: report_now, last, clock_ms, clients, traffic };
            let answer = client.ask(&request, interval).await;
            self.note_outcome(id, answer.as_ref().err());
            let mut pause = match answer {
                Ok(Standing::Removed) => return true,
                Ok(Standing::Behind(members)) => {
                    *lock(&self.peer_list) = (members, Some(id));
                    interval
                }
                Ok(Standing::Member) => interval,
                Err(_) => {
                    sent_serves = None;
                    RETRY_PAUSE
                }
            };
            // From here on, `pause == interval` means that no request of this pass has failed.
            if pause == interval {
                self.confirm_token(id, &mut client).await;
            }
            let serves_now = Arc::clone(&serves.borrow_and_update());
            let is_sent = sent_serves.as_ref().is_some_and(|sent| Arc::ptr_eq(sent, &serves_now));
            if pause == interval && !is_sent {
                match client.ask::<()>(&self.serves_request(&serves_now), REQUEST_TIMEOUT).await {
                    Ok(()) => sent_serves = Some(serves_now),
                    Err(_) => pause = RETRY_PAUSE,
                }
            }
            if pause == interval {
                pause = clock::until_next(interval);
            }
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                // The senders live as long as this member runs.
                _ = report.changed() => {}
                _ = serves.changed() => {}
                _ = state.wait_for(|now| now.has_removed(id)) => return false,
            }
        }
    }

    /// Builds the request that announces this member's services and their protections.
    fn serves_request(&self, serves: &Serves) -> Request {
        let own = self.protections(self.id());
        let accepted = self.accepted_points(self.id());
        let with_protections = |served: &Served| ServedWith {
            protections: own.get(&served.onion).copied(),
            accepted_points: accepted.get(&served.onion).cloned(),
            served: served.clone(),
        };
        Request::Serves(serves.iter().map(with_protections).collect())
    }

    /// Records the outcome of a request to a member. A refused connection means that the member's
    /// process has ended.
    fn note_outcome(&self, id: MemberId, error: Option<&LinkError>) {
        let mut gone = lock(&self.gone);
        match error {
            None => {
                lock(&self.answered_at).insert(id, clock::now());
                gone.remove(&id);
            }
            Some(LinkError::Io(error)) if error.kind() == io::ErrorKind::ConnectionRefused => {
                gone.insert(id);
                lock(&self.heard).remove(&id);
            }
            Some(_) => {}
        }
    }

    /// Logs each member in `before` that has fallen silent, and sets `before` to the members that
    /// report now.
    pub(crate) fn log_silence(&self, before: &mut BTreeSet<MemberId>) {
        let now = self.heard(self.pace.ms(CLUSTER_POINTS_SILENCE_MS)).into_keys().collect();
        let state = self.log.current();
        for member in before.difference(&now).filter_map(|id| state.members().get(id)) {
            let answering = now.len() + 1;
            let total = state.members().len();
            tracing::warn!(
                "node {:?} does not answer; {answering} of {total} nodes do",
                member.name
            );
        }
        *before = now;
    }

    /// Returns the time since another member last reported or answered, or `None` if it never has.
    pub fn silence(&self, id: MemberId) -> Option<Duration> {
        let heard = lock(&self.heard).get(&id).map(|received| received.at);
        let last = heard.or_else(|| lock(&self.answered_at).get(&id).copied());
        last.map(|at| clock::now().saturating_sub(at))
    }

    /// Records the bytes per second from and to this member's clients.
    pub fn note_traffic(&self, traffic: (u64, u64)) {
        *lock(&self.traffic) = Some(traffic);
    }

    /// Returns the traffic that member `id`, which may be this member, has reported last.
    pub fn traffic(&self, id: MemberId) -> Option<(u64, u64)> {
        match id == self.id() {
            true => *lock(&self.traffic),
            false => lock(&self.heard).get(&id)?.traffic,
        }
    }
}
