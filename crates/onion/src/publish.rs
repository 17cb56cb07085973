//! Publishing: merges the points of all instances into descriptors, and keeps them on the HSDirs.
//!
//! ```text
//!   points --spread--> descriptor (period, revision) --publisher: permit, fence--> hsdir
//!                                                                      hash_ring --^
//! ```

pub(crate) mod check_requests;
pub mod descriptor;
pub mod fence;
pub mod hash_ring;
pub mod hsdir;
pub mod notice;
pub mod period;
pub mod permit;
mod published;
pub mod publisher;
#[cfg(test)]
mod released;
pub mod revision;
pub(crate) mod spread;
