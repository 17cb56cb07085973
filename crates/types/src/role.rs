//! The role of a local instance in its service's descriptors.
//!
//! ```text
//!                      others are published instead     descriptors without it are out
//!   standby --> published ------------------> replaced -------------------------> closed
//!      ^                                                                            |
//!      '---------------------------- it gets fresh points --------------------------'
//! ```
//!
//! In every role the instance serves the clients that other instances hand to it. A standby is
//! published too when no other instance has an introduction point.

/// Whether an instance's introduction points are up, and whether descriptors list them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// Published: its points are up, and in the descriptors.
    #[default]
    Named,
    /// Its points are up, and in no descriptor.
    Standby,
    /// Its points stay up for clients that have an older descriptor.
    Replaced,
    /// Its points are closed.
    Closed,
}
