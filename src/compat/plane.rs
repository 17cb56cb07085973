//! Re-exports that keep the paths of earlier releases under `rustbalance::plane` working. In
//! `A as B`, `A` is the current name and `B` the released one. *Plane* is the former name of the
//! proxy, which joins clients' streams with backends.

pub use rustbalance_proxy::{ServiceProxy as Plane, StreamOutcome};

pub mod config {
    pub use rustbalance_proxy::config::{
        BackendAddress, BackendConfig, Balance, CheckConfig, CheckRequest, CircuitLimits,
        ListenConfig, OverLimit, PortConfig, PortTarget, ProxyProtocol, Rate, Verdict,
    };
}

pub mod front {
    pub use rustbalance_proxy::listener::{
        ClientListener as Front, CloseCircuit, FindProxy as FindPlane, ListenerError as FrontError,
        Occupied, Prepared,
    };
}

pub mod handler {
    pub use rustbalance_proxy::handler::{HandlerStream, Handlers, Inbox};
    #[cfg(feature = "axum")]
    pub use rustbalance_proxy::handler::{OnionListener, OnionPeer};
}

pub mod handoff {
    pub use rustbalance_proxy::handoff::{
        AcceptedConnection, AcceptedConnection as Arrival, Handoff, StreamGuard,
        StreamGuard as Live,
    };
}

pub mod health {
    pub use rustbalance_proxy::health::watch;
}

pub mod passed {
    pub use rustbalance_proxy::passed::{PassedError, PassedSocket, PassedSockets};
}

pub mod reach {
    pub use rustbalance_proxy::reach::Reach;
}

pub mod status {
    pub use rustbalance_proxy::status::{
        BackendCommand as BackendOrder, BackendState, BackendStatus, CircuitsStatus, ListenStatus,
        Verdict,
    };
}
