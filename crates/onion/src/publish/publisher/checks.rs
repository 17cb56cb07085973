//! The publisher's part in verifying the HSDirs: chooses the HSDirs to ask, and acts on their
//! answers.

use std::sync::Arc;

use rand::CryptoRng;
use tor_netdoc::doc::hsdesc::IntroPointDesc;

use super::Publisher;
use super::action::PublisherAction;
use super::network_view::NetworkView;
use super::now::Now;
use super::round::Round;
use super::verification::{HsdirAnswer, Remedy};

impl Publisher {
    /// Whether HSDirs can be asked: there is a descriptor and a directory, and the permit is ours.
    /// When the hash ring has changed, a check waits for the round that uploads to the new HSDirs.
    pub(super) fn can_verify(&self, view: &NetworkView) -> bool {
        let awaits_round = self.obstacle.is_none() && self.periods.awaits_round_for_new_hsdirs();
        self.periods.has_published()
            && view.netdir.is_some()
            && !self.has_other_publisher()
            && !awaits_round
    }

    /// Returns the actions that ask HSDirs now, if a check is due or the operator has requested
    /// one.
    pub(super) fn take_questions(
        &mut self,
        view: &NetworkView,
        now: Now,
        rng: &mut dyn CryptoRng,
    ) -> Vec<PublisherAction> {
        let all_nodes_answer = self.fence.as_ref().is_none_or(|fence| fence.hears_all());
        self.verifier.set_all_nodes_answer(all_nodes_answer);
        let mut actions = Vec::new();
        if self.has_other_publisher() {
            self.verifier.give_up(now.instant, self.fence.is_some());
            return actions;
        }
        let latest_request = self.service.check_requests.latest();
        if let Some(scope) = self.verifier.due(latest_request, now.instant)
            && self.can_verify(view)
        {
            let questions = self.periods.rounds().flat_map(Round::questions).collect();
            // The period that clients use now.
            let netdir = view.netdir.as_ref();
            let current = netdir.map(|netdir| netdir.hs_time_period().interval_num());
            self.verifier.begin(scope, questions, current, latest_request, now, rng);
        }
        while self.verifier.has_questions() {
            let Ok(slot) = Arc::clone(&self.questions).try_acquire_owned() else { break };
            let Some((question, to_answer)) = self.verifier.take_question() else { break };
            actions.push(PublisherAction::Ask(Box::new(question), Box::new(to_answer), slot));
        }
        actions
    }

    /// Handles an HSDir's answer: uploads again or begins a new round, if the answer requires it.
    pub(super) fn note_answer(&mut self, answer: HsdirAnswer, now: Now, rng: &mut dyn CryptoRng) {
        let periods = &self.periods;
        let owner =
            |point: &IntroPointDesc| periods.rounds().find_map(|round| round.instance_of(point));
        match self.verifier.note(answer, owner, &self.published, now, rng) {
            Some(Remedy::Upload(name)) => {
                self.periods.rounds_mut().for_each(|round| round.note_lost(name, now.instant));
            }
            Some(Remedy::Exceed(key, counter)) => {
                self.revisions.note_seen(key, counter, now.seconds());
                self.periods.want_for_key(key, now.instant);
            }
            None => {}
        }
    }
}
