//! The onion service protocol: introduction and rendezvous on the data cores, and the publishing of
//! one merged descriptor on the control core.
//!
//! 1. On each data core an [`InstanceTask`] keeps introduction points (`point_manager`), and
//!    reports the established ones to the [`instance_table`]. [`external`] adds other programs'
//!    points.
//! 2. On the control core, [`publish`] builds descriptors from the table and uploads them to the
//!    HSDirs. It also gives the data cores the subcredentials that decrypt INTRODUCE2.
//! 3. [`admission::accept`] verifies an INTRODUCE2, and makes a `RendezvousRequest` of it.
//! 4. `rendezvous::dispatch` hands the request to a core, preferably the one that owns the TLS
//!    connection to the chosen guard. There [`rendezvous`] builds the circuit, and passes its
//!    streams to the crate `proxy`.
//!
//! | question | module |
//! |---|---|
//! | Where is an introduction verified (replay, MAC, proof of work)? | [`admission::accept`] |
//! | How do points survive a reload, and the end of a core or a process? | `intro_point::store` |
//! | Which core serves a client, and over which circuit? | [`rendezvous`] |
//! | What does a descriptor contain, and when is it uploaded? | [`descriptor`], [`publish`] |
//! | Which instances does a service have, and whose points are published? | [`instance_table`] |
//! | What do the cores of a service share? | [`service`] |
//! | How are instances added and removed, and how does one run? | [`scaling`], [`instance_task`] |
//! | How does `rustbalance probe` visit a service? | [`probe`] |
//! | How does a stream reach a backend that is an onion service? | `backends` |
//!
//! The modules are layered. In this list, each imports only modules that come after it: `probe`,
//! `backends`, `client`, `publish`, `external`, `service`, `admission`, `point_manager`,
//! `rendezvous`, `instance_table`, `rendezvous_request`, `intro_point`, `descriptor`, `puzzle`.
//!
//! An in-process instance has no onion address of its own: it generates only the keys of its
//! points, and the service's master key signs the one descriptor for all instances. [External
//! instances](external) report points with keys of their own; the publisher merges those points
//! like all others.

pub mod admission;
mod backends;
mod client;
pub mod config;
pub mod defence;
pub mod descriptor;
pub mod external;
mod file_mask;
pub mod frontend;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
pub mod instance_table;
mod instance_task;
pub mod intro_point;
pub mod limits;
mod open_circuits;
mod point_manager;
pub mod probe;
pub mod publish;
mod puzzle;
pub mod rendezvous;
mod rendezvous_request;
mod scaling;
pub mod service;
mod simulated_client;
#[cfg(feature = "simulation")]
pub mod simulation;
pub mod speed;
pub mod status;
#[cfg(test)]
mod stored;

pub use rustbalance_types::role::Role;

pub use self::admission::pow::Tightening;
pub use self::backends::OnionBackends;
pub use self::config::ServiceSettings;
pub use self::external::managed::{ManagedError, ManagedPoints, ManagedReader};
pub use self::file_mask::FileMask;
pub use self::instance_table::external_instance::{
    ExternalConfig, ExternalInstance, ExternalReport,
};
pub use self::instance_table::{InstanceEntry, IntroInstances, OwnPoints, Stage};
pub use self::instance_task::InstanceTask;
pub use self::intro_point::store::{erase_unused_points, has_stored_points};
pub use self::open_circuits::CircuitUsage;
pub use self::publish::publisher::{Publisher, PublisherOptions};
pub use self::rendezvous::session::{ServeStream, SessionStream};
pub use self::scaling::{Instances, InstancesError};
pub use self::service::Service;
pub use self::service::permit::PublishPermit;
