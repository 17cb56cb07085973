//! A member reports its status to the others, and tracks when it last heard them.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::watch;

use super::{Member, PATIENCE, RETRY, Serves, lock, peer};
use crate::clock;
use crate::command::MemberId;
use crate::limits::{CLUSTER_POINTS_SILENCE_MS, CLUSTER_REPORT_MS};
use crate::link::LinkError;
use crate::protocol::{Report, Request, Served, ServedWith, Standing};

impl Member {
    /// Report this member's status and services to member `id`: at once, on each change, and
    /// periodically. Returns when one of the two is removed, `true` if it is this member.
    pub(crate) async fn tell(
        self,
        id: MemberId,
        mut report: watch::Receiver<Report>,
        mut serves: watch::Receiver<Serves>,
    ) -> bool {
        let mut state = self.log.state().clone();
        let there = state.borrow().members().get(&id).cloned();
        let Some(there) = there else { return false };
        let mut line = self.line(id, peer(there.machine, &there.addresses));
        let each = self.pace.ms(CLUSTER_REPORT_MS);
        let mut told: Option<Serves> = None;
        loop {
            let last = state.borrow().last();
            let report_now = report.borrow_and_update().clone();
            let clients = self.clients.load(Ordering::Relaxed);
            let (clock_ms, traffic) = (clock::wall_ms(), *lock(&self.traffic));
            let request = Request::Report { report: report_now, last, clock_ms, clients, traffic };
            let said = line.ask(&request, each).await;
            self.note_gone(id, said.as_ref().err());
            let mut pause = match said {
                Ok(Standing::Removed) => return true,
                Ok(Standing::Behind(told)) => {
                    *lock(&self.told) = (told, Some(id));
                    each
                }
                Ok(Standing::Member) => each,
                Err(_) => {
                    told = None;
                    RETRY
                }
            };
            if pause == each {
                self.confirm_token(id, &mut line).await;
            }
            let now = Arc::clone(&serves.borrow_and_update());
            let is_told = told.as_ref().is_some_and(|told| Arc::ptr_eq(told, &now));
            if pause == each && !is_told {
                match line.ask::<()>(&self.serves_request(&now), PATIENCE).await {
                    Ok(()) => told = Some(now),
                    Err(_) => pause = RETRY,
                }
            }
            if pause == each {
                pause = clock::until_next(each);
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

    /// The request that tells what this member serves, and under which protections.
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

    /// Note whether a process listens at a member's address. Where the kernel refuses a connection,
    /// the process has ended.
    fn note_gone(&self, id: MemberId, error: Option<&LinkError>) {
        let mut gone = lock(&self.gone);
        match error {
            None => {
                lock(&self.reached).insert(id, clock::now());
                gone.remove(&id);
            }
            Some(LinkError::Io(error)) if error.kind() == io::ErrorKind::ConnectionRefused => {
                gone.insert(id);
                lock(&self.heard).remove(&id);
            }
            Some(_) => {}
        }
    }

    /// Log the members that have fallen silent since those `before` were heard.
    pub(crate) fn log_silence(&self, before: &mut BTreeSet<MemberId>) {
        let now = self.heard(self.pace.ms(CLUSTER_POINTS_SILENCE_MS)).into_keys().collect();
        let state = self.log.current();
        for member in before.difference(&now).filter_map(|id| state.members().get(id)) {
            let (heard, all) = (now.len() + 1, state.members().len());
            tracing::warn!("node {:?} does not answer; {heard} of {all} nodes do", member.name);
        }
        *before = now;
    }

    /// For how long another member has neither called nor answered, if it ever has.
    pub fn silence(&self, id: MemberId) -> Option<Duration> {
        let heard = lock(&self.heard).get(&id).map(|said| said.at);
        let last = heard.or_else(|| lock(&self.reached).get(&id).copied());
        last.map(|at| clock::now().saturating_sub(at))
    }

    /// Say how many bytes a second come from this member's clients and go to them.
    pub fn note_traffic(&self, traffic: (u64, u64)) {
        *lock(&self.traffic) = Some(traffic);
    }

    /// The traffic that this member or another one has reported last.
    pub fn traffic(&self, id: MemberId) -> Option<(u64, u64)> {
        match id == self.id() {
            true => *lock(&self.traffic),
            false => lock(&self.heard).get(&id)?.traffic,
        }
    }
}
