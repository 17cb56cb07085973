//! Publishing: merges the points of all instances into descriptors, and keeps them on the HSDirs.
//!
//! The [`publisher`] spreads the points over the descriptors of each time period, and gives these a
//! [`revision`] counter. It uploads them ([`hsdir`]) while it has the [`permit`], and in a cluster
//! only after the [`fence`] has accepted their announcement.

pub mod fence;
pub mod hsdir;
pub mod notice;
mod published;
pub mod publisher;
#[cfg(test)]
mod released;
pub mod revision;

// Re-exports: higher crates import these modules through `publish`.
pub use crate::descriptor::{self, period};
pub use crate::service::permit;
