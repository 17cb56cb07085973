//! Links to relays. arti opens a link through [`CoreRuntime`] and verifies its relay; from the end
//! of the TLS handshake on, the link's records and cells are handled here.
//!
//! ```text
//!   arti's reactor <--> LinkPipe <--.
//!   engine, core 0 <--> LinkPort <---> Multiplexer <--> TLS records <--> socket on a ring
//!   engine, core 1 <--> LinkPort <--'
//! ```
//!
//! [`multiplexer`] and [`tls::RecordLayer`] have no I/O. [`shared`] joins them with the socket.

mod connector;
mod creates;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod late_destroy;
pub mod limits;
pub mod multiplexer;
pub mod rtcompat;
pub mod shared;
pub mod tls;

pub use self::rtcompat::CoreRuntime;
