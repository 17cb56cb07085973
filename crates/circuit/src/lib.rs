//! Rendezvous and introduction circuits of an onion service, without I/O: cells and the time go in;
//! cells, events and the next deadline come out.
//!
//! ```text
//!    arti's circuits          one Engine on each core
//!          | bytes                | batches of cells
//!    +-----v----------------------v-----+
//!    | rustbalance_link, by circuit ID  |   one for each link, on the core that owns the link
//!    +---------------- TLS -------------+
//!     guard -- vanguards -- middle -- rendezvous point == client (the virtual hop)
//! ```
//!
//! An [`Engine`] builds circuits along the relays that its caller has chosen, joins each with a
//! client, and carries the client's streams. A client or relay that breaks the protocol closes its
//! own circuit, with a [`CloseCause`]. `rustbalance_tor::engine` is the driver.

mod buffer;
pub mod cell;
mod circuit;
mod congestion;
pub mod copy;
pub mod crypto;
mod engine;
mod event;
pub mod handshake;
pub mod limits;
pub mod message;
mod parameters;
mod queue;
pub mod speed;
mod stream;

pub use self::engine::{Backlog, BuildError, Engine, Hop, Rendezvous};
pub use self::event::{CircuitKey, CloseCause, Delivery, Event, LinkKey, StreamError, StreamKey};
pub use self::parameters::{Parameters, VegasParameters};
