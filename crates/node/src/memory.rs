//! Keeps the process within its memory budget, `memory_max`. The control core runs
//! [`Memory::watch`], which checks the memory in use and takes these steps:
//!
//! * At 75 %, idle circuits (those without a stream) are closed, the least used first
//!   ([`eviction`]).
//! * At 80 %, and each time after circuits were closed, the cores *trim* one after another: each
//!   frees its spare buffers, and returns its allocator's cached memory to the kernel.
//! * At 90 %, stalled circuits (whose streams transfer nothing) are closed, and sockets read ahead
//!   less. If no idle circuit is left, new clients are refused.
//! * At 100 %, new clients are always refused. Whenever a trim was not enough, the circuits that
//!   hold the most memory are closed.
//!
//! arti's quota for queued data is the last resort. The percentages refer to the kernel's count of
//! the process's memory plus the buffers of its sockets, those of an embedding program included.
//! The memory of a running scrypt is left out: no closed circuit would return any of it.
//!
//! The same loop closes idle or stalled circuits on a core that nears its limit of circuits.

pub(crate) mod free;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use rustbalance_onion::Service;
use rustbalance_onion::service::eviction;
use rustbalance_proxy::buffers;
use rustbalance_runtime::socket_memory::SocketMemory;
use rustbalance_runtime::{memory, sleep, sleep_aligned};
use rustbalance_status::MemoryStatus;
use rustbalance_tor::QueueQuota;
use rustbalance_types::clock;
use rustbalance_types::overload::{self, Overload, Shortage};
use rustbalance_vault::scrypt_memory;

use crate::cores::Cores;
use crate::limits;
use crate::services::registry::ServiceRegistry;
use crate::traffic::listeners::Listeners;

/// The memory limit of the process, and a way to release cached memory.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MemoryBudget {
    /// The limit in bytes; `None` for no limit.
    pub max: Option<u64>,
    /// A function that releases the calling thread's allocator cache; see `Launch::trim`.
    pub trim: Option<fn()>,
}

/// The actions that one memory check has chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct MemoryAction {
    /// How short memory is: `Short` from 75 %, `Scarce` from 90 %, `Full` from 100 %.
    shortage: Option<Shortage>,
    /// Return cached memory.
    trim: bool,
    /// Close idle circuits.
    close_idle: bool,
    /// Close the circuits that hold the most memory.
    close_largest: bool,
}

/// The state that one memory check leaves for the next.
#[derive(Clone, Copy, Debug)]
struct BudgetState {
    /// The budget, in bytes.
    max: u64,
    /// The time of the last trim.
    last_trim: Option<Instant>,
    /// If the last check trimmed: the bytes in use before that trim.
    held_before_trim: Option<u64>,
    /// The pause before the next trim.
    pause: Duration,
    /// Whether the last check closed (evicted) circuits. The kernel gets their memory back only
    /// later.
    evicted: bool,
    /// Whether the last search for idle circuits found some.
    found_idle_circuits: bool,
    /// The resident bytes that the last check counted.
    resident: u64,
}

impl BudgetState {
    const PAUSE_MIN: Duration = Duration::from_secs(limits::MEMORY_TRIM_SECONDS);
    const PAUSE_MAX: Duration = Duration::from_secs(limits::MEMORY_TRIM_SECONDS_MAX);

    fn new(max: u64) -> BudgetState {
        BudgetState {
            max,
            last_trim: None,
            held_before_trim: None,
            pause: BudgetState::PAUSE_MIN,
            evicted: false,
            found_idle_circuits: false,
            resident: 0,
        }
    }

    /// Returns the resident bytes that count against the budget, while scrypt holds up to
    /// `scrypt_bytes` of them. scrypt fills its memory gradually, so the last count stays as long
    /// as it can be true.
    fn count_resident(&mut self, resident: u64, scrypt_bytes: u64) -> u64 {
        self.resident = self.resident.clamp(resident.saturating_sub(scrypt_bytes), resident);
        self.resident
    }

