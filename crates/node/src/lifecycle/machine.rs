//! The state machine of a process's life cycle: start, changes, upgrade, key lock and drain.
//!
//! The machine does no I/O and reads no clock. [`super::Lifecycle`] holds it, and the files beside
//! this one perform its [steps and actions](super::steps). `docs/architecture.md` draws it.
//!
//! The state has three parts, which advance independently. For example, a process can be replaced
//! while it still loads its directory, and it can be commanded to end at any step of an upgrade.
//!
//! | part | says | advanced by |
//! |---|---|---|
//! | [`StartStep`] | how far this process has started, or taken over | `start_step_ended` |
//! | [`HandOverStage`] | how far it has handed over to a new process | `offer`, `hand_over` |
//! | [`DrainStep`] | how far it has ended | `drain_step_ended` |

use crate::change_lock::ChangeError;
use crate::run_command::{ChangeKind, RunCommand};

use super::steps::{
    DrainAction, DrainFacts, DrainStep, HandOverAction, HandOverEvent, HandOverStage, OfferFacts,
    OfferRefusal, StartAction, StartStep, StepOutcome,
};

/// The state of one process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LifecycleMachine {
    start: StartStep,
    /// `None` after an ordinary start.
    old_process: Option<OldProcessState>,
    hand_over: HandOverStage,
    /// Whether the new process uses all of this process's links to guards.
    shares_links: bool,
    /// Whether the new process has asked this one to keep its moving streams, and nothing has told
    /// this one to end since.
    is_asked_to_keep_streams: bool,
    /// How often the keys had been locked when they were last exported for a new process.
    key_locks_at_export: Option<u64>,
    /// The command that all threads follow. It never returns to an earlier stage.
    command: RunCommand,
    drain: DrainStep,
}

/// The new process's knowledge of the old process of an upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct OldProcessState {
    has_exited: bool,
}

// ---------- the start, and the take-over from an old process ----------

impl LifecycleMachine {
    /// Returns the machine of an ordinary start, which has locked the state directory.
    pub(crate) fn new() -> LifecycleMachine {
        LifecycleMachine {
            start: StartStep::Cores,
            old_process: None,
            hand_over: HandOverStage::None,
            shares_links: false,
            is_asked_to_keep_streams: false,
            key_locks_at_export: None,
            command: RunCommand::Serve,
            drain: DrainStep::NotBegun,
        }
    }

    /// Returns the machine of a new process that has got an old process's offer.
    pub(crate) fn taking_over() -> LifecycleMachine {
        let old_process = Some(OldProcessState { has_exited: false });
        LifecycleMachine { old_process, ..LifecycleMachine::new() }
    }

    pub(crate) fn start_step(&self) -> StartStep {
        self.start
    }

    /// Advances the start. The end of a step that is no longer due is ignored.
    pub(crate) fn start_step_ended(
        &mut self,
        step: StartStep,
        outcome: StepOutcome,
    ) -> &'static [StartAction] {
        use StartAction::{DeferPoints, GiveUp, TakeAbandonedPoints, TakeOver, UseStateDir, Warn};
        use StartStep as Step;
        use StepOutcome::{Done, Failed};

