//! Instances that are not in this process: a C tor daemon that this process runs, a remote instance
//! whose descriptor this process fetches, or the instances of another node of the cluster. Their
//! introduction points go into the same descriptor.
//!
//! | state | meaning |
//! |---|---|
//! | starting | the instance has had no points yet |
//! | serving | it has points |
//! | draining | it was commanded to leave |
//! | failed | it has no points left, or only stale ones; with new points it serves again |
//!
//! `components` (daemons, cluster) and [`self::remote`] report the points, on the control core, to
//! the service's [table](crate::table), which wakes the publisher. The status also reads that
//! table.

pub mod foreign;
pub mod managed;
pub mod remote;

pub use crate::descriptor::point_text;
pub use crate::table::external_instance::{ExternalConfig, ExternalInstance, ExternalReport};

#[cfg(test)]
mod tests;
