//! How a lock reaches the copies of the keys that another process has.

/// How much of the sealed keys a command removes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyRemoval {
    /// The open keys.
    Lock,
    /// Also the credentials of the time periods that are published.
    LockAll,
    /// Also the files.
    Wipe,
}

/// Another process that may have copies of this process's keys.
pub(crate) trait OtherKeyHolder: Send + Sync {
    /// Makes sure that the process keeps nothing that `removal` takes from the addresses `onions`.
    /// Returns whether that has succeeded. Blocks.
    fn give_up_keys(&self, onions: Vec<String>, removal: KeyRemoval) -> bool;
}
