//! The argument, the result and the errors of adding a service at run time.

use std::fmt::Display;
use std::path::Path;

use crate::change_lock::ChangeError;
use crate::run_command::RunCommand;
use crate::services::registry::ServiceShared;
use rustbalance_admin::{AdminError, AdminErrorKind};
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

/// Returns the error for an invalid `[[service]]`, with keys that begin inside that table.
pub(crate) fn invalid(error: &ConfigError) -> AdminError {
    let sentence = |Problem { key, reason, fix, .. }: &Problem| {
        format!("{}: {reason}; {fix}", key.trim_start_matches("service[0]."))
    };
    AdminError::invalid(error.problems().iter().map(sentence).collect())
}

/// Returns the error for a change that is refused because the process is upgrading or ending.
pub(super) fn change_refused(error: ChangeError) -> AdminError {
    match error {
        ChangeError::HandingOver => {
            let text = "an upgrade is under way; try again when it has ended";
            AdminError::new(AdminErrorKind::Busy, text)
        }
        error => error.into(),
    }
}

pub(super) fn write_failed(directory: &Path, error: impl Display) -> AdminError {
    AdminError::new(AdminErrorKind::Write, format!("cannot write {}: {error}", directory.display()))
}
