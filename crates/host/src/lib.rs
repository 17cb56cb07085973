//! The machine: its CPUs and which thread runs on each, the kernel's settings, and checks of both.
//!
//! | module | job |
//! |---|---|
//! | [`topology`], [`cpus`], [`sizing`] | how many instances a start has, and on which CPUs |
//! | [`tune`] | compares the kernel's settings with `tuning/*.toml`, and changes them |
//! | [`doctor`] | finds what would go wrong on this machine |

pub mod compat;
pub mod cpus;
pub mod doctor;
pub mod limits;
pub mod sizing;
pub mod topology;
pub mod tune;
