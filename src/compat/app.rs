//! Re-exports that keep the paths of earlier releases under `rustbalance::app` working. In
//! `A as B`, `A` is the current name and `B` the released one.

pub use rustbalance_node::{
    ChangeError, Changes, Launch, LaunchError, Notice, Options, PassedSocket, PassedSockets,
    Progress, Running, ServiceOptions, StartError, UnknownService, VaultError, install_crypto,
    start,
};

pub mod daemons {
    pub use rustbalance_components::daemons::{DaemonOptions, check};
}

pub mod generate {
    #[expect(deprecated, reason = "this is the forward")]
    pub use crate::compat::keyed_generate::{ReleasedGenerateError as GenerateError, generate};
    pub use rustbalance_config::generate::{GenerateRequest as Request, Generated as Report};
}

pub mod launch {
    pub use rustbalance_node::launch::existing_keys;
    pub use rustbalance_node::preflight::{check_handlers, check_sources};
    pub use rustbalance_node::{Launch, LaunchError, Notice};
}

pub mod options {
    pub use rustbalance_node::options::{FromCluster, Options, ServiceOptions, TurboOptions};
}

pub mod preflight {
    pub use rustbalance_node::preflight::{
        Lasts, StartProblem, check_handlers, check_sources, existing_keys,
        problems_without_control_port as problems,
    };
}

pub mod sizing {
    pub use crate::compat::configured_sizing::{chosen_instances, plan, plan_on};

    pub mod choice {
        pub use rustbalance_host::sizing::choice::{ConfiguredCount, TurboSetting};
    }
}

pub mod state_dir {
    pub use rustbalance_types::state_dir::{StateDir, StateDirError};
}
