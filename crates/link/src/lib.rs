//! Links to relays. arti opens a link through [`CoreRuntime`] and verifies its relay; from the end
//! of the TLS handshake on, the link's records and cells are handled here.
//!
//! ```text
//!   arti's reactor <--> LinkPipe <--.
//!   engine, core 0 <--> LinkPort <---> Multiplexer <--> TLS records <--> socket (io_uring)
//!   engine, core 1 <--> LinkPort <--'
//! ```
//!
//! [`multiplexer`] and [`tls::RecordLayer`] have no I/O. [`shared`] joins them with the socket.
//! In an upgrade, [`handover`] passes open links to the new process. An *engine* is RustBalance's
//! circuit engine, of which each data core has one.

mod connector;
mod creates;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
pub mod handover;
mod late_destroy;
pub mod limits;
pub mod multiplexer;
mod offer;
mod replay;
pub mod rtcompat;
pub mod shared;
pub mod tls;
mod transcript;

pub use self::rtcompat::CoreRuntime;
