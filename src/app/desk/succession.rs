//! Taking over from a running process, and handing over to one.

use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::sync::watch;

use super::{Desk, Predecessor, Successor};
use crate::admin::succession::{HandoverTerms, Succession, SuccessionError};
use crate::app::changing::Changing;
use crate::app::order::Order;
use crate::app::parts::Parts;
use crate::app::roster::{Roster, ServiceShared};
use crate::app::running::Progress;
use crate::app::stacks::Stacks;
use crate::config::DASHBOARD_SERVICE;
use crate::limits;
use crate::onion::right::Reason;
use crate::runtime;
use crate::tor::{GuardShare, TorStack};
use crate::vault::ServiceKeys;

impl Succession for Desk {
    fn offer(&self) -> Result<HandoverTerms, SuccessionError> {
        if *self.order.borrow() != Order::Serve {
            return Err(SuccessionError::Ending);
        }
        // A change of services that is under way ends first.
        let _change = self.parts.changing.lock();
        if is_changing(&self.parts.roster) {
            return Err(SuccessionError::Changing);
        }
        if self.beside_predecessor.load(Ordering::Relaxed) {
            return Err(SuccessionError::BesidePredecessor);
        }
        self.begin_hand_over()?;
        tracing::info!("a new process starts, to take over");
        let (own, creates, rest_ms) = shares(creates_left(&self.parts.stacks));
        share_guards(&self.parts.stacks, Some(GuardShare::Old(own)));
        let services = self.parts.roster.served();
        let services = services.iter().map(|one| one.name());
        // The dashboard's has a key of its own on each machine.
        let services = services.filter(|name| *name != DASHBOARD_SERVICE);
        let services = services.map(str::to_owned).collect();
        Ok(HandoverTerms {
            state_dir: self.state_dir.path().to_owned(),
            creates,
            rest_ms,
            services,
            stands_by: stands_by(&self.parts.roster),
        })
    }

    fn yield_state(&self) -> Result<(), SuccessionError> {
        self.state_dir.give_up()?;
        self.parts.cluster.make_room();
        set_handed_over(&self.parts.roster, true);
        Ok(())
    }

    fn leave(&self) {
        tracing::info!("the new process has published: this one ends soon");
        self.order.send_modify(|order| *order = (*order).max(Order::HandedOver));
    }

    fn drains(&self) -> BoxFuture<'static, ()> {
        let (stacks, mut order) = (Arc::clone(&self.parts.stacks), self.order.subscribe());
        async move {
            let _ = order.wait_for(|order| *order >= Order::Drain).await;
            share_guards(&stacks, Some(GuardShare::Leaving));
        }
        .boxed()
    }

    fn go_on(&self) -> Result<(), SuccessionError> {
        // Held by this process, unless it was given up.
        self.state_dir.lock()?;
        set_handed_over(&self.parts.roster, false);
        self.parts.cluster.go_on();
        let (stacks, changing) = (Arc::clone(&self.parts.stacks), Arc::clone(&self.parts.changing));
        changing.handing_over.store(false, Ordering::Relaxed);
        // The other one's links may still be open.
        runtime::spawn(async move { share_no_more(&stacks, &changing).await });
        // Socket files may be the other one's by now, or gone with it.
        self.went_on.send_replace(());
        let fronts = &self.parts.fronts;
        for error in fronts.take_over(&fronts.configs()) {
            tracing::error!("{error}; free the address, and SIGHUP tries again");
        }
        tracing::warn!("the new process did not take over: this one goes on");
        Ok(())
    }
}

impl Desk {
    /// Another process takes over, which may have the keys: none is locked until that is over.
    fn begin_hand_over(&self) -> Result<(), SuccessionError> {
        let Parts { vault, roster, changing, .. } = &self.parts;
        let locks = vault.locks();
        // Told once: the next process gets what is open then.
        let given = vault.locks_at_hand_over.lock().unwrap_or_else(PoisonError::into_inner).take();
        if given.is_some_and(|then| then != *locks) {
            return Err(SuccessionError::KeysLocked);
        }
        let locked =
            |one: &Arc<ServiceShared>| matches!(**one.keys.borrow(), ServiceKeys::Locked(_));
        if vault.unlocker().is_locked() && roster.served().iter().any(locked) {
            return Err(SuccessionError::Locked);
        }
        match changing.handing_over.swap(true, Ordering::Relaxed) {
            true => Err(SuccessionError::Succeeded),
            false => Ok(()),
        }
    }

