//! External instances, which serve a service from outside this process. There are three kinds: a C
//! tor daemon that this process manages, a remote instance whose descriptor this process fetches,
//! and another node of the cluster. Their introduction points go into the same descriptor as those
//! of the in-process instances.
//!
//! | state | meaning |
//! |---|---|
//! | starting | the instance has had no points yet |
//! | serving | it has points |
//! | draining | it was told to stop taking new clients |
//! | failed | it has no points left, or only stale ones; with new points it serves again |
//!
//! The crate `node` reports the points of daemons and nodes, and [`self::remote`] those of
//! remote instances. Both run on the control core and write to the service's [instance
//! table](crate::instance_table), which then wakes the publisher. The status report also reads that
//! table.

pub mod foreign;
pub(crate) mod managed;
pub mod remote;

#[cfg(test)]
mod tests;
