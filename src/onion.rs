//! The onion service: introduction points and rendezvous on the data cores, one merged descriptor
//! on the control core.
//!
//! ```text
//!  data core                                               control core
//!  ---------                                               ------------
//!  points  -- public halves of the core's points -------->  publisher -- uploads --> HSDirs
//!     ^                                                        |
//!     |  INTRODUCE2                                            | subcredentials of live periods
//!  introduction (decrypt, refuse replays)  <-------------------'
//!     |
//!     |  RendezvousRequest, bounded queue of the least loaded core (`service`)
//!     v
//!  rendezvous -> session -> base::stream, served by `plane` (wired in `app::data_core`)
//! ```
//!
//! In-process instances have no onion address: each makes its introduction points' keys itself, and
//! the master key signs the only descriptor. Other instances ([`guest`]) report points with keys of
//! their own; the publisher merges those points like all others.

mod backlog;
pub mod config;
pub(crate) mod defence;
pub mod descriptor;
pub mod eviction;
pub mod fence;
pub mod foreign;
pub mod guest;
pub mod hash_ring;
pub mod hsdir;
pub mod instance;
pub mod instance_entry;
pub mod instances;
pub mod intro;
pub mod introduction;
pub mod managed;
mod open;
pub mod period;
pub mod point_text;
pub mod points;
mod pow;
mod published;
pub mod publisher;
pub mod referral;
#[cfg(test)]
mod released;
pub mod remote;
pub mod rendezvous;
pub mod replay;
pub mod revision;
pub mod right;
pub mod role;
pub mod service;
pub mod session;
mod slots;
mod spread;
pub mod status;

pub use self::config::ServiceSettings;
pub use self::guest::{Guest, GuestConfig};
pub use self::instance::Instance;
pub use self::instance_entry::{InstanceEntry, Stage};
pub use self::instances::{Instances, InstancesError};
pub use self::managed::{ManagedError, ManagedPoints, ManagedReader};
pub use self::publisher::Publisher;
pub use self::right::PublishRight;
pub use self::role::Role;
pub use self::service::{OwnPoints, Service};
pub use self::session::{ServeStream, SessionStream};

pub use crate::compat::onion::*;
