//! The suites: what is measured.

pub mod builds;
pub mod bytes;
pub mod clients;
pub mod dashboards;
pub mod far;
pub mod flood;
pub mod hydra;
pub mod memory;
pub mod moves;
pub mod nodes;
pub mod plane;
pub mod rendezvous;
pub mod rough;
pub mod scale;
pub mod start;
pub mod steady;
pub mod tuning;
pub mod turbo;
pub mod users;
pub mod wire;
