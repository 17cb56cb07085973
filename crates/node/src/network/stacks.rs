//! Holds the Tor stacks of the process.
//!
//! The control core creates stack 0, and data core N creates stack N. A data core that uses another
//! core's stack waits for it here, and is notified here when that stack is replaced.
//!
//! Guards limit how fast one address may open circuits. While another process on this machine uses
//! the same guards, this module also holds this process's *share* of that limit.

use std::collections::BTreeMap;
use std::sync::Arc;

use rustbalance_config::CircuitEngine;
use rustbalance_runtime::CoreId;
use rustbalance_tor::stack::CircuitPool;
use rustbalance_tor::stack::ConsensusTimes;
use rustbalance_tor::{ArtiSettings, GuardPlan, GuardShare, TorStack};
use rustbalance_types::sync::Mutex;
use tokio::sync::watch;

/// One slot for each Tor stack.
pub(crate) struct Stacks {
    plan: GuardPlan,
    /// The stacks by number; `None` while a stack is not up.
    slots: Vec<watch::Sender<Option<Arc<TorStack>>>>,
    /// The value of [`Self::share`].
    share: Mutex<Option<GuardShare>>,
    /// The circuit pool of each data core that owns a stack. Written by that core.
    owners_pools: Mutex<BTreeMap<u16, CircuitPool>>,
    /// The engine that carries clients' circuits.
    pub circuits: CircuitEngine,
    /// Whether small guards and vanguards get fewer clients.
    pub(crate) is_weighted: bool,
}

impl Stacks {
    /// Create empty slots for the stacks of `plan`.
    pub(crate) fn new(plan: GuardPlan, arti: &ArtiSettings) -> Stacks {
        let is_native = arti.has_native_circuits();
        let circuits = if is_native { CircuitEngine::Native } else { CircuitEngine::Arti };
        let slots = (0..plan.stacks()).map(|_| watch::channel(None).0).collect();
        Stacks {
            plan,
            slots,
            share: Mutex::default(),
            owners_pools: Mutex::default(),
            circuits,
            is_weighted: arti.has_weighted_relays(),
        }
    }

    /// The plan that assigns guards to stacks.
    pub(crate) fn plan(&self) -> GuardPlan {
        self.plan
    }

    /// The number of stacks.
    pub(crate) fn count(&self) -> u16 {
        u16::try_from(self.slots.len()).unwrap_or(u16::MAX)
    }

    /// The number of the stack that a data core uses.
    pub(crate) fn number_for_core(&self, core: u16) -> u16 {
        core % self.count().max(1)
    }

    /// Returns stack `number`, if it is up.
    pub(crate) fn get(&self, number: u16) -> Option<Arc<TorStack>> {
        self.slots.get(usize::from(number))?.borrow().clone()
    }

    /// Returns the times of the consensus, which all stacks share; `None` without one.
    pub(crate) fn consensus_times(&self) -> Option<ConsensusTimes> {
        self.get(0)?.consensus_times()
    }

    /// Returns the stacks that are up.
    pub(crate) fn running(&self) -> impl Iterator<Item = Arc<TorStack>> {
        (0..self.count()).filter_map(|number| self.get(number))
    }

    /// Wait until stack `number` is up, and return it.
    pub(crate) async fn wait_for(&self, number: u16) -> Arc<TorStack> {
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
    pub(crate) async fn wait_until_replaced(&self, number: u16, stack: &Arc<TorStack>) {
        let Some(slot) = self.slots.get(usize::from(number)) else { return };
        let is_another = |current: &Option<Arc<TorStack>>| {
            !current.as_ref().is_some_and(|current| Arc::ptr_eq(current, stack))
        };
        // Cannot fail: `self` holds the sender.
        let _ = slot.subscribe().wait_for(is_another).await;
    }

    /// Register a stack that has started, and apply the process's current share to it.
    pub(crate) fn register(&self, number: u16, stack: &Arc<TorStack>) {
        let Some(slot) = self.slots.get(usize::from(number)) else { return };
        slot.send_replace(Some(Arc::clone(stack)));
        // The share may have changed while the stack started. Hold the lock while applying it.
        let share = self.share.lock();
        stack.share_guards(*share);
    }

    /// Remove a stack that has ended. Its users drop it when they see the empty slot.
    pub(crate) fn unregister(&self, number: u16) {
        if let Some(slot) = self.slots.get(usize::from(number)) {
            slot.send_replace(None);
        }
    }

    /// This process's share of the new circuits that guards allow. It is set while two processes
    /// use the same guards.
    pub(crate) fn share(&self) -> Option<GuardShare> {
        *self.share.lock()
    }

    /// Limit every stack to this share; `None` lifts the limit.
    pub(crate) fn set_share(&self, share: Option<GuardShare>) {
        // The lock is held until every stack has the limit, so a stack that starts meanwhile gets
        // the new value.
        let mut in_force = self.share.lock();
        *in_force = share;
        self.running().for_each(|stack| stack.share_guards(share));
    }

    /// Returns why no guard of stack `number` builds circuits; `None` if one does, or if the stack
    /// is not up.
    pub(crate) fn guard_fault(&self, number: u16) -> Option<&'static str> {
        self.get(number)?.guard_fault()
    }

    /// Sets the circuit pool of data core `number`, which owns the stack of that number; `None`
    /// when that core ends.
    pub(crate) fn set_owners_pool(&self, number: u16, pool: Option<CircuitPool>) {
        let mut pools = self.owners_pools.lock();
        match pool {
            Some(pool) => pools.insert(number, pool),
            None => pools.remove(&number),
        };
    }

    /// While the first stack has no guard, returns a data core whose stack has one, and that
    /// core's circuit pool.
    pub(crate) fn spare_pool(&self) -> Option<(CoreId, CircuitPool)> {
        self.guard_fault(0)?;
        let pools = self.owners_pools.lock();
        let (number, pool) =
            pools.iter().find(|(number, _)| self.guard_fault(**number).is_none())?;
        Some((CoreId::data(*number), pool.clone()))
    }
}
