//! One onion service: the components that its cores share.
//!
//! | component | holds | used by |
//! |---|---|---|
//! | [`InstanceTable`] | the instances and their points | all parts |
//! | `RelayReservations` | the relays of introduction points | introduction |
//! | `Subcredentials` | the subcredentials that decrypt INTRODUCE2 | introduction, publishing |
//! | `PowDefence` | the state of proof of work | introduction, publishing |
//! | `Dispatcher` | seen cookies, the choice of a core or node | introduction, rendezvous |
//! | `ServiceClients` | the authorized clients of the address | publishing |
//! | [`PublishPermit`] | why this process may not publish | publishing |
//! | `CheckRequests` | requests to verify the HSDirs | publishing |
//!
//! [`Service`] only holds the components, and no component refers back to it. It dereferences to
//! its table. No lock in the components is held across an await, and none is taken for each byte or
//! cell. A reload can create a new [`Service`] for the same address; each is called a *form*.

pub(crate) mod check_requests;
pub mod clients;
pub mod eviction;
pub mod permit;
mod stored_points;

use std::ops::Deref;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use rustbalance_types::overload::Overload;
use rustbalance_vault::client_keys::{ClientEntries, ClientKey};

use self::check_requests::CheckRequests;
use self::clients::{ClientsError, ClientsUpdate, ServiceClients};
use self::permit::PublishPermit;
use crate::config::ServiceSettings;
use crate::defence::Defence;
use crate::intro::accept::IntroAcceptor;
use crate::intro::pow::PowDefence;
use crate::intro::reservations::RelayReservations;
use crate::intro::subcredentials::Subcredentials;
use crate::rendezvous::dispatch::Dispatcher;
use crate::rendezvous::referral::{Referrals, Taken};
use crate::table::InstanceTable;
pub use crate::table::{LocalInstance, OwnPoints};

/// The state that the cores of one service share. Created by [`crate::Instances::add_service`].
#[derive(Debug)]
pub struct Service {
    /// The service's configuration.
    pub settings: ServiceSettings,
    /// Whether this process may publish.
    pub publish_right: PublishPermit,
    /// The dispatcher's queue of clients that another node shall serve.
    pub referrals: Referrals,
    /// Proof of work, if it is enabled.
    pub pow: Option<PowDefence>,
    pub(crate) table: Arc<InstanceTable>,
    pub(crate) reservations: Arc<RelayReservations>,
    pub(crate) subcredentials: Subcredentials,
    pub(crate) dispatcher: Arc<Dispatcher>,
    pub(crate) clients: ServiceClients,
    pub(crate) check_requests: CheckRequests,
    /// The checks against guard discovery, for every service of the process.
    pub(crate) defence: Arc<Defence>,
}

impl Deref for Service {
    type Target = InstanceTable;

    fn deref(&self) -> &InstanceTable {
        &self.table
    }
}

impl Service {
    /// Creates the service for the instances in `table`. It accepts no new client while `overload`
    /// reports a shortage of memory.
    pub(crate) fn with_table(
        settings: ServiceSettings,
        table: Arc<InstanceTable>,
        overload: Arc<Overload>,
        defence: Arc<Defence>,
    ) -> Service {
        let dispatcher = Arc::new(Dispatcher::new(&settings, Arc::clone(&table), overload));
        Service {
            publish_right: PublishPermit::default(),
            referrals: dispatcher.referrals.clone(),
            pow: PowDefence::new(settings.pow),
            reservations: Arc::default(),
            subcredentials: Subcredentials::default(),
            clients: ServiceClients::new(&settings, Arc::clone(&dispatcher)),
            check_requests: CheckRequests::default(),
            settings,
            table,
            dispatcher,
            defence,
        }
    }

