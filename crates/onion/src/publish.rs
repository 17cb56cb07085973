//! Publishing: merges the points of all instances into descriptors, and keeps them on the HSDirs.
//!
//! ```text
//!   points --spread--> descriptor (period, revision) --publisher: permit, fence--> hsdir
//!                                                                      hash_ring --^
//! ```

pub mod fence;
pub mod hsdir;
pub mod notice;
mod published;
pub mod publisher;
#[cfg(test)]
mod released;
pub mod revision;

// The paths by which the crates above name these modules.
pub use crate::descriptor::{self, period};
pub use crate::service::permit;
