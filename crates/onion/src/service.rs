//! One onion service: the components that its cores share.
//!
//! | component | holds | used by |
//! |---|---|---|
//! | [`InstanceTable`] | the instances and their introduction points | all parts |
//! | `RelayReservations` | the relays that introduction points occupy | introduction |
//! | `Subcredentials` | the subcredentials that decrypt INTRODUCE2 | introduction, publishing |
//! | `SharedBacklogs` | the introductions that wait for decryption | introduction |
//! | `PowDefence` | the state of proof of work | introduction, publishing |
//! | `Dispatcher` | recent rendezvous cookies; picks a client's core | introduction, rendezvous |
//! | [`ServiceClients`] | the authorized clients of the address | publishing |
//! | [`PublishPermit`] | whether this process may upload descriptors | publishing |
//! | `CheckRequests` | the operator's requests to check the HSDirs | publishing |
//! | `OwnDescriptors` | which descriptors this node has built | publishing |
//!
//! [`Service`] only holds the components, and no component refers back to it. No lock in them is
//! held across an await, and none is taken for each byte or cell.
//!
//! A [`Service`] has one configuration: after a reload, a newer generation serves the same onion
//! address beside it. In a cluster, a node can pass a client's rendezvous request to another node;
//! this is called a *referral*.

pub(crate) mod check_requests;
pub mod clients;
pub mod eviction;
mod own_descriptors;
pub mod permit;
mod stored_points;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rustbalance_types::clock;
use rustbalance_types::overload::Overload;

use self::check_requests::CheckRequests;
use self::clients::{ClientsError, ServiceClients};
use self::own_descriptors::OwnDescriptors;
use self::permit::PublishPermit;
use crate::admission::accept::IntroAcceptor;
use crate::admission::pow::PowDefence;
use crate::admission::shared_backlogs::SharedBacklogs;
use crate::admission::subcredentials::Subcredentials;
use crate::config::ServiceSettings;
use crate::defence::Defence;
use crate::instance_table::InstanceTable;
use crate::point_manager::reservations::RelayReservations;
use crate::rendezvous::dispatch::Dispatcher;
use crate::rendezvous::referral::{Referrals, Taken};

/// The state that the cores of one service share. Created by [`crate::Instances::create_service`].
#[derive(Debug)]
pub struct Service {
    /// The service's configuration.
    pub settings: ServiceSettings,
    /// Whether this process may upload the service's descriptors, and if not, why.
    pub permit: PublishPermit,
    /// The queue of clients that wait to be referred to another node. Shared with the dispatcher.
    pub referrals: Referrals,
    /// Proof of work, if it is enabled.
    pub pow: Option<PowDefence>,
    /// The instances, and their introduction points.
    pub table: Arc<InstanceTable>,
    /// The authorized clients of the address.
    pub clients: ServiceClients,
    pub(crate) reservations: Arc<RelayReservations>,
    pub(crate) subcredentials: Subcredentials,
    pub(crate) backlogs: SharedBacklogs,
    pub(crate) dispatcher: Arc<Dispatcher>,
    pub(crate) check_requests: CheckRequests,
    pub(crate) own_descriptors: OwnDescriptors,
    /// The defences against guard discovery. All services of the process share them.
    pub(crate) defence: Arc<Defence>,
}

impl Service {
    /// Creates the service for the instances in `table`. The service accepts no new client while
    /// `overload` reports a shortage of memory.
    pub(crate) fn new(
        settings: ServiceSettings,
        table: Arc<InstanceTable>,
        overload: Arc<Overload>,
        defence: Arc<Defence>,
    ) -> Service {
        let dispatcher = Arc::new(Dispatcher::new(&settings, Arc::clone(&table), overload));
        Service {
            permit: PublishPermit::default(),
            referrals: dispatcher.referrals.clone(),
            pow: PowDefence::new(settings.pow),
            reservations: Arc::default(),
            subcredentials: Subcredentials::default(),
            backlogs: SharedBacklogs::default(),
            clients: ServiceClients::new(&settings, Arc::clone(&dispatcher)),
            check_requests: CheckRequests::default(),
            own_descriptors: OwnDescriptors::default(),
            settings,
            table,
            dispatcher,
            defence,
        }
    }