    /// Choose the actions for a process that uses `held` bytes. `refusing` says whether new clients
    /// are refused now.
    fn check(&mut self, now: Instant, held: u64, refusing: bool) -> MemoryAction {
        // While clients are refused, memory counts as scarce down to a lower percentage.
        let scarce_percent = if refusing {
            limits::MEMORY_ACCEPT_AGAIN_PERCENT
        } else {
            limits::MEMORY_REFUSE_PERCENT
        };
        let shortage = Shortage::of(held, self.max, scarce_percent);
        let full = shortage == Some(Shortage::Full);
        let evicted = std::mem::take(&mut self.evicted);
        let before = self.held_before_trim.take();
        if let Some(before) = before {
            let helped = before.saturating_sub(held) >= self.max / limits::MEMORY_TRIM_WORTH_ONE_OF;
            self.pause = if helped || evicted {
                BudgetState::PAUSE_MIN
            } else {
                (2 * self.pause).min(BudgetState::PAUSE_MAX)
            };
        }
        let is_above_trim_level = held / 100 >= self.max / 10_000 * limits::MEMORY_TRIM_PERCENT;
        // Circuits with streams close only after a trim, so trim often while memory is scarce.
        let pause =
            if shortage >= Some(Shortage::Scarce) { BudgetState::PAUSE_MIN } else { self.pause };
        let is_due = self.last_trim.is_none_or(|at| now >= at + pause);
        let trim = evicted || is_above_trim_level && (full || is_due);
        if trim {
            self.last_trim = Some(now);
            self.held_before_trim = Some(held);
        }
        // Unless memory is full, wait one check for the last eviction and trim to take effect.
        let close_idle = shortage.is_some() && (full || !evicted);
        // Close the largest circuits only if the last check trimmed, and memory is still scarce.
        let close_largest = shortage >= Some(Shortage::Scarce) && before.is_some();
        MemoryAction { shortage, trim, close_idle, close_largest }
    }

    /// Record that `closed` idle circuits were closed.
    fn note_evicted(&mut self, closed: u64) {
        self.evicted = closed > 0;
        self.found_idle_circuits = closed > 0;
    }

    /// Whether new clients must be refused. While no client is connected, none is refused, because
    /// waiting would free no memory.
    fn refuses(&self, shortage: Option<Shortage>, has_clients: bool) -> bool {
        match shortage {
            Some(Shortage::Full) => has_clients,
            Some(Shortage::Scarce) => has_clients && !self.found_idle_circuits,
            Some(Shortage::Short) | None => false,
        }
    }

    /// Returns the bytes in sockets from which on an estimate is not good enough: half of what
    /// would make memory short, beside `resident` bytes. So no action rests on an estimate.
    fn sockets_exact_from(&self, resident: u64) -> u64 {
        (self.max / 100 * limits::SHORT_PERCENT).saturating_sub(resident) / 2
    }

    /// The bytes by which `held` exceeds `percent` of the budget.
    fn bytes_above(&self, held: u64, percent: u64) -> u64 {
        held.saturating_sub(self.max / 100 * percent)
    }
}

/// Enforces the memory budget, and reports the process's memory use.
pub(crate) struct Memory {
    budget: MemoryBudget,
    /// Whether memory is short, as every core sees it.
    pub overload: Arc<Overload>,
    /// The last measurement of [`Self::watch`].
    sockets_bytes: AtomicU64,
}

impl Memory {
    /// Create the component. It does nothing until [`Self::watch`] runs.
    pub(crate) fn new(budget: MemoryBudget, overload: &Arc<Overload>) -> Memory {
        Memory { budget, overload: Arc::clone(overload), sockets_bytes: AtomicU64::new(0) }
    }

    /// Returns the kernel's memory in the process's sockets; 0 without a budget.
    pub(crate) fn sockets_bytes(&self) -> u64 {
        self.sockets_bytes.load(Ordering::Relaxed)
    }

    /// The memory in use, and the counts of refused clients and closed circuits.
    pub(crate) fn status(&self) -> MemoryStatus {
        use rustbalance_types::overload::ClosedFor::{Bytes, Idle, Unused};
        let closed = |reason| self.overload.closed_total(reason);
        let resident = memory::resident();
        let mut status = MemoryStatus::default();
        status.max_bytes = self.budget.max;
        status.held_bytes = resident.map(|resident| resident.held());
        status.own_bytes = resident.map(|resident| resident.own);
        status.shared_bytes = resident.map(|resident| resident.shared);
        status.files_bytes = resident.map(|resident| resident.files);
        status.refusing = self.overload.is_refusing();
        status.refused_total = self.overload.refused_total();
        status.circuits_closed_total = closed(Unused) + closed(Idle) + closed(Bytes);
        status.circuits_closed_unused_total = closed(Unused);
        status.circuits_closed_idle_total = closed(Idle);
        status.circuits_closed_bytes_total = closed(Bytes);
        status
    }

