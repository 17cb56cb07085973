//! A member's part in whose introduction points the descriptors name.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use super::{LOOK, Node};
use crate::cluster::clock;
use crate::cluster::command::{Command, MemberId, Name32, Rejection};
use crate::cluster::member::MemberError;
use crate::cluster::naming::{Dealer, Kept, Level, MEMBERS_MIN, Naming, PointCounts, Pool};
use crate::cluster::protocol::{Report, Served};
use crate::cluster::state::State;
use crate::limits::{HYDRA_FRESH_POINTS_SECONDS_MAX, HYDRA_UPLOADS_SECONDS_MAX};

/// What this member has seen of the machines that the descriptors name.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SeenNaming {
    /// The last epoch, and when it was new.
    epoch: Option<(u64, SystemTime)>,
    /// The last swap, if there was one while this was a member.
    swap: Option<SeenSwap>,
    /// How many swaps there were.
    swaps: Option<u64>,
    /// Where the log has the last change, and when that was new, by [`clock::now`]; `None` before
    /// the first.
    change: Option<(u64, Duration)>,
}

/// One machine was named in the place of another one.
#[derive(Clone, Copy, Debug)]
pub struct SeenSwap {
    /// Where the log says so.
    pub index: u64,
    /// When it was seen.
    pub at: SystemTime,
}

impl SeenNaming {
    /// Take in what holds.
    fn follow(&mut self, naming: &Naming, at: SystemTime) {
        if self.epoch.is_none_or(|(before, _)| before != naming.epoch) {
            self.epoch = Some((naming.epoch, at));
        }
        if self.change.map_or(0, |(before, _)| before) != naming.changed {
            self.change = Some((naming.changed, clock::now()));
        }
        if self.swaps.replace(naming.swaps).is_some_and(|before| before < naming.swaps) {
            self.swap = Some(SeenSwap { index: naming.changed, at });
        }
    }
}

/// The machines of all members.
fn machines(state: &State) -> BTreeSet<Name32> {
    state.members().values().map(|one| one.machine).collect()
}

impl Node {
    /// The machines that live and have introduction points, and how many; and those of them that
    /// are not still setting up points, for any service.
    fn able(&self, state: &State) -> (PointCounts, BTreeSet<Name32>) {
        let mut serves = self.sisters();
        serves.insert(self.member.id(), self.serves());
        let (mut points, mut ready) = (PointCounts::new(), BTreeSet::new());
        for (id, member) in state.members() {
            let Some(all) = serves.get(id) else { continue };
            let count = all.iter().filter(|one| one.percent > 0).map(|one| one.points.len()).sum();
            if count > 0 {
                points.insert(member.machine, count);
                if !all.iter().any(|one| one.lacks_points) {
                    ready.insert(member.machine);
                }
            }
        }
        (points, ready)
    }

    /// What draws machines.
    fn dealer(&self) -> MutexGuard<'_, Dealer> {
        self.dealer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Note since when the machines are named that are now.
    pub(super) fn look_at_epoch(&self) {
        let state = self.member.state().borrow().clone();
        let members = machines(&state);
        self.dealer().look(clock::now(), (state.naming(), &members), &mut rand::rng());
        self.see_naming(&state);
    }

    /// What this member has seen up to now, which is `state`, of the machines that are named.
    fn see_naming(&self, state: &State) -> SeenNaming {
        let mut seen = self.seen_naming.lock().unwrap_or_else(PoisonError::into_inner);
        if self.member.is_in(state) {
            let naming = state.naming();
            if seen.epoch.is_some_and(|(before, _)| before != naming.epoch) {
                let named = state.members().values().filter(|one| naming.names(one.machine));
                let named: Vec<&str> = named.map(|one| one.name.as_str()).collect();
                tracing::info!("Roulette has drawn {named:?} for epoch {}", naming.epoch);
            }
            seen.follow(naming, SystemTime::now());
        }
        *seen
    }

