//! Connects the publisher to its verifier, which checks whether the HSDirs hold the service's
//! newest descriptors. The methods here begin such checks, and act on their results.
//!
//! A *question* is the download of a descriptor from one HSDir, and an *answer* is its result.

use std::sync::Arc;

use rand::CryptoRng;
use tor_netdoc::doc::hsdesc::IntroPointDesc;

use super::Publisher;
use super::action::PublisherAction;
use super::network_view::NetworkView;
use super::now::Now;
use super::round::Round;
use super::verifier::{HsdirAnswer, Remedy};
use crate::publish::fence::PartitionRole;

impl Publisher {
    /// Whether a check can begin: a descriptor was published, Tor's directory is available, and no
    /// other process or node is the publisher. When the hash ring has changed, a check also waits
    /// for the round that uploads to the new HSDirs.
    pub(super) fn can_verify(&self, view: &NetworkView) -> bool {
        let awaits_round = self.obstacle.is_none() && self.periods.awaits_round_for_new_hsdirs();
        self.periods.has_published()
            && view.netdir.is_some()
            && !self.has_other_publisher()
            && !awaits_round
    }

    /// Begins a check if one is due or the operator has requested one. Returns the downloads from
    /// HSDirs that may start now.
    pub(super) fn take_questions(
        &mut self,
        view: &NetworkView,
        now: Now,
        rng: &mut dyn CryptoRng,
    ) -> Vec<PublisherAction> {
        let partition = self.fence.as_ref().and_then(|fence| fence.partition());
        let hears_all = self.fence.as_ref().is_none_or(|fence| fence.hears_all());
        self.verifier.set_all_nodes_answer(hears_all && partition.is_none());
        if partition.is_some_and(|side| side.role == PartitionRole::Prober || !side.can_serve()) {
            self.verifier.restart_unclaimed_wait(now.instant);
        }
        let mut actions = Vec::new();
        if self.has_other_publisher() {
            self.verifier.stop_checks(now.instant, self.fence.is_some());
            return actions;
        }
        let latest_request = self.service.check_requests.latest();
        if let Some(scope) = self.verifier.due_scope(latest_request, now.instant)
            && self.can_verify(view)
        {
            let questions = self.periods.rounds().flat_map(Round::questions).collect();
            // The time period that clients use now.
            let netdir = view.netdir.as_ref();
            let current_period = netdir.map(|netdir| netdir.hs_time_period().interval_num());
            self.verifier.begin_check(scope, questions, current_period, latest_request, now, rng);
        }
        while let Ok(slot) = Arc::clone(&self.download_slots).try_acquire_owned() {
            let Some((question, id)) = self.verifier.take_question() else { break };
            actions.push(PublisherAction::Ask(Box::new(question), id, slot));
        }
        actions
    }

    /// Handles an HSDir's answer: uploads again or begins a new round, if the answer requires it.
    pub(super) fn note_answer(&mut self, answer: HsdirAnswer, now: Now, rng: &mut dyn CryptoRng) {
        let periods = &self.periods;
        let instance_of =
            |point: &IntroPointDesc| periods.rounds().find_map(|round| round.instance_of(point));
        match self.verifier.note_answer(answer, instance_of, &self.published, now, rng) {
            // The HSDir lacks the newest descriptor: repeat that upload.
            Some(Remedy::Upload(id)) => {
                self.periods.rounds_mut().for_each(|round| round.note_lost(id, now.instant));
            }
            // The HSDir holds a descriptor with `counter`: build a round with a higher counter.
            Some(Remedy::ExceedCounter(key, counter)) => {
                self.revisions.note_seen(key, counter, now.seconds());
                self.periods.request_round_for_key(key, now.instant);
            }
            None => {}
        }
    }
}
