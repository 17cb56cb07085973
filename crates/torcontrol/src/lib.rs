//! The part of tor's control protocol (control-spec) that operators of onion services use, as a
//! server.
//!
//! ```text
//!   server (slots, time for a login) --> lines --> session --+-- login, password
//!         ^                                          |       +-- add_onion, info
//!         '------------- reply, event <--------------'       '-- controlled (the process)
//! ```
//!
//! The crate `node` accepts connections and implements [`Controlled`]. Nothing here opens a socket
//! or a file, or logs a part of a line. `ctor::control` is the client's side of the protocol.
//!
//! Codes and texts of replies are those of tor 0.4.9, with which a test compares them.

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
mod password;
mod reply;
mod server;
mod session;
#[cfg(test)]
mod tests;

pub use self::controlled::{
    AddOnionError, AddedOnion, Controlled, ListedOnion, OnionRequest, OnionTarget,
};
pub use self::event::{UploadEvent, UploadStage};
pub use self::login::{COOKIE_BYTES, ControlCookie, ControlSecrets};
pub use self::password::{HashedPassword, HashedPasswordError};
pub use self::server::{ConnectionSlot, ControlServer};