        if step != self.start {
            return &[];
        }
        let Some(OldProcessState { has_exited }) = self.old_process else {
            self.start = if step == Step::Cores { Step::Directory } else { Step::Finished };
            return &[];
        };
        let (next, actions): (_, &'static [StartAction]) = match (step, outcome) {
            (Step::Cores, Done) => (Step::Links, &[]),
            (Step::Links, Done) => (Step::Directory, &[]),
            // The links have ended with the old process, so this process opens its own.
            (Step::Links, Failed) if has_exited => (Step::Directory, &[]),
            (Step::Directory, Done) => (Step::FirstPoint, &[]),
            (Step::FirstPoint, Done) => (Step::Points, &[]),
            (Step::Points, Done) => (Step::AskForStateDir, &[]),
            (Step::Points, Failed) => (Step::AskForStateDir, &[Warn]),
            (Step::AskForStateDir, Done) => (Step::LockStateDir, &[]),
            // If the old process has died, the directory is free.
            (Step::AskForStateDir, Failed) => (Step::LockStateDir, &[Warn]),
            (Step::LockStateDir, Done) if has_exited => (Step::Publish, &[UseStateDir]),
            (Step::LockStateDir, Done) => (Step::Publish, &[DeferPoints, UseStateDir]),
            (Step::Publish, Done) => (self.step_after_publish(), &[]),
            (Step::TakeSockets, _) => (Step::Notify, &[]),
            (Step::Notify, Done) => (Step::AwaitOldDrain, &[TakeOver]),
            (Step::Notify, Failed) => (Step::AwaitOldExit, &[TakeAbandonedPoints, TakeOver, Warn]),
            (Step::AwaitOldDrain, _) => (Step::AwaitOldExit, &[]),
            (Step::AwaitOldExit, _) => (Step::Finished, &[]),
            (Step::Abandoned | Step::Finished, _) => (step, &[]),
            (_, Failed) => (step, &[GiveUp]),
        };
        self.start = next;
        self.skip_waits_without_old_process();
        actions
    }

    /// Records that the old process has exited. If that is early, this process waits for nothing
    /// more, and continues as after a crash.
    pub(crate) fn old_process_exited(&mut self) {
        if let Some(old_process) = &mut self.old_process {
            old_process.has_exited = true;
        }
        self.skip_waits_without_old_process();
    }

    /// Skips the waits for points and for publication if the old process has exited. Their purpose
    /// is to keep the old process in service until this process is ready.
    fn skip_waits_without_old_process(&mut self) {
        if self.has_old_process_exited() {
            self.start = match self.start {
                StartStep::FirstPoint | StartStep::Points => StartStep::AskForStateDir,
                StartStep::Publish => self.step_after_publish(),
                other => other,
            };
        }
    }

    fn step_after_publish(&self) -> StartStep {
        if self.is_serving() { StartStep::TakeSockets } else { StartStep::Abandoned }
    }

    /// Whether this process gives up the upgrade when a shared link to a guard has closed. An old
    /// process that still runs dials that guard again, so a link from here would be a second one.
    pub(crate) fn gives_up_without_guard_link(&self) -> bool {
        self.is_taking_over() && !self.has_old_process_exited()
    }

    /// Whether this process was started as the new process of an upgrade.
    pub(crate) fn is_successor(&self) -> bool {
        self.old_process.is_some()
    }

    /// Whether the old process would continue if this process failed now.
    pub(crate) fn is_taking_over(&self) -> bool {
        self.is_successor() && self.start <= StartStep::Notify
    }

    /// Whether this process is the new process of an upgrade that is not finished.
    pub(crate) fn is_beside_old_process(&self) -> bool {
        self.is_successor() && self.start < StartStep::Finished
    }

    /// Whether this process has replaced an old process that still drains. The old process's
    /// streams use this process's links, and would be cut if this process ended.
    pub(crate) fn carries_old_streams(&self) -> bool {
        self.is_beside_old_process() && !self.is_taking_over()
    }

    pub(crate) fn has_old_process_exited(&self) -> bool {
        self.old_process.is_some_and(|old_process| old_process.has_exited)
    }

    /// Whether the services' publishers may start. They need the Tor directory, and the revision
    /// counters in the state directory.
    pub(crate) fn may_start_publishers(&self) -> bool {
        self.start >= StartStep::Publish
    }

    pub(crate) fn owns_state_dir(&self) -> bool {
        (!self.is_successor() || self.start > StartStep::LockStateDir) && !self.has_released()
    }
}

// ---------- changes, and the key lock ----------

impl LifecycleMachine {
    /// Decides whether a change may run now.
    pub(crate) fn admit(&self, change: ChangeKind) -> Result<(), ChangeError> {
        let last_command = match change {
            ChangeKind::Settings | ChangeKind::AddedServices => RunCommand::Serve,
            // A process in `ServeLast` still accepts clients, so it still revokes them.
            ChangeKind::Clients => RunCommand::ServeLast,
            ChangeKind::Removal | ChangeKind::KeyLock => RunCommand::Stop,
        };
        // The new process has its copy of the configuration, the services and the keys. It would
        // miss any change in the old process.
        let is_blocked = self.is_handing_over()
            || match change {
                // These changes are in files, so they are not lost if this process fails.
                ChangeKind::Settings | ChangeKind::Clients => false,
                // If this process fails, the old process continues with its own services and keys.
                ChangeKind::AddedServices | ChangeKind::Removal | ChangeKind::KeyLock => {
                    self.is_taking_over()
                }
            };
        if self.command > last_command {
            Err(ChangeError::Ending)
        } else if is_blocked {
            Err(ChangeError::HandingOver)
        } else {
            Ok(())
        }
    }

