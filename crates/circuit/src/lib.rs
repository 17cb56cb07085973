//! Rendezvous and introduction circuits of an onion service, without I/O: the caller passes in
//! received cells and the current time, and takes out cells to send, events and the next deadline.
//!
//! ```text
//!   engine -- link -- guard -- vanguards -- middle -- rendezvous point == client (virtual hop)
//! ```
//!
//! Each core has one engine. A link may carry circuits of several engines and of arti. The crate
//! `rustbalance_link` routes each cell by its circuit ID, on the core that owns the link.
//!
//! A [`NativeEngine`] builds circuits along the relays that its caller has chosen, joins each
//! circuit with a client's circuit, and carries the client's streams. It can also be the client of
//! another service. If a client or relay breaks the protocol, the engine closes only that circuit,
//! with a [`CloseCause`]. `rustbalance_tor::engine` drives the engine and does its I/O.

mod answer;
mod buffer;
pub mod cell;
mod circuit;
mod congestion;
pub mod crypto;
mod engine;
mod event;
pub mod handshake;
pub mod limits;
pub mod message;
mod outgoing;
mod parameters;
mod pressure;
mod queue;
pub mod speed;
mod stream;

pub use self::answer::{CircuitPreference, ClientArrival, ServiceKey};
pub use self::engine::{BatchSize, BuildError, Hop, LinkBatch, NativeEngine, Rendezvous};
pub use self::event::{
    CircuitKey, CloseCause, Delivery, EngineEvent, LinkKey, StreamError, StreamKey,
};
pub use self::parameters::{Parameters, VegasParameters};
pub use self::pressure::{LinkCondition, LinkPressure};
