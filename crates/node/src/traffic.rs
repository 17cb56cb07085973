//! The listeners of the process, and the operator's commands about clients and backends.

pub(crate) mod admission;
pub(crate) mod backends;
pub(crate) mod circuits;
pub mod listeners;
