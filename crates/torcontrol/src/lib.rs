//! A control port: the server side of tor's control protocol (control-spec), limited to the
//! commands that operators of onion services use.
//!
//! | module | job |
//! |---|---|
//! | `server` | limits the connections and the time for a login; reads and writes each connection |
//! | `lines`, `arguments` | split the bytes into lines, and a line into arguments |
//! | `session` | carries out each command, using `login`, `password`, `add_onion` and `info` |
//! | `paused` | the state with which another process continues a connection |
//! | `controlled` | the trait through which commands act on the process |
//! | `reply`, `event`, `network` | format what is sent to the controller |
//!
//! The crate `node` accepts connections and implements [`Controlled`]. Nothing here opens a socket
//! or a file, or logs any part of a controller's input. `ctor::control` is the client's side of the
//! protocol.
//!
//! Replies have the same status codes and texts as in tor 0.4.9. A test compares them with tor's.

mod add_onion;
mod arguments;
mod controlled;
mod event;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod info;
pub mod limits;
mod lines;
mod login;
mod network;
mod password;
mod paused;
mod reply;
mod server;
mod session;
#[cfg(test)]
mod tests;

pub use self::controlled::{
    AddOnionError, AddedOnion, Controlled, ListedOnion, OnionRequest, OnionTarget,
};
pub use self::event::{ControlEvent, UploadEvent, UploadStage};
pub use self::login::{COOKIE_BYTES, ControlCookie, ControlSecrets};
pub use self::network::NetworkState;
pub use self::password::{HashedPassword, HashedPasswordError};
pub use self::server::{AdoptedConnection, ConnectionSlot, ControlServer};
