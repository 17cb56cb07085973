//! Names that a release had, as forwards to what has their place now. Only programs that were
//! written against such a release call them; the library never does.
//!
//! Each module here is exported by one line `pub use crate::compat::…::*` in the module where the
//! release had its items. Two forwards stand in `tor::load`, which is in the crate below this one.
//! `tests/no_network/released/` holds all of them, and `docs/embedding.md` names what has none.
//!
//! An enum is forwarded by `pub use`, since no variant can be imported through a type alias. rustc
//! gives no warning for a deprecated `use`.

#[cfg(feature = "admin")]
pub(crate) mod admin;
pub(crate) mod app;
pub(crate) mod config;
#[doc(hidden)]
pub mod generate;
pub(crate) mod limits;
pub(crate) mod onion;

/// Of `cli::args`.
#[cfg(feature = "cli")]
pub(crate) mod args {
    #[doc(hidden)]
    #[deprecated = "use `CliCommand`"]
    pub use crate::cli::args::CliCommand as Command;
}

/// Of `ctor` and `ctor::daemon`.
pub(crate) mod ctor {
    #[doc(hidden)]
    #[deprecated = "use `DaemonReport`"]
    pub use crate::ctor::daemon::DaemonReport as Heard;
}

/// Of `plane::handoff`.
pub(crate) mod handoff {
    #[doc(hidden)]
    #[deprecated = "use `AcceptedConnection`"]
    pub type Arrival = crate::plane::handoff::AcceptedConnection;

    #[doc(hidden)]
    #[deprecated = "use `StreamGuard`"]
    pub type Live = crate::plane::handoff::StreamGuard;
}
