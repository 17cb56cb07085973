//! The admin socket, on which other processes of this machine send requests.
//!
//! The admin socket is a unix socket in the state directory. Its mode is 0600, so only a user who
//! may read the master key can connect. It serves the API of [`http`], which the `rustbalance`
//! subcommands call through [`client`], and the requests of `lines`, which begin with a line of
//! JSON.
//!
//! A request's length and duration and the number of connections are bounded. The server runs on
//! the control core.

pub mod client;
pub mod http;
mod lines;
pub mod metrics;
pub mod onionbalance;
mod request_line;
pub mod revocations;
mod server;
pub mod upgrade;
pub mod visits;

pub use self::server::{BindError, BindFailure, PathState, check, serve};

#[cfg(test)]
mod tests;