    /// The last time that a machine was named in the place of another one, if that was seen.
    pub fn last_swap(&self) -> Option<SeenSwap> {
        let state = self.member.state().borrow().clone();
        self.see_naming(&state).swap
    }

    /// Whether HSDirs have descriptors of an onion address that follow the change of the named
    /// machines at `index` in the log, or a later one, as a member says that is heard.
    pub fn is_accepted(&self, onion: &str, index: u64) -> bool {
        let says_so = |one: &Served| one.onion == onion && one.accepted >= Some(index);
        self.sisters().into_values().chain([self.serves()]).any(|all| all.iter().any(says_so))
    }

    /// Whether the next change of the named machines waits: for HSDirs to accept the last one, and
    /// for [`HYDRA_UPLOADS_SECONDS_MAX`] at most.
    fn is_switching(&self) -> bool {
        let state = self.member.state().borrow().clone();
        self.see_naming(&state).change.is_some_and(|(index, at)| {
            clock::now() < at + Duration::from_secs(HYDRA_UPLOADS_SECONDS_MAX)
                && !self.serves().iter().all(|one| self.is_accepted(&one.onion, index))
        })
    }

    /// Why a flooded member is still named, as the one that leads says.
    pub fn kept(&self) -> Option<Kept> {
        let state = self.member.state().borrow().clone();
        state.members().keys().find_map(|id| self.report(*id).kept)
    }

    /// Whether the next epoch waits for members that can be drawn, as the one that leads says.
    pub fn is_put_off(&self) -> bool {
        let state = self.member.state().borrow().clone();
        state.members().keys().any(|id| self.report(*id).puts_off)
    }

    /// Say, as the leader, why a flooded member is still named, and whether the next epoch waits.
    pub(super) fn note_dealt(&self, kept: Option<Kept>, puts_off: bool) {
        self.note(|report| &mut report.kept, kept);
        self.note(|report| &mut report.puts_off, puts_off);
    }

    /// As the leader, have other machines named when it is time for that.
    pub(super) async fn deal(&self, state: &State, heard: &BTreeMap<MemberId, Report>) {
        let (points, ready) = &self.able(state);
        let able = points.keys().copied().collect();
        let members = machines(state);
        let is_flooded = |id: &MemberId| heard.get(id).is_some_and(|report| report.flooded);
        let flooded = state.members().iter().filter(|(id, _)| is_flooded(id));
        let flooded = flooded.map(|(_, one)| one.machine).collect();
        let pool = Pool { members: &members, able: &able, ready, flooded: &flooded, points };
        let (before, decided, kept, puts_off) = {
            let mut dealer = self.dealer();
            let before = dealer.kept();
            let decided = dealer.decide(clock::now(), state.naming(), pool, &mut rand::rng());
            (before, decided, dealer.kept(), dealer.is_put_off())
        };
        if puts_off && !self.report(self.member.id()).puts_off {
            let lacking = state.members().values().filter(|one| !ready.contains(&one.machine));
            tracing::warn!(
                lacking = ?lacking.map(|one| &one.name).collect::<Vec<_>>(),
                flooded = pool.flooded.len(),
                "the next draw of nodes is put off: their introduction points came up late, are \
                 not up, or are flooded"
            );
        }
        self.note_dealt(kept, puts_off);
        if let Some(why) = kept.filter(|why| Some(*why) != before) {
            let why = match why {
                Kept::All => "all that are named are",
                Kept::NoStandby => {
                    "no node stands by that is well and has as many introduction points"
                }
                Kept::Exhausted => "there were as many swaps as there may be in this time",
                Kept::Other => "for another reason",
            };
            tracing::warn!("a node stays in the descriptors though it is flooded: {why}");
        }
        let Some(naming) = decided else { return };
        // It is decided again at the next look. The place of a dead machine is taken at once.
        if self.is_switching() && state.naming().named.iter().all(|one| able.contains(one)) {
            return;
        }
        match self.name(state, naming).await {
            Ok(_) => tracing::debug!("descriptors name other nodes"),
            Err(error) => tracing::debug!("descriptors name the same nodes as before: {error}"),
        }
    }