    /// Keep the process within its budget, and its cores within their limit of circuits, for as
    /// long as the future is polled.
    pub(crate) async fn watch(
        &self,
        registry: &ServiceRegistry,
        listeners: &Listeners,
        cores: &Cores,
        queues: &QueueQuota,
    ) {
        let mut state = self.budget.max.map(BudgetState::new);
        let mut sockets = SocketMemory::default();
        loop {
            let services: Vec<_> =
                registry.all().iter().map(|shared| Arc::clone(&shared.service)).collect();
            eviction::share_memory(&services, self.budget.max.unwrap_or(u64::MAX));
            let closed = eviction::make_room(&services);
            if closed > 0 {
                tracing::debug!(
                    "a core has many circuits: {closed} that serve no client are closed"
                );
            }
            // A scrypt may begin or end during the measurement.
            let scrypt_bytes = scrypt_memory::bytes_in_use();
            if let Some(state) = &mut state
                && let Some(resident) = memory::held_bytes()
            {
                let scrypt_bytes = scrypt_bytes.max(scrypt_memory::bytes_in_use());
                let resident = state.count_resident(resident, scrypt_bytes);
                let sockets_bytes = sockets.measure(state.sockets_exact_from(resident));
                self.sockets_bytes.store(sockets_bytes, Ordering::Relaxed);
                let held = resident + sockets_bytes;
                let is_overrun = state.bytes_above(held, limits::MEMORY_OVERRUN_PERCENT) > 0;
                // Adjust arti's quota to the number of circuits and streams. An overrun lowers the
                // quota.
                queues.follow(eviction::circuits_and_streams(&services), is_overrun);
                let has_clients = listeners.handoff.is_busy()
                    || services.iter().any(|service| service.table.open_circuits() > 0);
                self.enforce_budget(held, state, &services, has_clients, cores);
            }
            // A trim gets a whole pause to take effect before circuits with streams are closed.
            let pause = if overload::is_scarce() { sleep } else { sleep_aligned };
            pause(Duration::from_millis(limits::MEMORY_POLL_MS)).await;
        }
    }

