//! Re-exports that keep the paths of earlier releases under `rustbalance::tor` working.

pub use rustbalance_tor::{
    ArtiSettings, ArtiSettingsError, GuardPlan, GuardShare, OnionClient, QueueQuota, StackError,
    TorStack,
};

pub mod circuits {
    pub use rustbalance_tor::circuits::{CircuitError, DirCircuit, PointCircuit, RequestError};
}

pub mod config {
    pub use rustbalance_tor::config::{
        ArtiSettings, ArtiSettingsError, onion_address_problem, report,
    };
}

pub mod load {
    pub use rustbalance_tor::load::{CircuitLaunchError, CountedCircuit, LaunchError, OpenCircuit};
}

pub mod network {
    pub use rustbalance_tor::network::unreachable;
}

pub mod stack {
    pub use rustbalance_tor::stack::{BootstrapProgress, CircuitPool, StackError, TorStack};
}

pub mod status {
    pub use rustbalance_tor::status::{LinkStatus, NetworkStatus};
}

pub mod turns {
    pub use rustbalance_tor::turns::{GuardShare, Purpose};
}
