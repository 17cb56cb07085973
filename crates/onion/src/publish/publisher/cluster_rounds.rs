//! The publisher's part in a cluster, where several machines have the service's key.
//!
//! Before a round is uploaded, the publisher announces the round's revision counter and digests to
//! the other machines. It also reads their announcements. Both go through the *fence*, the
//! publisher's interface to the cluster. Only the machine that has the publish permit
//! (`permit`) uploads.
//!
//! A time period is *live* while descriptors are published for it.

use std::time::{Duration, Instant};

use super::Publisher;
use super::action::PublisherAction;
use super::announcement::{AnnouncementDone, Announcing};
use super::live_periods::LivePeriod;
use super::now::Now;
use super::round::Round;
use crate::limits;
use crate::publish::fence::NotAnnounced;
use crate::publish::history::Digest;
use crate::service::permit::Reason;

impl Publisher {
    /// Returns an action for each announcement that is due.
    pub(super) fn take_announcements(&mut self, now: Instant) -> Vec<PublisherAction> {
        if self.has_other_publisher() {
            return Vec::new();
        }
        let due = self.periods.rounds_mut().filter_map(|round| round.take_announcement(now));
        due.map(PublisherAction::Announce).collect()
    }

    /// Handles the result of an announcement: lets the uploads begin, requests a new round with a
    /// higher counter, or schedules a retry.
    pub(super) fn note_announced(&mut self, done: &AnnouncementDone, now: Now) {
        let retry_at = now.instant + Duration::from_millis(limits::ANNOUNCE_RETRY_MS);
        let is_match = |round: &&mut Round| round.number == done.round;
        let Some(round) = self.periods.rounds_mut().find(is_match) else { return };
        let key = round.blinded_id();
        match &done.end {
            Ok(()) => round.announcing = Announcing::Done,
            Err(NotAnnounced::OldCounter) => {
                round.give_up();
                self.periods.request_round_for_key(key, now.instant);
            }
            Err(NotAnnounced::NotNow(why)) => {
                tracing::debug!("a descriptor is not published yet: {why}");
                round.announcement_refusal = Some(why.clone());
                round.announcing = Announcing::Waiting(retry_at);
            }
        }
    }

    /// Records the announcements of other machines. Our next revision counters are then higher than
    /// the announced counters. The announced descriptors count as known, so they raise no alarm
    /// about a stolen key.
    pub(super) fn import_announcements(&mut self, now: Now) {
        let Some(fence) = &self.fence else { return };
        for live in &self.periods.live {
            let key = live.period.blinded_id();
            let announced = fence.announced(*key.as_ref());
            if announced.counter > 0 {
                self.revisions.note_seen(key, announced.counter, now.seconds());
            }
            let documents = announced.documents.into_iter().map(Digest::from);
            let unknown: Vec<Digest> =
                documents.filter(|digest| !self.published.contains(digest)).collect();
            if !unknown.is_empty() {
                self.published.record(unknown.into_iter(), now.seconds());
            }
        }
    }

    /// Stops the uploads of rounds that another machine has replaced. Returns whether any period
    /// needs a new round, because its round was replaced or it has none.
    pub(super) fn give_up_replaced_rounds(&mut self) -> bool {
        let Some(fence) = &self.fence else { return false };
        let mut needs_round = false;
        for live in &mut self.periods.live {
            let announced = fence.announced(*live.period.blinded_id().as_ref()).counter;
            if live.round.as_ref().map(|round| round.revision) != Some(announced) {
                needs_round = true;
                if let Some(round) = &mut live.round {
                    round.give_up();
                }
            }
        }
        needs_round
    }

    /// Whether this machine has introduction points, but cannot publish until it joins or reaches
    /// its cluster.
    pub(super) fn stands_by(&self) -> bool {
        let permit = &self.service.permit;
        let awaits_cluster =
            [Reason::NotJoined, Reason::Alone].iter().any(|reason| permit.is_withheld(*reason));
        awaits_cluster && self.service.table.has_points()
    }

    /// Whether this machine has points, and lacks the permit only because the cluster has chosen
    /// another node to publish ([`Reason::NotDrawn`]).
    pub(super) fn defers_to_other_node(&self) -> bool {
        let permit = &self.service.permit;
        permit.is_withheld(Reason::NotDrawn)
            && permit.withheld_count() == 1
            && self.service.table.has_points()
    }

    /// Whether this machine has points, and another machine has published descriptors for the time
    /// period that clients use. The next period does not count: it becomes live at midnight, half a
    /// day before clients use it, and the other machine may get that consensus an hour later.
    pub(super) fn is_published_by_another(&self) -> bool {
        let Some(fence) = &self.fence else { return false };
        let is_published = |live: &LivePeriod| {
            let key = live.period.blinded_id();
            fence.announced(*key.as_ref()).counter > 0
        };
        self.has_other_publisher()
            && self.service.table.has_points()
            && self.periods.current().is_some_and(is_published)
    }

    /// Begins or ends the wait before standby nodes are listed in place of the selected ones.
    pub(super) fn follow_standbys(&mut self, now: Instant) {
        if self.service.table.falls_back_to_standbys() {
            let wait = Duration::from_secs(limits::STANDBY_FALLBACK_SECONDS);
            self.standbys_listed_from.get_or_insert(now + wait);
        } else {
            self.standbys_listed_from = None;
        }
    }
}
