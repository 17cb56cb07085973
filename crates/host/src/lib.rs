//! Inspects and tunes the machine that RustBalance runs on: plans the pinning of threads to CPUs,
//! changes kernel settings, and checks for problems. An instance runs on one thread, or in a C tor
//! daemon.
//!
//! | module | job |
//! |---|---|
//! | [`topology`], [`cpus`], [`sizing`] | decide how many instances to start, and on which CPUs |
//! | [`tune`] | compares the kernel's settings with `tuning/*.toml`, and changes them |
//! | [`doctor`] | finds problems that would affect a service on this machine |

pub mod cpus;
pub mod doctor;
pub mod limits;
pub mod sizing;
mod topology;
pub mod tune;
