//! The host machine: its CPUs, the pinning of threads, the kernel's settings, and checks of them.
//!
//! | module | job |
//! |---|---|
//! | [`topology`], [`cpus`], [`sizing`] | decide how many instances to start, and on which CPUs |
//! | [`tune`] | compares the kernel's settings with `tuning/*.toml`, and changes them |
//! | [`doctor`] | finds problems that would affect a service on this machine |

pub mod compat;
pub mod cpus;
pub mod doctor;
pub mod limits;
pub mod sizing;
pub mod topology;
pub mod tune;
