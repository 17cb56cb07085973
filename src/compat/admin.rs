//! Re-exports that keep the paths of earlier releases under `rustbalance::admin` working. In
//! `A as B`, `A` is the current name and `B` the released one.

#[cfg(feature = "admin")]
pub use rustbalance_admin::compat::serve;
#[cfg(feature = "admin")]
pub use rustbalance_admin::{
    AdminError, BackendRequest, PathState, PathState as Place, StatusSource, VaultAnswer,
    VaultCommand as VaultOrder, VaultRefused, VerdictRequest, check,
};
pub use rustbalance_admin::{
    BackendCommand as BackendOrder, CircuitId, ClusterAnswer, ClusterCommand as ClusterOrder,
    ClusterGrant, ClusterRefused, LevelRefused, SecretText, SwapAnswer, SwapRefused, SwapRequest,
    TurboCommand, TurboCommand as TurboOrder, TurboRefused, Verdict,
};

#[cfg(feature = "admin")]
pub mod client {
    #[expect(deprecated, reason = "this is the forward")]
    pub use crate::compat::admin_client::request;
    pub use rustbalance_admin::client::{
        AskError, close_circuit, descriptors, events, log_level, order_backend, order_cluster,
        order_turbo, order_vault, set_verdict, swap, verify,
    };
    pub use rustbalance_admin::compat::status;
}

#[cfg(feature = "admin")]
pub mod http {
    pub use rustbalance_admin::compat::serve_http as serve;
    pub use rustbalance_admin::http::{HttpError, check};

    pub mod pages {
        pub use rustbalance_admin::http::pages::{
            ActionNotice, Confirmation, History, ICON, PageView, SCRIPT, STYLE, confirm, dashboard,
            live, login,
        };
    }

    pub mod token {
        pub use rustbalance_admin::http::token::{
            ADMIN_TOKEN, LOCAL_NAME, METRICS_TOKEN, Token, TokenError, local_url, login_url,
        };
    }
}

#[cfg(feature = "admin")]
pub mod metrics {
    pub use rustbalance_admin::metrics::render;
}

#[cfg(feature = "admin")]
pub mod onionbalance {
    pub use rustbalance_admin::compat::serve_onionbalance as serve;
}

pub mod status {
    pub use rustbalance_admin::status::{
        BackendState, BackendStatus, ChosenBy, CircuitsStatus, ClientsStatus, ClusterDescriptor,
        ClusterStatus, CoreStatus, DaemonStatus, DescriptorStatus, Engine, EventStatus, HeldState,
        HeldStatus, HydraMode, HydraState, HydraStatus, InstanceRole, InstanceState,
        InstanceStatus, KeysKind, KeysState, LinkStatus, ListenStatus, LookUpsStatus, MemoryStatus,
        NetworkStatus, NodeRole, NodeState, NodeStatus, NodesHydraStatus, Position, PowStatus,
        ProcessStatus, Protection, PublishedDescriptor, PublishedStatus, RouletteLevel,
        RouletteState, RouletteStatus, ServiceState, ServiceStatus, Share, TurboStatus,
        UploadCounts, UploadState, UploadStatus, VariantStatus, VaultStatus, Verification,
        VerificationStatus, VerifiedStatus,
    };
}

#[cfg(feature = "admin")]
pub mod succession {
    pub use rustbalance_admin::upgrade::{
        HandoverTerms, Predecessor, Succession, SuccessionError, Successor, Successor as Heir,
    };
}
