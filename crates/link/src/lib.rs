//! Links: the TLS connections to Tor relays, which the specifications call channels. arti opens a
//! link through [`CoreRuntime`] and verifies the relay's identity. After the TLS handshake, this
//! crate encrypts and decrypts the link's TLS records, and routes its cells.
//!
//! arti shares each link with RustBalance's own circuit engines. Each data core has one engine.
//! `LinkPipe` is arti's end of a link, and `LinkPort` is an engine's end.
//!
//! ```text
//!   arti's reactor <--> LinkPipe <--.
//!   engine, core 0 <--> LinkPort <---> Multiplexer <--> TLS records <--> socket (io_uring)
//!   engine, core 1 <--> LinkPort <--'
//! ```
//!
//! [`multiplexer`] and [`tls::RecordLayer`] do no I/O; [`shared`] connects them to the socket.
//! [`handover`] passes open links to another process. [`stream`] opens the sockets, and
//! [`registry`] and [`group`] have the state of all links of the process.

mod attempts;
mod connector;
mod creates;
pub mod first_hop;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
pub mod group;
pub mod guard_homes;
pub mod half_open;
pub mod handover;
mod late_destroy;
pub mod limits;
pub mod multiplexer;
mod offer;
mod outbound_proxy;
pub mod owner;
mod reachable;
pub mod registry;
mod replay;
pub mod rtcompat;
pub mod samples;
pub mod shared;
pub mod stream;
mod tls;
mod transcript;
pub mod trusted_time;

pub use self::attempts::{Attempts, Failures};
pub use self::group::{CoreGroup, circuits_started, connect_attempts, open_links};
pub use self::outbound_proxy::{OutboundProxy, ProxyFailure, ProxyFault, ProxyScheme};
pub use self::reachable::ReachableAddrs;
pub use self::registry::LinkRecord;
pub use self::rtcompat::CoreRuntime;
pub use self::tls::check_tls;
