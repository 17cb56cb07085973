//! The steps of a client's visit to an onion service (rend-spec-v3). [`probe`](crate::probe)
//! reports each of them, and [`backends`](crate::backends) repeats them to keep circuits.
//!
//! ```text
//!   directory --> HSDir --> puzzle --> rendezvous point --> introduction --> rendezvous
//! ```
//!
//! arti's onion client would report no single step, ask for no congestion control, and wait minutes
//! for a lost introduction. So this module performs the steps itself, with arti's handshakes.

pub(crate) mod hsdirs;
pub(crate) mod rendezvous;
pub(crate) mod steps;