    /// Records that the open keys were exported for a new process, after `key_locks` locks.
    pub(crate) fn keys_exported(&mut self, key_locks: u64) {
        self.key_locks_at_export = Some(key_locks);
    }
}

// ---------- the hand-over to a new process ----------

impl LifecycleMachine {
    /// Decides whether a new process may take over. If it may, the hand-over has begun.
    pub(crate) fn offer(&mut self, facts: OfferFacts) -> Result<(), OfferRefusal> {
        if !self.is_serving() {
            return Err(OfferRefusal::Ending);
        }
        if facts.is_reloading {
            return Err(OfferRefusal::Reloading);
        }
        // The count is cleared, so that only this attempt is refused. The next attempt gets the
        // keys that are open then.
        if self.key_locks_at_export.take_if(|locks| *locks != facts.key_locks).is_some() {
            return Err(OfferRefusal::LockedSinceExport);
        }
        if facts.has_locked_keys {
            self.key_locks_at_export = None;
            return Err(OfferRefusal::KeysLocked);
        }
        if self.is_handing_over() {
            return Err(OfferRefusal::HandingOver);
        }
        // This comes last, so that an upgrade that is refused anyway cuts no stream.
        if self.is_beside_old_process() {
            return Err(OfferRefusal::OldProcessRuns);
        }
        self.key_locks_at_export = None;
        self.hand_over = HandOverStage::Offered;
        self.shares_links = facts.can_share_links;
        Ok(())
    }

    /// Advances the hand-over. An event that comes out of turn is ignored.
    pub(crate) fn hand_over(&mut self, event: HandOverEvent) -> &'static [HandOverAction] {
        use HandOverAction::{Resume, Retire, StopDialling, StopPublishing, UnlockStateDir};
        use HandOverStage::{Offered, Released, Replaced};

        match (self.hand_over, event) {
            (Offered, HandOverEvent::StateDirRequested) => {
                self.hand_over = Released;
                &[StopPublishing, UnlockStateDir]
            }
            (Offered | Released, HandOverEvent::Succeeded) => {
                self.hand_over = Replaced;
                self.raise(RunCommand::HandedOver);
                if self.shares_links { &[Retire, StopDialling] } else { &[Retire] }
            }
            (Offered | Released, HandOverEvent::Failed) => {
                self.hand_over = HandOverStage::None;
                self.shares_links = false;
                self.is_asked_to_keep_streams = false;
                &[Resume]
            }
            _ => &[],
        }
    }

    /// Records that this process has a link to a guard that the new process does not use.
    pub(crate) fn unshared_link_found(&mut self) {
        self.shares_links = false;
    }

    pub(crate) fn shares_links(&self) -> bool {
        self.shares_links
    }

    /// Records that the new process, which is about to take over, asks this one to keep its moving
    /// streams.
    pub(crate) fn ask_to_keep_streams(&mut self) {
        self.is_asked_to_keep_streams = self.has_released() && self.is_serving();
    }

    /// Records that the new process will pass no further command on, as when it is stopping. If it
    /// has taken over, this process drains as after SIGTERM.
    pub(crate) fn successor_finishes(&mut self) {
        self.is_asked_to_keep_streams = false;
        if self.is_replaced() {
            self.drain(false);
        }
    }

    /// Records that the new process has exited. If it had the links, every circuit has closed.
    pub(crate) fn successor_exited(&mut self) {
        self.successor_finishes();
        if self.is_replaced() && self.shares_links {
            self.stop();
        }
    }

    /// Whether streams that move bytes outlast `drain_s`. Without shared links they do not, since
    /// the new process has to ration its circuits for as long as this one runs.
    fn keeps_moving_streams(&self) -> bool {
        self.is_asked_to_keep_streams && self.shares_links
    }

    /// Whether a new process has taken over.
    pub(crate) fn is_replaced(&self) -> bool {
        self.hand_over == HandOverStage::Replaced
    }

    /// Whether a new process is taking over, or has done so.
    pub(crate) fn is_handing_over(&self) -> bool {
        self.hand_over != HandOverStage::None
    }

    /// Whether this process has left the state directory and the control port to a new process.
    pub(crate) fn has_released(&self) -> bool {
        self.hand_over >= HandOverStage::Released
    }
}

