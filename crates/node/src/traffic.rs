//! The listeners of the process, and the operator's commands about clients and backends.

pub mod admission;
pub(crate) mod backends;
pub mod circuits;
pub mod listeners;
