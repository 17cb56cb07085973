//! The stages in which a local instance is taken out of service.

/// The stage of a local instance. Stages only go forward.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// It serves.
    #[default]
    Serves,
    /// The other instances take over its share of the introduction points.
    Drains,
    /// No published descriptor lists it any more: it closes its points. Its circuits go on until
    /// they end.
    Leaves,
    /// It is in no list any more; its circuits close.
    Gone,
}