// ---------- the end ----------

impl LifecycleMachine {
    pub(crate) fn command(&self) -> RunCommand {
        self.command
    }

    /// Whether nothing has commanded this process to end.
    pub(crate) fn is_serving(&self) -> bool {
        self.command == RunCommand::Serve
    }

    /// Begins an orderly end. With `serves_new`, new clients are accepted during its first steps.
    pub(crate) fn drain(&mut self, serves_new: bool) {
        self.is_asked_to_keep_streams = false;
        // While this process is still taking over, the old process serves the new clients.
        if serves_new && self.command <= RunCommand::ServeLast && !self.is_taking_over() {
            self.raise(RunCommand::ServeLast);
        } else {
            self.raise(RunCommand::Drain);
        }
    }

    /// Ends the process now, without a drain.
    pub(crate) fn stop(&mut self) {
        self.raise(RunCommand::Stop);
    }

    pub(crate) fn drain_step(&self) -> DrainStep {
        self.drain
    }

    /// Whether the command has moved past the current step of the drain, which then ends at once.
    pub(crate) fn is_drain_step_overtaken(&self) -> bool {
        match self.drain {
            DrainStep::NotBegun => self.command >= RunCommand::ServeLast,
            DrainStep::Successor | DrainStep::OpenStreams => self.command >= RunCommand::HandedOver,
            DrainStep::OldDescriptors => self.command >= RunCommand::Drain,
            DrainStep::MovingStreams => !self.keeps_moving_streams(),
            _ => false,
        }
    }

    /// Advances the drain, after its current step has finished, timed out or been overtaken.
    pub(crate) fn drain_step_ended(&mut self, facts: DrainFacts) -> &'static [DrainAction] {
        use DrainAction::{CloseListeners, DropIntroductions, MarkOpenStreams, ReportHandedOver};
        use DrainStep as Step;
        use RunCommand::{Drain, HandedOver, ServeLast};

        let keeps_streams = self.keeps_moving_streams();
        let (next, command, actions): (_, _, &'static [DrainAction]) =
            match (self.drain, self.command) {
                (Step::NotBegun, ServeLast) if facts.other_nodes_serve => {
                    (Step::Successor, ServeLast, &[])
                }
                // New clients go to the other nodes, so no stream begins that the end would cut.
                (Step::Successor, ServeLast) => (Step::OpenStreams, Drain, &[MarkOpenStreams]),
                (Step::NotBegun | Step::Successor, command) => {
                    (Step::OpenStreams, command, &[MarkOpenStreams])
                }
                (Step::OpenStreams, HandedOver) => {
                    (Step::OldDescriptors, HandedOver, &[CloseListeners, ReportHandedOver])
                }
                // A node closes its introduction points, so that clients use the other nodes.
                (Step::OpenStreams, ServeLast) if facts.is_node => {
                    (Step::LastClients, Drain, &[CloseListeners])
                }
                (Step::OpenStreams, ServeLast) => {
                    (Step::LastClients, ServeLast, &[CloseListeners, DropIntroductions])
                }
                (Step::OpenStreams, _) => (Step::Clients, Drain, &[CloseListeners]),
                (Step::OldDescriptors, _) if keeps_streams => (Step::MovingStreams, Drain, &[]),
                (Step::MovingStreams, _) if keeps_streams => (Step::Flush, Drain, &[]),
                (Step::OldDescriptors | Step::MovingStreams, _) => (Step::Clients, Drain, &[]),
                (Step::LastClients | Step::Clients, _) => (Step::Flush, Drain, &[]),
                (Step::Flush | Step::Finished, _) => (Step::Finished, Drain, &[]),
            };
        self.drain = next;
        self.raise(command);
        actions
    }

    fn raise(&mut self, command: RunCommand) {
        self.command = self.command.max(command);
    }
}

#[cfg(test)]
mod tests;
