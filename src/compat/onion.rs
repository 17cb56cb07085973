//! Re-exports that keep the paths of earlier releases under `rustbalance::onion` working. In
//! `A as B`, `A` is the current name and `B` the released one. An empty module keeps only its own
//! path: its items were not kept.

pub use rustbalance_onion::{
    ExternalConfig as GuestConfig, ExternalInstance as Guest, Instance, InstanceEntry, Instances,
    InstancesError, ManagedError, ManagedPoints, ManagedReader, OwnPoints,
    PublishPermit as PublishRight, Publisher, Role, ServeStream, Service, ServiceSettings,
    SessionStream, Stage,
};

pub mod config {
    pub use rustbalance_onion::config::{
        DefenceSettings, IntroDos, OnionAddress, OnionAddressError, PowSettings, RemoteConfig,
        RemoteInterval, ServiceSettings, SingleOnion,
    };
}

pub mod descriptor {
    pub use rustbalance_onion::compat::build_descriptor as build;
    pub use rustbalance_onion::descriptor::{Descriptor, DescriptorError, Offer};
}

pub mod eviction {
    pub use rustbalance_onion::service::eviction::{
        circuits_and_streams, close_idle, evict_holding, evict_idle, make_room,
    };
}

pub mod fence {
    pub use rustbalance_onion::publish::fence::{Announced, Fence, NotAnnounced};
}

pub mod foreign {
    pub use rustbalance_onion::external::foreign::{Foreign, ForeignError, ForeignKeys};
}

pub mod guest {
    pub use rustbalance_onion::{
        ExternalConfig as GuestConfig, ExternalInstance as Guest, ExternalReport as GuestNow,
    };
}

pub mod hash_ring {}

pub mod hsdir {}

pub mod instance {
    pub use rustbalance_onion::instance_task::Instance;
}

pub mod instance_entry {
    pub use rustbalance_onion::{InstanceEntry, Stage};
}

pub mod instances {
    pub use rustbalance_onion::scaling::{Instances, InstancesError};
}

pub mod intro {}

pub mod introduction {}

pub mod managed {
    pub use rustbalance_onion::external::managed::{ManagedError, ManagedPoints, ManagedReader};
}

pub mod period {
    pub use rustbalance_onion::descriptor::period::{PeriodError, PeriodKeys};
}

pub mod point_text {
    pub use rustbalance_onion::descriptor::point_text::{read, write};
}

pub mod points {}

pub mod publisher {
    pub use rustbalance_onion::publish::publisher::Publisher;

    pub mod pacing {
        pub use rustbalance_onion::publish::publisher::pacing::Pacing;
    }
}

pub mod referral {
    pub use rustbalance_onion::rendezvous::referral::{Referrals, Taken};
}

pub mod remote {
    pub use rustbalance_onion::external::remote::keep;
}

pub mod rendezvous {}

pub mod replay {}

pub mod revision {
    pub use rustbalance_onion::publish::revision::{RevisionError, Revisions};
}

pub mod right {
    pub use rustbalance_onion::service::permit::{PublishPermit as PublishRight, Reason};
}

pub mod ring {}

pub mod role {
    pub use rustbalance_types::role::Role;
}

pub mod service {
    pub use rustbalance_onion::instance_table::LocalInstance as Seat;
    pub use rustbalance_onion::{OwnPoints, Service};
}

pub mod session {
    pub use rustbalance_onion::rendezvous::session::{OpenStream, ServeStream, SessionStream};
}

pub mod status {
    pub use rustbalance_onion::status::{
        DescriptorStatus, Engine, ExternalState as GuestState, HeldState, HeldStatus, KeysKind,
        KeysState, KeysStatus, Position, PowStatus, Protection, PublisherStatus, ServiceState,
        Share, UploadCounts, UploadState, UploadStatus, VariantStatus, Verification,
    };
}
