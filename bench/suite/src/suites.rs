//! The suites: what is measured.

pub mod builds;
pub mod bytes;
pub mod crowd;
pub mod far;
pub mod flood;
pub mod memory;
pub mod moves;
pub mod plane;
pub mod rendezvous;
pub mod rough;
pub mod scale;
pub mod steady;
pub mod turbo;
pub mod users;
pub mod wire;
