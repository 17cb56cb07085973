//! The areas below all others of RustBalance: a core's executor, its ring and its sockets, and the
//! Tor client that runs on them.
//!
//! They are a crate of their own because arti's reactors are generic over the runtime: here they
//! are compiled once, in place of once for the library, once for its tests and once for each
//! program. The crate `rustbalance` exports these areas under the same names; embedding programs
//! use that one.
//!
//! ```text
//!   tor -> runtime -> base -> limits
//! ```

pub mod base;
pub mod limits;
pub mod runtime;
pub mod tor;

pub use rustbalance_circuit::speed;
