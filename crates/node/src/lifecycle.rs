//! The life cycle of a process: start, changes, upgrade, key lock and drain. One state machine
//! decides all of them, and [`Lifecycle`] shares that machine between the threads.
//!
//! | module | job |
//! |---|---|
//! | [`machine`] | decides; has no I/O |
//! | [`steps`] | names the machine's steps, inputs and actions |
//! | [`context`] | holds the parts of the process on which the steps act |
//! | [`start`] | opens the state directory, makes the components, and performs a start's steps |
//! | [`reload`] | applies a changed configuration |
//! | [`wanted_services`] | decides with which keys a service runs after a start or a reload |
//! | [`upgrade`] | performs the steps of an upgrade, in the old and in the new process |
//! | [`passed_connections`] | sends the control port's connections to the new process |
//! | [`drain`] | performs the steps of an orderly end |
//!
//! The crates below this one do not see the machine. They follow its [`RunCommand`], and ask a
//! [`ChangeLock`] before they change anything.

pub(crate) mod context;
mod drain;
#[cfg_attr(not(any(feature = "admin", test)), expect(dead_code, reason = "there is no upgrade"))]
pub(crate) mod machine;
pub(crate) mod passed_connections;
pub(crate) mod reload;
pub(crate) mod start;
#[cfg_attr(not(any(feature = "admin", test)), expect(dead_code, reason = "there is no upgrade"))]
pub(crate) mod steps;
#[cfg(feature = "admin")]
pub(crate) mod upgrade;
#[cfg(not(feature = "admin"))]
#[path = "lifecycle/no_upgrade.rs"]
pub(crate) mod upgrade;
pub(crate) mod wanted_services;

use std::sync::Arc;

use crate::change_lock::ChangeLock;
use crate::run_command::RunCommand;
use rustbalance_admin::{AdminError, AdminErrorKind};
use rustbalance_link::CoreGroup;
use tokio::sync::watch;

use self::machine::LifecycleMachine;
use self::steps::DrainStep;

/// A handle to the process's one [`LifecycleMachine`]. Any thread may use it.
#[derive(Clone)]
pub(crate) struct Lifecycle {
    machine: watch::Sender<LifecycleMachine>,
    /// This field and the next are copies of the machine's values, for the components to watch.
    /// Only [`Lifecycle::update`] writes them.
    command: watch::Sender<RunCommand>,
    owns_state_dir: watch::Sender<bool>,
    /// The process's cores. Their links fall silent before any thread learns of the end.
    group: Arc<CoreGroup>,
}

impl Lifecycle {
    pub(crate) fn new(machine: LifecycleMachine) -> Lifecycle {
        Lifecycle {
            command: watch::Sender::new(machine.command()),
            owns_state_dir: watch::Sender::new(machine.owns_state_dir()),
            machine: watch::Sender::new(machine),
            group: CoreGroup::new(),
        }
    }

    /// Returns the group that the process's cores have to enter.
    pub(crate) fn group(&self) -> Arc<CoreGroup> {
        Arc::clone(&self.group)
    }

    /// Returns a copy of the machine, to read its state.
    pub(crate) fn state(&self) -> LifecycleMachine {
        *self.machine.borrow()
    }

    /// Applies an event to the machine, and wakes the tasks that wait for its state. The caller
    /// performs the actions that `event` returns.
    pub(crate) fn update<T>(&self, event: impl FnOnce(&mut LifecycleMachine) -> T) -> T {
        let mut output = None;
        self.machine.send_modify(|machine| {
            output = Some(event(machine));
            let has_drained =
                matches!(machine.drain_step(), DrainStep::Flush | DrainStep::Finished);
            if has_drained || machine.command() == RunCommand::Stop {
                self.group.stop_sending();
            }
            send_if_changed(&self.command, machine.command());
            send_if_changed(&self.owns_state_dir, machine.owns_state_dir());
        });
        output.expect("`send_modify` calls its closure")
    }

    /// Waits until the machine's state meets the condition.
    pub(crate) async fn wait_until(&self, condition: impl Fn(&LifecycleMachine) -> bool) {
        // Cannot fail: `self` holds the sender.
        let _ = self.machine.subscribe().wait_for(condition).await;
    }

    /// Returns a receiver of the command that all threads follow.
    pub(crate) fn commands(&self) -> watch::Receiver<RunCommand> {
        self.command.subscribe()
    }

    /// Returns a receiver that says whether this process owns the state directory.
    pub(crate) fn state_dir_ownership(&self) -> watch::Receiver<bool> {
        self.owns_state_dir.subscribe()
    }

    /// Refuses a command while the other process of an upgrade is in charge, which would not learn
    /// of it.
    pub(crate) fn check_in_charge(&self) -> Result<(), AdminError> {
        if self.state().owns_state_dir() {
            return Ok(());
        }
        let text = "a new process is taking over; try again in a moment";
        Err(AdminError::new(AdminErrorKind::Busy, text))
    }

    /// Creates the lock for changes, which asks the machine about each change.
    pub(crate) fn new_change_lock(&self) -> ChangeLock {
        let machine = self.machine.subscribe();
        ChangeLock::new(move |change| machine.borrow().admit(change))
    }
}

fn send_if_changed<T: Copy + PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|current| std::mem::replace(current, value) != value);
}
