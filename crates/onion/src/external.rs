//! Instances that are not in this process: a C tor daemon that this process runs, a remote instance
//! whose descriptor this process fetches, or those of another node of the cluster. Their
//! introduction points go into the same descriptor.
//!
//! ```text
//!              points                 none any more, or none that is fresh
//!   starting ----------> serving ----------------------------------------> failed
//!                          ^  |  told to leave                               |
//!                          |  '----------------> draining                    |
//!                          '-------------------------------------------------'
//! ```
//!
//! `components` (daemons, cluster) and [`self::remote`] report the points, on the control core, to
//! the service's [table](crate::table), which wakes the publisher; status reads.

pub mod foreign;
pub mod managed;
pub mod remote;

pub use crate::descriptor::point_text;
pub use crate::table::external_instance::{ExternalConfig, ExternalInstance, ExternalReport};

#[cfg(test)]
mod tests;
