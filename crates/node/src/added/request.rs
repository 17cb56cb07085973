//! The argument, the result and the errors of adding a service at run time.

use std::io;
use std::path::PathBuf;

use crate::change_lock::ChangeError;
use crate::command::RunCommand;
use crate::registry::ServiceShared;
use rustbalance_config::builder::{ServiceBuilder, service_table};
use rustbalance_config::{ConfigError, Problem};
use rustbalance_onion::status::PublisherStatus;
use rustbalance_vault::MasterKey;
use rustbalance_vault::client_keys::ClientKey;
use tokio::sync::watch;

/// A service for [`Running::add_service`](crate::Running::add_service).
#[derive(Debug)]
pub struct NewService {
    pub(super) table: toml::Table,
    pub(super) key: Option<MasterKey>,
    pub(super) clients: Vec<ClientKey>,
    /// Whether the service ends with a controller's connection.
    pub(super) is_bound: bool,
}

/// A service that was added at run time. Dropping this value does not remove the service.
#[derive(Debug)]
pub struct AddedService {
    name: String,
    onion: String,
    /// The key that was generated for the service, until [`Self::take_key`] takes it.
    pub(super) new_key: Option<MasterKey>,
    publisher: watch::Receiver<PublisherStatus>,
    /// Whether to serve, drain or stop: one command for this service, and one for the whole
    /// process. Either command can end the service.
    commands: [watch::Receiver<RunCommand>; 2],
}

/// Why a service was not added or removed; nothing has changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ServiceError {
    /// The service's settings are wrong; one sentence for each problem.
    #[error("{}", .0.join("\n"))]
    Invalid(Vec<String>),
    /// Another service has this name.
    #[error("there is a service {0:?} already; choose another name")]
    NameTaken(String),
    /// Another service has this key.
    #[error("this process serves the key's onion address already")]
    AddressTaken,
    /// The number of added services has reached `added_services_max`.
    #[error("the limit of {0} added services is reached; remove one, or raise added_services_max")]
    Full(usize),
    /// Too many removed services still wait for their streams to end.
    #[error("too many removed services still drain; try again in a minute")]
    Draining,
    /// The process is a node of a cluster.
    #[error(
        "a node of a cluster takes no service at run time, since the other nodes would not serve \
         it; add it to the configuration of every node"
    )]
    InCluster,
    /// The process runs no instance itself (it only uses C tor daemons or remote instances).
    #[error("an added service needs an instance in this process; set [turbo] instances")]
    NoInstance,
    /// No added service has this name or address.
    #[error("no added service has this name or address")]
    Unknown,
    /// The service to remove comes from the configuration.
    #[error("this service is configured: remove it from the configuration, and reload")]
    Configured,
    /// The process is ending.
    #[error("the process is ending")]
    Ending,
    /// An upgrade is in progress, in which this process is either the old or the new one.
    #[error("an upgrade is under way; try again when it has ended")]
    Upgrading,
    /// The service's directory in the state directory cannot be written.
    #[error("cannot write {}: {source}", path.display())]
    Io {
        /// The directory.
        path: PathBuf,
        /// The operating system's error.
        #[source]
        source: io::Error,
    },
}

impl NewService {
    /// Describe a service that gets a newly generated key, unless [`NewService::key`] sets one.
    /// `service` must not name a key file.
    pub fn new(service: ServiceBuilder) -> NewService {
        NewService::from_table(service_table(service))
    }

    /// As [`NewService::new`], from a `[[service]]` table. If the table has no `name`, the process
    /// chooses a name.
    pub(crate) fn from_table(table: toml::Table) -> NewService {
        NewService { table, key: None, clients: Vec::new(), is_bound: false }
    }

    /// Use this master key, and so its onion address, instead of generating a key.
    #[must_use]
    pub fn key(self, key: MasterKey) -> NewService {
        NewService { key: Some(key), ..self }
    }

    /// Make the service private, and authorize the client with this public x25519 key.
    #[must_use]
    pub fn client(mut self, key: [u8; 32]) -> NewService {
        self.clients.push(ClientKey(key));
        self
    }

    /// End the service with the connection of the controller that adds it.
    #[must_use]
    pub(crate) fn bound_to_connection(self) -> NewService {
        NewService { is_bound: true, ..self }
    }
}

impl AddedService {
    pub(super) fn new(
        shared: &ServiceShared,
        process_command: &watch::Receiver<RunCommand>,
    ) -> AddedService {
        AddedService {
            name: shared.name().to_owned(),
            onion: shared.onion.clone(),
            new_key: None,
            publisher: shared.publisher.subscribe(),
            commands: [shared.commands(), process_command.clone()],
        }
    }

    /// The service's name, as it appears in the log, in the status and in `HandlerStream::service`.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The onion address, with `.onion`.
    pub fn onion(&self) -> &str {
        &self.onion
    }

    /// Take the key that was generated for the service. Returns `Some` only once, and only on the
    /// value that `add_service` returned.
    pub fn take_key(&mut self) -> Option<MasterKey> {
        self.new_key.take()
    }

    /// Whether the service has been published, and has not ended.
    pub fn is_reachable(&self) -> bool {
        let serves = |command: &watch::Receiver<RunCommand>| *command.borrow() < RunCommand::Drain;
        self.publisher.borrow().is_up && self.commands.iter().all(serves)
    }

    /// Wait until the service is published, and return `true`; or until it is removed or the
    /// process ends, and return `false`. There is no time limit.
    pub async fn reachable(&self) -> bool {
        let mut publisher = self.publisher.clone();
        let [mut service, mut process] = self.commands.clone();
        let has_ended = |command: &RunCommand| *command >= RunCommand::Drain;
        tokio::select! {
            _ = publisher.wait_for(|status| status.is_up) => {}
            _ = service.wait_for(has_ended) => {}
            _ = process.wait_for(has_ended) => {}
        }
        self.is_reachable()
    }
}

/// Returns the error for an invalid `[[service]]`. Line numbers are left out, since they refer to
/// TOML text that was generated from the table, and that the caller has never seen.
pub(super) fn invalid(error: &ConfigError) -> ServiceError {
    let sentence = |Problem { key, reason, fix, .. }: &Problem| {
        format!("{}: {reason}; {fix}", key.trim_start_matches("service[0]."))
    };
    ServiceError::Invalid(error.problems().iter().map(sentence).collect())
}

/// Returns the error for a change that is refused because the process is upgrading or ending.
pub(super) fn change_refused(error: ChangeError) -> ServiceError {
    match error {
        ChangeError::HandingOver => ServiceError::Upgrading,
        _ => ServiceError::Ending,
    }
}
