//! Forwards of `app` and `app::launch`.

/// Of `app` itself.
pub(crate) mod modules {
    #[doc(hidden)]
    #[deprecated = "use `rustbalance::generate`"]
    pub use crate::compat::generate;

    #[doc(hidden)]
    #[deprecated = "use `base::state_dir`"]
    pub mod state_dir {
        pub use crate::base::state_dir::*;
    }
}

/// Of `app::launch`.
pub(crate) mod launch {
    #[doc(hidden)]
    #[deprecated = "use those of `app::preflight`"]
    pub use crate::app::preflight::{check_handlers, check_sources};
}
