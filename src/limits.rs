//! Every bound of the program, with its unit in its name, in a file for each topic.
//!
//! Every area reads them; they do not change at run time. A relation between two bounds is a const
//! assert at the end of a file: a change of one bound that breaks the relation does not compile.
//! The bounds that `base`, `runtime` and `tor` use stand in `crates/core`, and are exported here.

mod app;
mod cluster;
mod config;
mod ctor;
mod defence;
mod events;
mod eviction;
mod http;
mod hydra;
#[cfg(feature = "cli")]
mod import;
mod onion;
mod pages;
mod plane;
mod pow;
mod reach;
mod remote;
mod timers;
mod tuning;
mod turbo;
mod vault;
mod verification;

pub use rustbalance_core::limits::*;

pub use self::app::*;
pub use self::cluster::*;
pub use self::config::*;
pub use self::ctor::*;
pub(crate) use self::defence::*;
pub use self::events::*;
pub use self::eviction::*;
pub use self::http::*;
pub use self::hydra::*;
#[cfg(feature = "cli")]
pub(crate) use self::import::*;
pub use self::onion::*;
pub use self::pages::*;
pub use self::plane::*;
pub(crate) use self::pow::*;
pub use self::reach::*;
pub use self::remote::*;
pub(crate) use self::timers::shortened;
pub use self::tuning::*;
pub use self::turbo::*;
pub use self::vault::*;
pub use self::verification::*;

pub use crate::compat::limits::*;
