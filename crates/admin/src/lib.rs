//! The admin interfaces of RustBalance: status, commands, the admin socket, the HTTP API, the
//! dashboard and the metrics.
//!
//! | caller | goes through |
//! |---|---|
//! | `rustbalance status` and the other commands | the module `client`, and the admin socket |
//! | the new process of an upgrade | the module `upgrade`, and the admin socket |
//! | a browser, Prometheus | the module `http`: dashboard, API and metrics |
//! | OnionBalance's monitoring tools | the module `onionbalance`, which has its own socket |
//!
//! These modules need the Cargo feature `admin`. They reach the running process through the trait
//! [`Administered`], which the crate `rustbalance-node` implements. The commands are plain data,
//! which the control port and the library use without the feature.

mod command;
pub mod limits;
#[cfg(feature = "admin")]
mod serving;
pub mod traffic;

pub use self::command::*;
#[cfg(feature = "admin")]
pub use self::serving::*;
pub use rustbalance_proxy::status::{BackendCommand, Verdict};
pub use rustbalance_types::log_book::LevelRefused;
pub use rustbalance_types::secret::SecretText;
pub use rustbalance_types::stream::CircuitId;
