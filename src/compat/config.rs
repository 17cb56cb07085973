//! Re-exports that keep the paths of earlier releases under `rustbalance::config` working. In
//! `A as B`, `A` is the current name and `B` the released one.

pub use rustbalance_config::{
    Admin, CircuitEngine, Cluster, ClusterHydra, ClusterPace, Config, ConfigError, Ctor,
    DASHBOARD_SERVICE, DASHBOARD_SOCKET, Hydra, HydraMode, InstanceCount,
    InstanceCount as Instances, Log, LogFormat, Overrides, Problem, Roulette, RouletteLevel,
    Service, StackCount, StackCount as Stacks, Turbo,
};

pub mod address {
    pub use rustbalance_config::address::{
        AddressError, onion_alone, parse_backend, parse_backend_argument,
    };
}

pub mod builder {
    pub use rustbalance_config::builder::{ConfigBuilder, PortBuilder, ServiceBuilder};
}

pub mod checked {
    pub use rustbalance_config::checked::{
        ADMIN_SOCKET_DEFAULT, Admin, CircuitEngine, Cluster, ClusterHydra, ClusterPace, Config,
        Ctor, DASHBOARD_SERVICE, DASHBOARD_SOCKET, Hydra, HydraMode, InstanceCount,
        InstanceCount as Instances, LOG_LEVEL_DEFAULT, Log, LogFormat, Overrides, Roulette,
        RouletteLevel, SERVICE_NAME_DEFAULT, Service, StackCount, StackCount as Stacks, Turbo,
        Vault,
    };
}

pub mod explain {
    pub use rustbalance_config::compat::explain;
}

#[cfg(feature = "cli")]
pub mod import {

    pub mod first_rustbalance {
        pub use rustbalance_config::import::first_rustbalance::FirstRustBalance;
    }

    pub mod onionbalance {
        pub use rustbalance_config::import::onionbalance::{
            Frontend, InProcess, LocalPorts, LocalPorts as Served, OnionBalance,
        };
    }
}

pub mod memory {
    pub use rustbalance_config::memory::MemoryMax;
}

pub mod place {
    pub use rustbalance_config::place::{SYSTEM_STATE_DIR, default_state_dir};
}

pub mod problem {
    pub use rustbalance_config::problem::{ConfigError, Problem};
}

pub mod restart {
    pub use rustbalance_config::compat::differences;
}
