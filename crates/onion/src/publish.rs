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

// Re-exports: higher crates import these modules through `publish`.
pub use crate::descriptor::{self, period};
pub use crate::service::permit;
