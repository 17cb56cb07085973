//! Holds the Tor stacks of the process. A *stack* is arti's link, guard and circuit managers with a
//! directory.
//!
//! The control core creates stack 0, and data core N creates stack N. A data core that uses another
//! core's stack waits for it here, and is notified here when that stack is replaced.
//!
//! Guards limit how fast one address may open circuits. During an upgrade two processes use the
//! same guards, so this module also holds this process's *share* of that limit.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rustbalance_config::CircuitEngine;
use rustbalance_runtime as runtime;
use rustbalance_tor::stack::CircuitPool;
use rustbalance_tor::{ArtiSettings, GuardPlan, GuardShare, TorStack};
use tokio::sync::watch;

use crate::limits;

/// One slot for each Tor stack.
pub struct Stacks {
    plan: GuardPlan,
    /// The stacks by number; `None` while a stack is not up.
    slots: Vec<watch::Sender<Option<Arc<TorStack>>>>,
    /// The value of [`Self::share`].
    share: Mutex<Option<GuardShare>>,
    /// Written by [`Self::keep_spare_pool`], and read by the publishers.
    spare_pool: watch::Sender<Option<CircuitPool>>,
    /// The engine that carries clients' circuits.
    pub circuits: CircuitEngine,
}

impl Stacks {
    /// Create empty slots for the stacks of `plan`.
    pub fn new(plan: GuardPlan, arti: &ArtiSettings) -> Stacks {
        let is_native = arti.has_native_circuits();
        let circuits = if is_native { CircuitEngine::Native } else { CircuitEngine::Arti };
        let slots = (0..plan.stacks()).map(|_| watch::channel(None).0).collect();
        Stacks {
            plan,
            slots,
            share: Mutex::default(),
            spare_pool: watch::Sender::new(None),
            circuits,
        }
    }

    /// The plan that assigns guards to stacks.
    pub fn plan(&self) -> GuardPlan {
        self.plan
    }

    /// The number of stacks.
    pub fn count(&self) -> u16 {
        u16::try_from(self.slots.len()).unwrap_or(u16::MAX)
    }

    /// The number of the stack that a data core uses.
    pub fn number_for_core(&self, core: u16) -> u16 {
        core % self.count().max(1)
    }

    /// Returns stack `number`, if it is up.
    pub fn get(&self, number: u16) -> Option<Arc<TorStack>> {
        self.slots.get(usize::from(number))?.borrow().clone()
    }

    /// Wait until stack `number` is up, and return it.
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

    /// Wait until `stack` is no longer stack `number`: it has ended, or was replaced.
    pub async fn wait_until_replaced(&self, number: u16, stack: &Arc<TorStack>) {
        let Some(slot) = self.slots.get(usize::from(number)) else { return };
        let is_another = |current: &Option<Arc<TorStack>>| {
            !current.as_ref().is_some_and(|current| Arc::ptr_eq(current, stack))
        };
        // Cannot fail: `self` holds the sender.
        let _ = slot.subscribe().wait_for(is_another).await;
    }

    /// Register a stack that has started, and apply the process's current share to it.
    pub fn register(&self, number: u16, stack: &Arc<TorStack>) {
        let Some(slot) = self.slots.get(usize::from(number)) else { return };
        slot.send_replace(Some(Arc::clone(stack)));
        // The share may have changed while the stack started. Hold the lock while applying it.
        let share = self.lock_share();
        stack.share_guards(*share);
    }

    /// Remove a stack that has ended. Its users drop it when they see the empty slot.
    pub fn unregister(&self, number: u16) {
        if let Some(slot) = self.slots.get(usize::from(number)) {
            slot.send_replace(None);
        }
    }

    /// This process's share of the new circuits that guards allow. It is set during an upgrade,
    /// when two processes use the same guards.
    pub fn share(&self) -> Option<GuardShare> {
        *self.lock_share()
    }

    /// Lock the value of [`Self::share`]. A caller that changes it holds the lock until it has
    /// updated every stack, so a stack that starts meanwhile gets the newest value.
    pub fn lock_share(&self) -> MutexGuard<'_, Option<GuardShare>> {
        self.share.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns why no guard of stack `number` builds circuits; `None` if one does, or if the stack
    /// is not up.
    pub fn guard_fault(&self, number: u16) -> Option<&'static str> {
        self.get(number)?.guard_fault()
    }

    /// Returns a receiver of the pool that [`Self::keep_spare_pool`] provides.
    pub fn spare_pool(&self) -> watch::Receiver<Option<CircuitPool>> {
        self.spare_pool.subscribe()
    }

    /// While the first stack has no guard and another stack has one, provides a circuit pool of
    /// that other stack, for uploads. Runs on the control core, for as long as the future is
    /// polled.
    pub async fn keep_spare_pool(&self) {
        let mut current: Option<Arc<TorStack>> = None;
        loop {
            let others = (1..self.count()).filter(|_| self.guard_fault(0).is_some());
            let mut running = others.filter_map(|number| self.get(number));
            let spare = running.find(|stack| stack.guard_fault().is_none());
            if spare.as_ref().map(Arc::as_ptr) != current.as_ref().map(Arc::as_ptr) {
                let pool = spare.as_ref().and_then(|stack| stack.circuit_pool().ok());
                self.spare_pool.send_replace(pool);
                current = spare;
            }
            runtime::sleep(Duration::from_millis(limits::HEALTH_POLL_MS)).await;
        }
    }
}
