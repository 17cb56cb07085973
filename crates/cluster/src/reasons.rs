//! Names the reason for a selection that the `Scheduler` has just decided. The leader calls it with
//! the inputs of that decision, and commits the reason together with the selection.

use std::collections::BTreeMap;

use rustbalance_policy::roulette::{Pool, Rules, Selection};
use rustbalance_status::{RouletteLevel, SelectionEventKind, SelectionReason};

use crate::changes::SelectionChange;
use crate::command::{MemberId, Name32};
use crate::member::Serves;
use crate::state::State;

/// The leader's knowledge at a decision.
pub(crate) struct DecisionInputs<'a> {
    pub(crate) rules: &'a Rules,
    pub(crate) state: &'a State,
    pub(crate) pool: Pool<'a>,
    /// The services of each member that answers.
    pub(crate) services: &'a BTreeMap<MemberId, Serves>,
}

impl DecisionInputs<'_> {
    /// Returns the reason for `decided`, or `None` if it changes neither the published machines nor
    /// the epoch.
    pub(crate) fn reason(&self, decided: &Selection) -> Option<SelectionReason> {
        let before = self.state.selection();
        let change = SelectionChange::between(before, decided, self.pool.members)?;
        let failure = self.common_failure(&change);
        let is_off = self.rules.level(decided).0 == RouletteLevel::Off;
        let wants_standbys = !is_off || self.rules.standby > 0;
        Some(match (change.kind, failure) {
            (SelectionEventKind::Swap, _) => SelectionReason::Flood,
            (SelectionEventKind::Draw, _) if before.next.is_empty() => SelectionReason::FirstDraw,
            (SelectionEventKind::Draw, None) => SelectionReason::EpochEnded,
            (SelectionEventKind::Draw | SelectionEventKind::Replacement, Some(failure)) => failure,
            (_, Some(SelectionReason::Left)) => SelectionReason::Left,
            _ if decided.published.is_empty() && wants_standbys => SelectionReason::TooFewNodes,
            _ if is_off => SelectionReason::StandbyCount,
            _ => SelectionReason::ShortDraw,
        })
    }

    /// Returns a failure that is true of every removed machine, if there is one.
    fn common_failure(&self, change: &SelectionChange) -> Option<SelectionReason> {
        let mut failures = change.removed.iter().map(|machine| self.failure(*machine));
        let first = failures.next()??;
        failures.try_fold(first, |common, next| {
            Some(if next? == common { common } else { SelectionReason::CannotServe })
        })
    }

    /// Returns why `machine` is not able to serve, or `None` if it is able.
    fn failure(&self, machine: Name32) -> Option<SelectionReason> {
        if self.pool.able.contains(&machine) {
            return None;
        }
        let members = self.state.members_on(machine);
        Some(match members.iter().find_map(|id| self.services.get(id)) {
            None if members.is_empty() => SelectionReason::Left,
            None => SelectionReason::Silent,
            Some(list) if list.iter().all(|served| served.points.is_empty()) => {
                SelectionReason::NoPoints
            }
            Some(_) => SelectionReason::CannotServe,
        })
    }
}