    /// Choose and carry out the actions for a process that uses `held` bytes. `has_clients` says
    /// whether any client is connected.
    fn enforce_budget(
        &self,
        held: u64,
        state: &mut BudgetState,
        services: &[Arc<Service>],
        has_clients: bool,
        cores: &Cores,
    ) {
        let overload = &self.overload;
        let refusing = overload.is_refusing();
        let action = state.check(clock::now(), held, refusing);
        overload::set_scarce(action.shortage >= Some(Shortage::Scarce));
        let held_mb = held / 1_000_000;
        let max_mb = state.max / 1_000_000;
        if action.trim {
            tracing::debug!("{held_mb} MB of {max_mb} MB are held: cores give back what they keep");
            let trim = self.budget.trim;
            cores.group.trim(move || {
                buffers::drop_spare();
                if let Some(trim) = trim {
                    trim();
                }
            });
        }
        let mut evicted = 0;
        if let Some(shortage) = action.shortage.filter(|_| action.close_idle) {
            // Close idle circuits until the memory in use is down to this goal.
            let bytes = state.bytes_above(held, limits::SHORT_GOAL_PERCENT);
            evicted = eviction::evict_idle(services, shortage, bytes);
            state.note_evicted(evicted);
            if evicted > 0 {
                tracing::debug!(
                    "{held_mb} MB of {max_mb} MB are held: {evicted} circuits that serve no client \
                     are closed"
                );
            }
        }
        if let Some(shortage) = action.shortage.filter(|_| action.close_largest && evicted == 0) {
            // Close stalled circuits until clients can be accepted again. Close circuits that still
            // transfer data only until the process is within its budget.
            let bytes_above = |percent| state.bytes_above(held, percent);
            let bytes = (bytes_above(limits::MEMORY_ACCEPT_AGAIN_PERCENT), bytes_above(100));
            let closed = eviction::evict_holding(services, shortage, bytes);
            if closed > 0 {
                // The kernel gets the memory of these circuits back only later.
                state.evicted = true;
                tracing::warn!(
                    "{held_mb} MB of {max_mb} MB are held: {closed} circuits that hold the most \
                     are closed"
                );
            }
        }
        let refuse = state.refuses(action.shortage, has_clients);
        overload.set_refusing(refuse);
        match (refusing, refuse) {
            (false, true) => {
                tracing::warn!("{held_mb} MB of {max_mb} MB are held: new clients are refused");
            }
            (true, false) => {
                tracing::info!(
                    "{held_mb} MB of {max_mb} MB are held: new clients are served again"
                );
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use rustbalance_types::clock;
    use rustbalance_types::overload::Shortage::{Full, Scarce, Short};

    use super::{BudgetState, MemoryAction};

    const MAX: u64 = 1_000_000_000;

    /// A check with this percentage of the budget held.
    fn check(watch: &mut BudgetState, now: Instant, percent: u64, refusing: bool) -> MemoryAction {
        watch.check(now, MAX / 100 * percent, refusing)
    }

    #[test]
    fn idle_circuits_close_before_memory_is_given_back_and_both_before_clients_are_refused() {
        let at = |percent| check(&mut BudgetState::new(MAX), clock::now(), percent, false);
        let action = |shortage, trim, close_idle| MemoryAction {
            shortage,
            trim,
            close_idle,
            close_largest: false,
        };
        assert_eq!(at(74), action(None, false, false));
        assert_eq!(at(76), action(Some(Short), false, true));
        assert_eq!(at(81), action(Some(Short), true, true));
        assert_eq!(at(91), action(Some(Scarce), true, true));
        assert_eq!(at(101), action(Some(Full), true, true));
    }

    #[test]
    fn new_clients_are_refused_only_where_no_idle_circuit_is_left() {
        let (mut watch, now) = (BudgetState::new(MAX), clock::now());
        let after = |seconds| now + Duration::from_secs(seconds);
        assert!(check(&mut watch, now, 91, false).close_idle);
        watch.note_evicted(5);
        assert!(!watch.refuses(Some(Scarce), true));
        // The next check trims, and waits for the closed circuits' memory.
        let waits = check(&mut watch, after(1), 91, false);
        assert!(waits.trim && !waits.close_idle);
        assert!(!watch.refuses(waits.shortage, true));
        assert!(check(&mut watch, after(2), 91, false).close_idle);
        watch.note_evicted(0);
        assert!(watch.refuses(Some(Scarce), true) && !watch.refuses(Some(Scarce), false));
        assert!(!watch.refuses(Some(Short), true));
        watch.note_evicted(5);
        assert!(watch.refuses(Some(Full), true), "the budget holds in any case");
    }

    #[test]
    fn circuits_with_streams_close_only_where_giving_back_was_not_enough() {
        let (mut watch, now) = (BudgetState::new(MAX), clock::now());
        let full = |close_largest| MemoryAction {
            shortage: Some(Full),
            trim: true,
            close_idle: true,
            close_largest,
        };
        assert_eq!(check(&mut watch, now, 101, false), full(false));
        let after = |seconds| now + Duration::from_secs(seconds);
        assert_eq!(check(&mut watch, after(1), 101, true), full(true));
        assert_eq!(check(&mut watch, after(2), 102, true), full(true));
        assert!(!check(&mut watch, after(3), 80, true).close_largest);
        // The previous check gave nothing back.
        assert!(!check(&mut watch, after(4), 101, true).close_largest);
        assert!(check(&mut watch, after(5), 101, true).close_largest);
    }

    #[test]
    fn what_brings_nothing_is_done_ever_less_often() {
        let (mut watch, begun) = (BudgetState::new(MAX), clock::now());
        let trims =
            |watch: &mut BudgetState, from: u64, to: u64, held: fn(u64) -> u64| -> Vec<u64> {
                let at = |second| begun + Duration::from_secs(second);
                let does = |second: &u64| check(watch, at(*second), held(*second), false).trim;
                (from..to).filter(does).collect()
            };
        assert_eq!(trims(&mut watch, 0, 80, |_| 85), [0, 10, 30, 70]);
        let mut watch = BudgetState::new(MAX);
        let comes_back = |second| if second % 5 == 0 { 85 } else { 81 };
        assert_eq!(trims(&mut watch, 0, 20, comes_back), [0, 5, 10, 15]);
    }

    #[test]
    fn an_estimate_of_the_sockets_causes_no_action() {
        for resident in [0, MAX / 2, MAX / 100 * 74] {
            let mut watch = BudgetState::new(MAX);
            let held = resident + watch.sockets_exact_from(resident);
            let action = watch.check(clock::now(), held, false);
            assert_eq!((action.shortage, action.trim), (None, false));
        }
        assert_eq!(BudgetState::new(MAX).sockets_exact_from(MAX / 100 * 75), 0);
    }

    #[test]
    fn the_memory_of_scrypt_does_not_count_and_hides_no_other() {
        let mut watch = BudgetState::new(MAX);
        assert_eq!(watch.count_resident(40, 0), 40);
        assert_eq!(watch.count_resident(140, 256), 40, "scrypt has filled a part");
        assert_eq!(watch.count_resident(296, 256), 40);
        assert_eq!(watch.count_resident(316, 256), 60, "clients hold more");
        assert_eq!(watch.count_resident(30, 0), 30);
    }

    #[test]
    fn refusing_ends_well_below_where_it_began() {
        let at =
            |percent: u64| check(&mut BudgetState::new(MAX), clock::now(), percent, true).shortage;
        assert_eq!((at(86), at(84)), (Some(Scarce), Some(Short)));
    }
}