    /// Have these machines named. Returns where the log says so.
    async fn name(&self, state: &State, naming: Naming) -> Result<u64, MemberError> {
        let (expect, naming) = (state.naming().changed, naming.among(&machines(state)));
        self.member.propose(&Command::Name { expect, naming }).await.map(|(index, _)| index)
    }

    /// How many members Roulette needs, if there are fewer.
    pub(crate) fn members_needed(&self) -> Option<usize> {
        let needed = MEMBERS_MIN.max(2 * self.waits.naming.draw);
        (self.member.state().borrow().members().len() < needed).then_some(needed)
    }

    /// Draw other machines as often as this level says.
    ///
    /// # Errors
    /// [`MemberError`]; nothing has changed then.
    pub async fn set_level(&self, level: Level) -> Result<(), MemberError> {
        let state = self.member.state().borrow().clone();
        self.name(&state, state.naming().at(level, self.waits.naming.level)).await.map(drop)
    }

    /// Have a machine that stands by named in a member's place, after a change that is under way,
    /// and after the fresh points of the machine that was replaced last, if there is no other one.
    /// Returns where the log says so.
    ///
    /// # Errors
    /// [`MemberError`]; nothing has changed then.
    pub async fn replace(&self, id: MemberId) -> Result<u64, MemberError> {
        loop {
            if !self.is_switching() {
                match self.replace_now(id).await {
                    Err(MemberError::NoStandby) if self.expects_standby(id) => {}
                    result => return result,
                }
            }
            tokio::time::sleep(LOOK).await;
        }
    }

    /// Whether a member is named, and a machine that was replaced a moment ago, without a flood,
    /// may stand by for it soon.
    fn expects_standby(&self, id: MemberId) -> bool {
        let state = self.member.state().borrow().clone();
        let (naming, members) = (state.naming(), state.members());
        let longest = Duration::from_secs(HYDRA_FRESH_POINTS_SECONDS_MAX);
        let mut replaced = members.iter().filter(|(_, one)| naming.replaced.contains(&one.machine));
        self.see_naming(&state).change.is_some_and(|(_, at)| clock::now() < at + longest)
            && members.get(&id).is_some_and(|one| naming.names(one.machine))
            && replaced.any(|(other, _)| !self.report(*other).flooded)
    }

    /// [`Self::replace`], by a machine that stands by now.
    async fn replace_now(&self, id: MemberId) -> Result<u64, MemberError> {
        let state = self.member.state().borrow().clone();
        let machine = state.members().get(&id).ok_or(Rejection::NoMember)?.machine;
        let (points, _) = self.able(&state);
        let mut able: BTreeSet<Name32> = points.keys().copied().collect();
        // One that was replaced a moment ago still has its flooded points.
        for (_, one) in state.members().iter().filter(|(id, _)| self.report(**id).flooded) {
            able.remove(&one.machine);
        }
        let naming = state.naming().without(machine, (&able, &points), &mut rand::rng());
        let naming = naming.ok_or(MemberError::NoStandby)?;
        self.look_at_epoch();
        if !self.dealer().may_replace(clock::now()) {
            return Err(MemberError::TooManySwaps);
        }
        self.name(&state, naming).await
    }

    /// The level that holds, and when other machines are drawn at the latest, unless that is put
    /// off.
    pub fn level(&self) -> (Level, Option<SystemTime>) {
        let state = self.member.state().borrow().clone();
        let (level, length) = self.waits.naming.level(state.naming());
        let seen = self.see_naming(&state).epoch;
        let length = length.filter(|_| !state.naming().named.is_empty() && !self.is_put_off());
        (level, length.zip(seen).map(|(length, (_, since))| since + length.mul_f64(1.1)))
    }
}
