//! The Tor stacks of the process, and their share of the circuits that guards allow.
//!
//! The control core makes the first stack; each further one is made by the data core of its number.
//! A data core whose stack another core makes waits for it here, and sees here when it is replaced.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rustbalance_config::CircuitEngine;
use rustbalance_tor::{ArtiSettings, GuardPlan, GuardShare, TorStack};
use tokio::sync::watch;

/// One slot for each Tor stack.
pub struct Stacks {
    plan: GuardPlan,
    /// By number, once they are up.
    slots: Vec<watch::Sender<Option<Arc<TorStack>>>>,
    /// This process's share of the guards' allowance, during an upgrade.
    share: Mutex<Option<GuardShare>>,
    /// What carries clients' circuits on them.
    pub circuits: CircuitEngine,
}

impl Stacks {
    /// None is up yet.
    pub fn new(plan: GuardPlan, arti: &ArtiSettings) -> Stacks {
        let is_native = arti.has_native_circuits();
        let circuits = if is_native { CircuitEngine::Native } else { CircuitEngine::Arti };
        let slots = (0..plan.stacks()).map(|_| watch::channel(None).0).collect();
        Stacks { plan, slots, share: Mutex::default(), circuits }
    }

    /// Which stack has which guards.
    pub fn plan(&self) -> GuardPlan {
        self.plan
    }

    /// How many there are.
    pub fn count(&self) -> u16 {
        u16::try_from(self.slots.len()).unwrap_or(u16::MAX)
    }

    /// The number of the stack that a data core uses.
    pub fn of_core(&self, core: u16) -> u16 {
        core % self.count().max(1)
    }

    /// A stack that is up.
    pub fn get(&self, number: u16) -> Option<Arc<TorStack>> {
        self.slots.get(usize::from(number))?.borrow().clone()
    }

    /// A stack, once it is up.
    pub async fn wait_for(&self, number: u16) -> Arc<TorStack> {
        let Some(slot) = self.slots.get(usize::from(number)) else {
            return std::future::pending().await;
        };
        let mut slot = slot.subscribe();
        loop {
            if let Some(stack) = slot.borrow_and_update().as_ref() {
                return Arc::clone(stack);
            }
            // Cannot fail: `self` holds the sender.
            let _ = slot.changed().await;
        }
    }

    /// Wait until this is no longer the stack of that number.
    pub async fn replaced(&self, number: u16, stack: &Arc<TorStack>) {
        let Some(slot) = self.slots.get(usize::from(number)) else { return };
        let is_another =
            |now: &Option<Arc<TorStack>>| !now.as_ref().is_some_and(|now| Arc::ptr_eq(now, stack));
        // Cannot fail: `self` holds the sender.
        let _ = slot.subscribe().wait_for(is_another).await;
    }

    /// A stack has come up.
    pub fn enter(&self, number: u16, stack: &Arc<TorStack>) {
        let Some(slot) = self.slots.get(usize::from(number)) else { return };
        slot.send_replace(Some(Arc::clone(stack)));
        // The share may have changed meanwhile; the lock is held so that it does not change again.
        let share = self.share_in_force();
        stack.share_guards(*share);
    }

    /// A stack has ended: its users drop it when they see this.
    pub fn leave(&self, number: u16) {
        if let Some(slot) = self.slots.get(usize::from(number)) {
            slot.send_replace(None);
        }
    }

    /// This process's share of the guards' allowance, during an upgrade.
    pub fn share(&self) -> Option<GuardShare> {
        *self.share_in_force()
    }

    /// As [`Self::share`]. The caller that changes it holds the lock until every stack knows: a
    /// stack that comes up meanwhile gets the newest.
    pub fn share_in_force(&self) -> MutexGuard<'_, Option<GuardShare>> {
        self.share.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a guard refuses circuits that a data core asks for.
    pub(crate) fn is_refused_circuits(&self, core: u16) -> bool {
        self.get(self.of_core(core)).is_some_and(|stack| stack.is_refused_circuits())
    }
}
