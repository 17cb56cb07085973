//! Refers clients to other members: this member has received a client's introduction, and another
//! member serves the client.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{Member, lock, peer};
use crate::command::MemberId;
use crate::protocol::Request;

/// How long a member may take to answer: clients wait meanwhile.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

impl Member {
    /// Records how many clients this member serves.
    pub fn note_clients(&self, clients: u64) {
        self.clients.store(clients, Ordering::Relaxed);
    }

    /// Offers clients of an onion address to the reachable `candidates`, the least loaded first.
    /// Returns the clients that no member has taken.
    pub(crate) async fn refer(
        &self,
        candidates: &BTreeSet<MemberId>,
        onion: &str,
        mut clients: Vec<String>,
    ) -> Vec<String> {
        let mut links = self.referral_links.lock().await;
        links.retain(|id, _| candidates.contains(id));
        let mut by_load: Vec<(Reverse<u64>, MemberId)> = {
            let heard = lock(&self.heard);
            let served = |id: &MemberId| heard.get(id).map_or(u64::MAX, |last| last.clients);
            let candidates = candidates.iter().filter(|id| self.reaches(**id));
            candidates.map(|id| (Reverse(served(id)), *id)).collect()
        };
        by_load.sort_unstable();
        while !clients.is_empty()
            && let Some((_, id)) = by_load.pop()
        {
            let member = self.log.current().members().get(&id).cloned();
            let Some(member) = member else { continue };
            let link = links
                .entry(id)
                .or_insert_with(|| self.client_for(id, peer(member.machine, &member.addresses)));
            let request = Request::Clients { onion: onion.to_owned(), clients: clients.clone() };
            let mut answer = link.ask(&request, ANSWER_TIMEOUT).await;
            if answer.is_err() {
                // A retry is safe: the peer recognizes clients that it has already taken.
                answer = link.ask(&request, ANSWER_TIMEOUT).await;
            }
            let taken: Vec<bool> = answer.unwrap_or_default();
            if let Some(received) = lock(&self.heard).get_mut(&id) {
                received.clients += taken.iter().filter(|taken| **taken).count() as u64;
            }
            let mut taken = taken.into_iter();
            clients.retain(|_| !taken.next().unwrap_or(false));
        }
        clients
    }
}
