//! Refers clients that this member has introduced to other members.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{Member, lock, peer};
use crate::command::MemberId;
use crate::protocol::Request;

/// How long a member may take to answer: clients wait meanwhile.
const PATIENCE: Duration = Duration::from_secs(2);

impl Member {
    /// Say how many clients this member serves.
    pub fn note_clients(&self, clients: u64) {
        self.clients.store(clients, Ordering::Relaxed);
    }

    /// Offer clients of an onion address to the `able` members that answer, the least loaded first.
    /// Returns the clients that no member has taken.
    pub(crate) async fn refer(
        &self,
        able: &BTreeSet<MemberId>,
        onion: &str,
        mut clients: Vec<String>,
    ) -> Vec<String> {
        let mut lines = self.referring.lock().await;
        lines.retain(|id, _| able.contains(id));
        let mut order: Vec<(Reverse<u64>, MemberId)> = {
            let heard = lock(&self.heard);
            let served = |id: &MemberId| heard.get(id).map_or(u64::MAX, |said| said.clients);
            let able = able.iter().filter(|id| self.reaches(**id));
            able.map(|id| (Reverse(served(id)), *id)).collect()
        };
        order.sort_unstable();
        while !clients.is_empty()
            && let Some((_, id)) = order.pop()
        {
            let there = self.log.current().members().get(&id).cloned();
            let Some(there) = there else { continue };
            let line = lines
                .entry(id)
                .or_insert_with(|| self.line(id, peer(there.machine, &there.addresses)));
            let request = Request::Clients { onion: onion.to_owned(), clients: clients.clone() };
            let mut answer = line.ask(&request, PATIENCE).await;
            if answer.is_err() {
                // The peer may have taken the clients already, and recognizes them then.
                answer = line.ask(&request, PATIENCE).await;
            }
            let taken: Vec<bool> = answer.unwrap_or_default();
            if let Some(said) = lock(&self.heard).get_mut(&id) {
                said.clients += taken.iter().filter(|taken| **taken).count() as u64;
            }
            let mut taken = taken.into_iter();
            clients.retain(|_| !taken.next().unwrap_or(false));
        }
        clients
    }
}
