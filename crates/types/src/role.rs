//! The role of an in-process instance: whether its introduction points are open, and whether the
//! service's descriptors list them. The usual cycle of roles is:
//!
//! | from | to | when |
//! |---|---|---|
//! | `Standby` | `Published` | its points are put into the descriptors |
//! | `Published` | `Replaced` | other instances are published instead |
//! | `Replaced` | `Closed` | descriptors without its points have been uploaded |
//! | `Closed` | `Standby` | it gets fresh points |
//!
//! In every role the instance serves the clients that other instances hand to it. If no other
//! instance has an introduction point, the points of a standby are published too.

/// Whether an instance's introduction points are open, and whether descriptors list them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// Its points are open, and the descriptors list them.
    #[default]
    Published,
    /// Its points are open, but no descriptor lists them.
    Standby,
    /// New descriptors omit its points, which stay open for clients that have an older descriptor.
    Replaced,
    /// Its points are closed.
    Closed,
}
