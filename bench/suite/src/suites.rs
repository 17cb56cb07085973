//! The suites: what is measured.

pub(crate) mod builds;
pub(crate) mod bytes;
pub(crate) mod crowd;
pub(crate) mod far;
pub(crate) mod flood;
pub(crate) mod memory;
pub(crate) mod moves;
pub(crate) mod onion_backend;
pub(crate) mod plane;
pub(crate) mod rendezvous;
pub(crate) mod rough;
pub(crate) mod scale;
pub(crate) mod steady;
pub(crate) mod turbo;
pub(crate) mod users;
pub(crate) mod wire;
