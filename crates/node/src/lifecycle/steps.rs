//! The steps, inputs and actions of the life cycle's [state machine](super::machine).
//!
//! A *step* takes time. The machine says which step is due, and the code that performs the step
//! reports its end. An *action* takes no time: the machine returns it, and the caller performs it
//! at once.

/// The steps of a start, in order. An ordinary start has only `Cores`, `Directory` and `Finished`.
/// The other steps belong to the new process of an upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum StartStep {
    /// Wait until the data cores run.
    Cores,
    /// Begin to use the old process's links, or ration circuits if the links are not shared.
    Links,
    /// Load the Tor directory.
    Directory,
    /// Wait for a guard and the first introduction point, which show that this process can serve.
    FirstPoint,
    /// Wait for the other points. Each late point would cause another round of uploads.
    Points,
    /// Ask the old process to stop publishing, and to unlock the state directory.
    AskForStateDir,
    /// Lock the state directory.
    LockStateDir,
    /// Wait until the descriptors are published.
    Publish,
    /// This process was commanded to end before it took over. The start stays at this step, and the
    /// old process keeps its links and introduction points.
    Abandoned,
    /// Take the sockets of the shared links.
    TakeSockets,
    /// Notify the old process that the descriptors are published, so that it ends.
    Notify,
    /// Wait until the old process accepts no new client.
    AwaitOldDrain,
    /// Wait until the old process has exited.
    AwaitOldExit,
    /// The start is over.
    Finished,
}

/// How a step of the start has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StepOutcome {
    Done,
    /// The step has met an error, or has reached its time limit.
    Failed,
}

/// An action that follows a step of the start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StartAction {
    /// End this process with the step's error. The old process continues.
    GiveUp,
    /// Log the step's error, which does not stop the upgrade.
    Warn,
    /// Leave the introduction points to the old process, which needs them if this process fails.
    DeferPoints,
    /// Read the authorized clients from the state directory, and open the listeners.
    UseStateDir,
    /// Take the introduction points that the old process can no longer pass on.
    TakeAbandonedPoints,
    /// Take the introduction points over, and erase the files that no service uses.
    TakeOver,
}

/// How far this process has handed over to the new process of an upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum HandOverStage {
    /// No new process is taking over.
    None,
    /// A new process prepares to take over. This process still publishes.
    Offered,
    /// This process has stopped publishing, and has unlocked the state directory.
    Released,
    /// The new process has taken over, and this process ends.
    Replaced,
}

/// The state of the components at the moment when a new process asks to take over.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OfferFacts {
    /// Whether a reload is still replacing a service.
    pub(crate) is_reloading: bool,
    /// How often the operator has locked the keys.
    pub(crate) key_locks: u64,
    /// Whether the operator has locked the keys of a running service.
    pub(crate) has_locked_keys: bool,
    /// Whether the new process can use this process's links.
    pub(crate) can_share_links: bool,
}

/// Why a new process may not take over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OfferRefusal {
    Ending,
    Reloading,
    /// The old process of the previous upgrade still runs, and has to be ended first. No other
    /// reason stands against the offer.
    OldProcessRuns,
    /// The operator has locked the keys since the new process got its copy of them.
    LockedSinceExport,
    /// The new process would open keys that the operator has locked.
    KeysLocked,
    /// Another new process is taking over.
    HandingOver,
}

/// An event of the dialogue with a new process, after the offer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HandOverEvent {
    /// The new process asks for the state directory.
    StateDirRequested,
    /// The new process has published. This is also assumed if the new process has stopped
    /// answering, but keeps the lock of the state directory.
    Succeeded,
    /// The dialogue has broken off, and this process has the lock of the state directory.
    Failed,
}

/// An action of the old process in an upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HandOverAction {
    /// Withhold every service's publish permit, and leave the cluster to the new process.
    StopPublishing,
    UnlockStateDir,
    /// Drop the decrypted keys, since this process will not publish again.
    Retire,
    /// Open no further link to a guard: the new process has the shared links.
    StopDialling,
    /// Undo the offer and `StopPublishing`.
    Resume,
}

/// The steps of an orderly end, in order. A drain has one of `OldDescriptors` and `LastClients`, or
/// neither.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DrainStep {
    /// Wait for the command to end.
    NotBegun,
    /// On a node of a cluster: accept new clients until the HSDirs list another node.
    Successor,
    /// Accept new clients until the streams that were open at the command have ended.
    OpenStreams,
    /// After an upgrade: accept the clients that hold this process's descriptors, until the new
    /// process has every introduction point.
    OldDescriptors,
    /// After an upgrade in which the links have passed: accept no new client, and serve each stream
    /// for as long as it moves bytes. `Clients` follows only if the process is told to end.
    MovingStreams,
    /// After `OpenStreams`: accept no new client, and give the remaining clients a short time.
    LastClients,
    /// Accept no new client, and wait until the remaining clients have left.
    Clients,
    /// Wait until the C tor daemons have sent their last cells, and the controllers' connections
    /// have passed to a new process.
    Flush,
    /// The process may exit.
    Finished,
}

/// The state of the cluster at the end of a step of the drain.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DrainFacts {
    /// Whether this process is a node of a cluster.
    pub(crate) is_node: bool,
    /// Whether each service of this node has another node that serves every port.
    pub(crate) other_nodes_serve: bool,
}

/// An action that follows a step of the drain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DrainAction {
    /// Record which streams are open now, for [`DrainStep::OpenStreams`].
    MarkOpenStreams,
    CloseListeners,
    /// Report in `Progress` that a new process has replaced this one.
    ReportHandedOver,
    /// Keep the introduction points open, but answer no introduction. A C tor client repeats an
    /// unanswered introduction, and so reaches a restarted process. It would avoid a closed point
    /// for two minutes.
    DropIntroductions,
}