    /// Before the first link opens: guards see two links from one address as soon as it does.
    pub(in crate::app) async fn begin(&self, predecessor: &Predecessor) {
        let HandoverTerms { creates, rest_ms, .. } = predecessor.offer;
        self.beside_predecessor.store(true, Ordering::Relaxed);
        let share = GuardShare::New(creates.min(limits::GUARD_CREATES_BURST));
        share_guards(&self.parts.stacks, Some(share));
        if rest_ms > 0 {
            tracing::info!("the guards have made many circuits: waiting before more are asked for");
            let rest_ms = rest_ms.min(limits::HANDOVER_REST_MS_MAX);
            tokio::time::sleep(Duration::from_millis(rest_ms)).await;
        }
    }

    /// Wait until every instance has an introduction point, as far as one descriptor holds them, or
    /// long enough; then have the old process let go, and take the state directory.
    ///
    /// # Errors
    /// When the old process still holds it.
    pub(in crate::app) async fn take_over(
        &self,
        predecessor: Predecessor,
    ) -> Result<Successor, String> {
        let Parts { roster, .. } = &self.parts;
        let enough = async {
            while !roster.all().iter().all(|one| one.service.has_essential_points()) {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        let longest = slowly(roster, limits::HANDOVER_POINTS_SECONDS_MAX);
        if tokio::time::timeout(longest, enough).await.is_err() {
            tracing::warn!(
                "not every instance has an introduction point yet; taking over all the same"
            );
        }
        let mut successor =
            predecessor.wake().map_err(|error| format!("cannot take over: {error}"))?;
        if let Err(error) = successor.take().await {
            // If it has died, the directory is free, and everything is ours.
            tracing::warn!("the process that runs lets go of nothing: {error}");
        }
        self.state_dir.lock_soon().await.map_err(|error| format!("cannot take over: {error}"))?;
        Ok(successor)
    }

    /// Tell the old process to go once our descriptors are published, and see its end. Comes back
    /// only with an error.
    pub(in crate::app) async fn settle(
        &self,
        mut successor: Successor,
        progress: &watch::Sender<Progress>,
    ) -> String {
        let Parts { roster, stacks, changing, .. } = &self.parts;
        let longest = slowly(roster, limits::HANDOVER_PUBLISH_SECONDS_MAX);
        let (mut now, may_stand_by) = (progress.subscribe(), successor.offer.stands_by);
        let ready = now.wait_for(|now| now.ready || may_stand_by && now.stands_by);
        if tokio::time::timeout(longest, ready).await.is_err() {
            let seconds = longest.as_secs();
            return format!("nothing was published within {seconds} s: the old process goes on");
        }
        // Uploads that wait take their turn before clients: those go to the old process meanwhile.
        let behind = async {
            while is_behind(stacks) {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        let longest = Duration::from_secs(limits::HANDOVER_UPLOADS_SECONDS_MAX);
        let _ = tokio::time::timeout(longest, behind).await;
        let told = successor.published().await;
        progress.send_modify(|progress| progress.takes_over = false);
        match told {
            Ok(()) => {
                tracing::info!("took over: the old process ends soon");
                // Until then clients that hold its descriptor come to it.
                successor.drains().await;
                share_guards(stacks, Some(GuardShare::Serving));
                successor.ended().await;
            }
            // It has ended already.
            Err(error) => tracing::warn!("the old process is gone: {error}"),
        }
        self.beside_predecessor.store(false, Ordering::Relaxed);
        share_no_more(stacks, changing).await;
        tracing::info!("the old process has ended");
        std::future::pending().await
    }
}

/// Say whether another process publishes in our place.
fn set_handed_over(roster: &Roster, handed_over: bool) {
    for one in roster.all().iter().filter(|one| one.order() == Order::Serve) {
        let right = &one.service.publish_right;
        match handed_over {
            true => right.withhold(Reason::HandedOver),
            false => right.give_back(Reason::HandedOver),
        }
    }
}

/// Whether a service waits for its cluster, or was never found by clients.
fn stands_by(roster: &Roster) -> bool {
    let served = roster.served();
    let waits = |one: &Arc<ServiceShared>| {
        let now = one.publisher.borrow();
        now.stands_by || !now.is_up
    };
    served.is_empty() || served.iter().any(waits)
}

/// Whether a service is about to be replaced by another form of itself.
fn is_changing(roster: &Roster) -> bool {
    let serving = roster.all().iter().filter(|one| one.order() == Order::Serve).count();
    serving > roster.served().len()
}

/// What the old process and the new one may take of what is left of a guard's allowance, with the
/// reserve left alone, and how long it takes until that is there, in milliseconds.
fn shares(left: u64) -> (u64, u64, u64) {
    let per_pause = limits::GUARD_CREATES_PER_SECOND * limits::SHARE_PAUSE_MS_OLD - 1_000;
    let lacks = limits::GUARD_CREATES_RESERVE.saturating_sub(left);
    let rest_ms = lacks * 1_000 * limits::SHARE_PAUSE_MS_OLD / per_pause;
    let free = left.saturating_sub(limits::GUARD_CREATES_RESERVE);
    // The new one has points and uploads to build for; the old one has clients.
    (free / 3, free - free / 3, rest_ms)
}

/// The stacks that are up.
fn up(stacks: &Stacks) -> impl Iterator<Item = Arc<TorStack>> {
    (0..stacks.count()).filter_map(|number| stacks.get(number))
}

/// Take no more than this share of what guards allow from now on; or, with `None`, whatever is
/// needed.
fn share_guards(stacks: &Stacks, share: Option<GuardShare>) {
    // Held until all stacks know: a stack that comes up meanwhile gets the newest.
    let mut in_force = stacks.share_in_force();
    *in_force = share;
    up(stacks).for_each(|stack| stack.share_guards(share));
}

/// The other process has ended: once its links are gone, take as many circuits of guards as are
/// needed, unless yet another process has come.
async fn share_no_more(stacks: &Stacks, changing: &Changing) {
    tokio::time::sleep(Duration::from_millis(limits::SHARE_AFTER_MS)).await;
    if !changing.handing_over.load(Ordering::Relaxed) {
        share_guards(stacks, None);
    }
}

/// `seconds`, or longer if the circuits of all points and uploads take longer at the slow rate.
fn slowly(roster: &Roster, seconds: u64) -> Duration {
    let asks = |one: &Arc<ServiceShared>| {
        let points = one.service.settings.intro_points_per_instance;
        one.service.seats().len() as u64 * u64::from(points) + limits::HSDIRS_OF_A_SERVICE
    };
    let asks: u64 = roster.all().iter().map(asks).sum();
    let seconds = seconds + asks * limits::SHARE_PAUSE_MS_NEW / 1_000;
    Duration::from_secs(seconds.min(limits::HANDOVER_SLOW_SECONDS_MAX))
}

/// Whether points or uploads wait for their turn to ask for a circuit.
fn is_behind(stacks: &Stacks) -> bool {
    up(stacks).any(|stack| stack.is_behind())
}

/// Circuits that the guards of each stack would still make at once.
fn creates_left(stacks: &Stacks) -> u64 {
    let left = up(stacks).map(|stack| stack.creates_left()).min();
    left.unwrap_or(limits::GUARD_CREATES_BURST)
}

#[cfg(test)]
mod tests {
    use super::{is_changing, shares};
    use crate::app::order::Order;
    use crate::app::roster::tests::{roster, service};
    use crate::limits;
    use crate::onion::right::Reason;

    #[test]
    fn a_service_changes_until_its_older_form_is_told_to_go() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let roster = roster(directory.path());
        let [old, other, new] = [("a", "old"), ("b", "other"), ("a", "new")]
            .map(|(key, name)| service(&roster, key, name));
        roster.add(vec![std::sync::Arc::clone(&old), other]);
        assert!(!is_changing(&roster));
        roster.add(vec![new]);
        assert!(is_changing(&roster));
        old.service.publish_right.withhold(Reason::Replaced);
        old.tell(Order::HandedOver);
        assert!(!is_changing(&roster));
    }

    #[test]
    fn the_reserve_is_left_alone_and_waited_for_where_it_is_gone() {
        let most = limits::GUARD_CREATES_BURST;
        for left in 0..=most {
            let (old, new, rest_ms) = shares(left);
            assert!(old <= new && rest_ms <= limits::HANDOVER_REST_MS_MAX, "{left}");
            assert_eq!(old + new, left.saturating_sub(limits::GUARD_CREATES_RESERVE));
            assert_eq!(rest_ms == 0, left >= limits::GUARD_CREATES_RESERVE, "{left}");
        }
        assert!(shares(most).1 >= 28, "an instance or four, two periods: at once");
    }
}
