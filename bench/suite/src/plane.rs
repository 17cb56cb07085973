//! The way between listeners and backends: programs that are compared without Tor, and the load
//! that they carry, on plain loopback.

pub(crate) mod load;
pub(crate) mod subject;
