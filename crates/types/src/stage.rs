//! The stages through which an in-process instance of a service is shut down.

/// How far the shutdown of an instance has come. An instance never returns to an earlier stage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// The instance serves normally.
    #[default]
    Serves,
    /// The other instances take over its share of the introduction points in the descriptors.
    Drains,
    /// No published descriptor lists its introduction points any more, so it closes them. Its
    /// client circuits go on until they end.
    Leaves,
    /// The service no longer has the instance; its remaining circuits close.
    Gone,
}
