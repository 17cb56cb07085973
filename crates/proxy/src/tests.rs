//! The proxy against real sockets; the client's side is a pipe in memory.

mod activity;
mod backends;
mod checks;
mod circuits;
mod cut;
mod departure;
mod endings;
mod faults;
mod handler;
mod listener;
mod names;
mod onions;
mod pools;
mod queue;
mod relay;
mod serve;
mod shortage;
mod socket_buffers;
mod support;
mod tls_checks;