    /// The components that verify an introduction.
    pub(crate) fn acceptor(&self) -> IntroAcceptor<'_> {
        let Service { subcredentials, pow, dispatcher, .. } = self;
        IntroAcceptor { subcredentials, pow: pow.as_ref(), dispatcher }
    }

    /// Whether a client is being served on any core, or waits to be: a stream is open, or an
    /// introduction was accepted whose client has not begun a stream yet.
    pub fn is_busy(&self) -> bool {
        let queued = self.pow.as_ref().map_or(0, PowDefence::waiting);
        self.table.local_instances().iter().any(|local| local.is_busy())
            || self.referrals.waiting() + queued > 0
    }

    /// Take no further client, but leave the points open.
    #[doc(hidden)]
    pub fn drop_introductions(&self) {
        for local in self.table.local_instances().iter() {
            local.drops_introductions.store(true, std::sync::atomic::Ordering::Relaxed);
        }
    }

    /// Whether a stream that ended at least `ago` still has cells that are not acknowledged.
    #[doc(hidden)]
    pub fn is_delivering(&self, ago: std::time::Duration) -> bool {
        self.table.local_instances().iter().any(|local| local.circuits.is_delivering(ago))
    }

    /// Request a check of all HSDirs. The result is the first [`crate::status::Verification`] whose
    /// `answers` is no less than the returned number.
    pub fn want_check(&self) -> u64 {
        self.check_requests.add()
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

    /// Serve a referred client here, because no other node has taken it.
    pub fn take_back(&self, text: &str) {
        self.dispatcher.take_back(text);
    }

    /// Serve a client that another node has referred, if there is room.
    pub fn take_referral(&self, text: &str) -> Taken {
        self.dispatcher.take_referral(text)
    }

    /// Whether the address has client authorization on this node. After a reload that can differ
    /// from the settings of this form.
    pub fn is_private(&self) -> bool {
        self.clients.with(|address| address.is_private())
    }

    /// The authorized clients; `None` for a public service.
    pub fn authorized_clients(&self) -> Option<Vec<(String, ClientKey)>> {
        self.clients.with(|address| address.list())
    }

    /// Makes this service use the client list of `form`, which serves the same address and may be
    /// this service itself. Then applies this service's name and client directory to all forms, and
    /// reads the clients. Blocks.
    pub fn configure_clients(&self, form: &Service, state_dir: &Path) -> Result<(), ClientsError> {
        self.clients.join(&form.clients, &self.settings, state_dir)
    }

    /// Reads the client list in `state_dir`, and the directory of `*.auth` files. Blocks.
    pub fn read_clients(&self, state_dir: &Path) -> Result<(), ClientsError> {
        self.clients.with(|address| address.read(state_dir))
    }

    /// Authorize a client. Blocks.
    pub fn add_client(&self, name: &str, key: ClientKey) -> Result<(), ClientsError> {
        self.clients.with(|address| address.add(name, key))
    }

    /// Revokes a client. With `disconnects`, all circuits close as well. Blocks.
    pub fn remove_client(&self, name: &str, disconnects: bool) -> Result<(), ClientsError> {
        self.clients.with(|address| address.remove(name, disconnects))
    }

    /// The entries of the client list, for other nodes; `None` for a public service.
    pub fn client_entries(&self) -> Option<ClientEntries> {
        self.clients.with(|address| address.entries())
    }

    /// Merges another node's entries into the client list. Blocks.
    pub fn merge_clients(&self, theirs: &ClientEntries) -> Result<(), ClientsError> {
        self.clients.with(|address| address.merge(theirs))
    }

    /// How often this process has revoked access: by removing clients, or by making the service
    /// private.
    pub fn revocations(&self) -> u64 {
        self.clients.with(|address| address.revocations())
    }

    /// The clients for the old process of an upgrade; `None` for a public service.
    pub fn clients_update(&self) -> Option<ClientsUpdate> {
        self.clients.with(|address| address.update())
    }

    /// Revokes the clients that the new process of an upgrade has revoked. Writes no file.
    pub fn follow_clients(&self, update: &ClientsUpdate) {
        self.clients.with(|address| address.follow_update(update));
    }

    /// As [`Self::follow_clients`], but reads the new process's client list from its file. Blocks.
    pub fn follow_client_book(&self) -> Result<(), ClientsError> {
        self.clients.with(|address| address.follow_file())
    }

    /// Closes all circuits, if a revocation has requested that and its retired points no longer
    /// answer. Returns whether the circuits were closed.
    pub fn disconnect_if_due(&self, now: Instant) -> bool {
        self.clients.disconnect_if_due(now)
    }
}

#[cfg(test)]
pub(crate) mod tests;
