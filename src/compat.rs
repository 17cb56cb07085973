//! The paths that a release had, as forwards to the crates that have their items now. Only programs
//! that were written against such a release use them. An item that a glob here reaches, and that
//! no release had, is internal.
//!
//! A forwarded method or `Deref` stands in the `compat.rs` of its type's crate, as Rust demands.
//! `tests/no_network/released/` holds all forwards, and `docs/embedding.md` names what has none.

#![expect(missing_docs, reason = "hidden, and documented where each item is")]

#[cfg(feature = "admin")]
mod admin_client;
#[doc(hidden)]
pub mod keyed_generate;
#[deprecated = "use the names at the top of `rustbalance`"]
pub mod limits;

#[deprecated = "use the names at the top of `rustbalance`"]
pub mod admin {
    #[cfg(feature = "admin")]
    pub use rustbalance_admin::PathState as Place;
    #[cfg(feature = "admin")]
    pub use rustbalance_admin::VaultCommand as VaultOrder;
    pub use rustbalance_admin::{
        BackendCommand as BackendOrder, ClusterCommand as ClusterOrder, TurboCommand as TurboOrder,
        *,
    };
    #[cfg(feature = "admin")]
    pub mod client {
        #[expect(deprecated, reason = "it is the forward")]
        pub use crate::compat::admin_client::request;
        pub use rustbalance_admin::client::*;
    }
    #[cfg(feature = "admin")]
    pub mod succession {
        pub use rustbalance_admin::succession::{Successor as Heir, *};
    }
}

#[deprecated = "use the names at the top of `rustbalance`"]
pub mod app {
    pub use crate::compat::keyed_generate as generate;
    pub use rustbalance_control::daemons;
    pub use rustbalance_host::sizing;
    pub use rustbalance_node::*;
    pub use rustbalance_types::state_dir;
    pub mod launch {
        pub use rustbalance_node::launch::*;
        pub use rustbalance_node::preflight::{check_handlers, check_sources};
    }
}

#[deprecated = "use the names at the top of `rustbalance`"]
pub mod base {
    pub use rustbalance_types::*;
}

#[deprecated = "use the names at the top of `rustbalance`"]
#[cfg(feature = "cli")]
pub mod cli {
    pub use rustbalance_cli::*;
    pub mod args {
        pub use rustbalance_cli::args::{
            AdminSubcommand as AdminCommand, BackendCommandArgs as BackendOrderArgs,
            BackendSubcommand as BackendCommand, CircuitSubcommand as CircuitCommand,
            CliCommand as Command, ClusterSubcommand as ClusterCommand,
            CtorSubcommand as CtorCommand, DescriptorSubcommand as DescriptorCommand,
            HydraSubcommand as HydraCommand, ImportSubcommand as ImportCommand,
            KeySubcommand as KeyCommand, RouletteSubcommand as RouletteCommand,
            TuneSubcommand as TuneCommand, TurboSubcommand as TurboCommand,
            VaultSubcommand as VaultCommand, *,
        };
    }
}

#[deprecated = "use the names at the top of `rustbalance`"]
#[cfg(feature = "cluster")]
pub mod cluster {
    pub use rustbalance_cluster::{rediscovery as gathering, *};
    pub mod files {
        pub use rustbalance_cluster::files::{StoredMembership as Membership, *};
    }
    pub mod life {
        pub use rustbalance_cluster::membership::{
            CommandError as OrderError, Membership as Life, MembershipStage as LifeStage, *,
        };
    }
    pub mod naming {
        pub use rustbalance_policy::roulette::{Scheduler as Dealer, Selection as Naming, *};
    }
    pub mod ticket {
        pub use rustbalance_cluster::ticket::{PeerEndpoint as Door, *};
    }
}

#[deprecated = "use the names at the top of `rustbalance`"]
pub mod config {
    pub use rustbalance_config::{InstanceCount as Instances, StackCount as Stacks, *};
    pub mod checked {
        pub use rustbalance_config::checked::*;
        pub use rustbalance_config::{InstanceCount as Instances, StackCount as Stacks};
    }
    #[cfg(feature = "cli")]
    pub mod import {
        pub use rustbalance_config::import::*;
        pub mod onionbalance {
            pub use rustbalance_config::import::onionbalance::{LocalPorts as Served, *};
        }
    }
}

#[deprecated = "use the names at the top of `rustbalance`"]
pub mod ctor {
    pub use rustbalance_ctor::{DaemonReport as Heard, *};
    pub mod daemon {
        pub use rustbalance_ctor::daemon::{DaemonReport as Heard, *};
    }
}

#[deprecated = "use the names at the top of `rustbalance`"]
pub mod generate {
    pub use rustbalance_config::generate::*;
}

#[deprecated = "use the names at the top of `rustbalance`"]
pub mod onion {
    pub use rustbalance_onion::external::{foreign, managed, point_text, remote};
    pub use rustbalance_onion::intro::{accept as introduction, point as intro, points, replay};
    pub use rustbalance_onion::publish::{
        descriptor, fence, hash_ring, hash_ring as ring, hsdir, period, publisher, revision,
    };
    pub use rustbalance_onion::rendezvous::{eviction, referral, session};
    pub use rustbalance_onion::{
        ExternalConfig as GuestConfig, ExternalInstance as Guest, PublishPermit as PublishRight, *,
    };
    pub use rustbalance_types::role;
    pub mod guest {
        pub use rustbalance_onion::external::{
            ExternalConfig as GuestConfig, ExternalInstance as Guest, ExternalReport as GuestNow, *,
        };
    }
    pub mod instance_entry {
        pub use rustbalance_onion::{InstanceEntry, Stage};
    }
    pub mod right {
        pub use rustbalance_onion::publish::permit::{PublishPermit as PublishRight, *};
    }
    pub mod service {
        pub use rustbalance_onion::service::{LocalInstance as Seat, *};
    }
    pub mod status {
        pub use rustbalance_onion::status::{ExternalState as GuestState, *};
    }
}

#[deprecated = "use the names at the top of `rustbalance`"]
pub mod plane {
    pub use rustbalance_proxy::*;
    pub mod front {
        pub use rustbalance_proxy::listener::{
            ClientListener as Front, ListenerError as FrontError, *,
        };
    }
    pub mod handoff {
        pub use rustbalance_proxy::handoff::{
            AcceptedConnection as Arrival, StreamGuard as Live, *,
        };
    }
    pub mod status {
        pub use rustbalance_proxy::status::{BackendCommand as BackendOrder, *};
    }
}

#[deprecated = "use the names at the top of `rustbalance`"]
pub mod runtime {
    pub use rustbalance_runtime::*;
    pub mod pinning {
        pub use rustbalance_host::cpus::{Plan, cpus_beside, plan, plan_on, quota_cpus};
        pub use rustbalance_runtime::pinning::*;
    }
    pub mod ring {
        pub use rustbalance_runtime::ring::{RemoteQueue as Office, *};
    }
}

#[deprecated = "use the names at the top of `rustbalance`"]
pub mod tor {
    pub use rustbalance_tor::*;
}

#[deprecated = "use the names at the top of `rustbalance`"]
pub mod vault {
    pub use rustbalance_vault::{FileProtection as Guard, *};
    pub mod guard {
        pub use rustbalance_vault::file_protection::{FileProtection as Guard, *};
    }
}
