//! Refers clients to other members of the cluster.
//!
//! In a referral, this member has received a client's introduction, and asks another member to
//! serve that client. `Node::refer` chooses the members that are able to, and calls this module.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rustbalance_policy::standing::BackendStanding;

use super::Member;
use crate::command::MemberId;
use crate::protocol::Request;

/// The timeout of a referral. It is short, because the clients wait meanwhile.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

impl Member {
    /// Records how many clients this member serves. Other members get the number in its reports.
    pub fn note_clients(&self, clients: u64) {
        self.clients.store(clients, Ordering::Relaxed);
    }

    /// Offers `clients` of an onion address to the reachable `candidates`, in the order of their
    /// standings and then of their numbers of clients. Each client is given as its request, encoded
    /// as text. Returns the clients that no member has taken.
    pub(crate) async fn refer(
        &self,
        candidates: &BTreeMap<MemberId, BackendStanding>,
        onion: &str,
        mut clients: Vec<String>,
    ) -> Vec<String> {
        let mut links = self.referral_links.lock().await;
        links.retain(|id, _| candidates.contains_key(id));
        let mut by_load: Vec<(Reverse<(BackendStanding, u64)>, MemberId)> = {
            let reports = self.last_reports.lock();
            let load = |id: &MemberId| reports.get(id).map_or(u64::MAX, |last| last.clients);
            let candidates = candidates.iter().filter(|(id, _)| self.can_reach(**id));
            candidates.map(|(id, standing)| (Reverse((*standing, load(id))), *id)).collect()
        };
        // The best member sorts last, and is popped first.
        by_load.sort_unstable();
        while !clients.is_empty()
            && let Some((_, id)) = by_load.pop()
        {
            let Some(unconnected) = self.client_for_member(id) else { continue };
            let link = links.entry(id).or_insert(unconnected);
            let request = Request::Clients { onion: onion.to_owned(), clients: clients.clone() };
            let mut answer = link.ask(&request, ANSWER_TIMEOUT).await;
            if answer.is_err() {
                // A retry is safe: the peer recognizes clients that it has already taken.
                answer = link.ask(&request, ANSWER_TIMEOUT).await;
            }
            let taken: Vec<bool> = answer.unwrap_or_default();
            // Add the taken clients to the peer's load, until its next report has the true number.
            if let Some(last_report) = self.last_reports.lock().get_mut(&id) {
                last_report.clients += taken.iter().filter(|taken| **taken).count() as u64;
            }
            let mut taken = taken.into_iter();
            clients.retain(|_| !taken.next().unwrap_or(false));
        }
        clients
    }
}
