//! Links: the TLS connections to Tor relays, which the specifications call channels. arti opens a
//! link through [`CoreRuntime`] and verifies the relay's identity. After the TLS handshake, this
//! crate encrypts and decrypts the link's TLS records, and routes its cells.
//!
//! arti shares each link with RustBalance's own circuit *engines*, which build clients' circuits
//! and carry their cells. Each data core (a pinned thread) has one engine. `LinkPipe` is arti's end
//! of a link, and `LinkPort` is an engine's end.
//!
//! ```text
//!   arti's reactor <--> LinkPipe <--.
//!   engine, core 0 <--> LinkPort <---> Multiplexer <--> TLS records <--> socket (io_uring)
//!   engine, core 1 <--> LinkPort <--'
//! ```
//!
//! [`multiplexer`] and [`tls::RecordLayer`] do no I/O; [`shared`] connects them to the socket. In
//! an upgrade, [`handover`] passes open links to the new process.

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