    /// Creates a service on `instances` instances of its own, which all keep points.
    #[cfg(test)]
    pub(crate) fn for_tests(
        settings: ServiceSettings,
        instances: usize,
        externals: Vec<crate::ExternalConfig>,
        overload: Arc<Overload>,
    ) -> Arc<Service> {
        let count = u16::try_from(instances).expect("an instance's number has 16 bits");
        crate::Instances::new(count, count).create_service(settings, externals, overload, None)
    }

    /// Returns the components that verify an introduction.
    pub(crate) fn acceptor(&self) -> IntroAcceptor<'_> {
        let Service { subcredentials, pow, dispatcher, .. } = self;
        IntroAcceptor { subcredentials, pow: pow.as_ref(), dispatcher }
    }

    /// Whether any core still has work for a client: a stream is open, or an introduction was
    /// accepted whose client has not begun a stream yet.
    pub fn is_busy(&self) -> bool {
        let queued = self.pow.as_ref().map_or(0, PowDefence::waiting);
        self.table.local_instances().iter().any(|local| local.is_busy())
            || self.referrals.waiting() + queued > 0
    }

    /// Drops all further introductions unread, but leaves the introduction points open.
    pub fn drop_introductions(&self) {
        for local in self.table.local_instances().iter() {
            local.drops_introductions.store(true, Ordering::Relaxed);
        }
    }

    /// Whether any stream was closed at least the duration `ago` before now, and still has cells
    /// that its client has not acknowledged.
    pub fn is_delivering(&self, ago: Duration) -> bool {
        self.table.local_instances().iter().any(|local| local.circuits.is_delivering(ago))
    }

    /// Asks the publisher to check which descriptor each HSDir stores. Returns the number of this
    /// request. The result is the first [`crate::status::Verification`] whose field `answers` is at
    /// least that number.
    pub fn want_check(&self) -> u64 {
        self.check_requests.add()
    }

    /// Whether this node has lost contact with the majority of its cluster, and has since found its
    /// own descriptors at the HSDirs. The node then publishes its changes without that majority.
    pub fn has_own_descriptors(&self) -> bool {
        self.own_descriptors.are_at_hsdirs()
    }

    /// Counts the descriptors of `older`, the generation from before a reload, as this node's own.
    /// Call it once `older` builds no further descriptor.
    pub fn inherit_descriptors(&self, older: &Service) {
        self.own_descriptors.inherit(&older.own_descriptors);
    }

    /// Waits for clients to refer to other nodes, and returns at most `count` encoded requests. One
    /// task at a time may wait.
    pub async fn next_referrals(&self, count: usize) -> Vec<String> {
        self.dispatcher.next_referrals(count).await
    }

    /// Stop referring clients to other nodes, and serve the waiting ones here.
    pub fn end_referrals(&self) {
        self.dispatcher.end_referrals();
    }

    /// Serves a client on this node after all, because no other node has accepted the referral.
    /// `text` is an encoded request from [`Self::next_referrals`].
    pub fn take_back(&self, text: &str) {
        if let Some(pow) = &self.pow {
            pow.note_referral_refused(clock::now());
        }
        self.dispatcher.take_back(text);
    }

    /// Serves a client that another node has referred, if there is room. `text` is the encoded
    /// request.
    pub fn take_referral(&self, text: &str) -> Taken {
        let take_turn = |now| self.pow.as_ref().is_none_or(|pow| pow.take_spare_turn(now));
        self.dispatcher.take_referral(text, take_turn)
    }

    /// Whether this node requires client authorization for the onion address. The newest
    /// configuration decides, so after a reload the answer can differ from this generation's
    /// `settings`.
    pub fn is_private(&self) -> bool {
        self.clients.with(|address| address.is_private())
    }

    /// Makes this service share the list of authorized clients of `generation`, which has the same
    /// onion address and may be this service itself. The name and the client directory in this
    /// service's settings then apply to all generations, and the clients are read from disk:
    /// from the list with this `stem`. Blocks.
    pub fn configure_clients(
        &self,
        generation: &Service,
        state_dir: &Path,
        stem: &str,
    ) -> Result<(), ClientsError> {
        self.clients.join(&generation.clients, &self.settings, state_dir, stem)
    }
}

#[cfg(test)]
pub(crate) mod tests;
